// SPDX-License-Identifier: GPL-2.0-only
//! Configures a stopped node from corosync's files.
//!
//! Such a configuration has `wait_for_all`, so it bootstraps a cluster only if every listed node is
//! present and has the same one. The first reload then removes the option.

use std::path::Path;
use std::time::Instant;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use cluster_admin::pushes::check_added_nodes;
use cluster_cli::tell;
use cluster_rt::client::CallError;
use cluster_rt::files;
use cluster_rt::key;
use cluster_rt::wait_for_all;
use cmand_config as config;
use cmand_config::Config;
use cmand_config::Edit;
use cmand_config::Layout;
use witness_core::EnrolmentId;
use witness_core::escrow;

use super::local::Conf;
use super::local::Local;
use super::local::read_authkey;
use super::local::set_aside;
use super::local::write;
use super::record::Record;
use super::reload::ADOPT;
use super::reload::PATIENCE;
use super::reload::PAUSE;
use crate::Options;

const HEAD: &str = "# Made from corosync.conf; see cluster.toml(5).\n";

const VIEW: &str = "/var/lib/cluster/cmand.view";

/// Everything that ties a node to its cluster. The configuration goes last, so that an interrupted
/// attempt is repeated.
const STATE: [&str; 4] = [
    VIEW,
    "/var/lib/cluster/fenced.state",
    config::KEY_FILE,
    config::PATH,
];

const CIB_DIRECTORY: &str = "/var/lib/pacemaker/cib";

fn local() -> Local {
    Local::new(config::corosync::PATH.as_ref())
}

fn is_cmand_running(options: &Options) -> bool {
    let error = crate::status(options).err();
    !matches!(
        error.as_ref().and_then(|it| it.downcast_ref()),
        Some(CallError::NotRunning { .. })
    )
}

/// Whether the CIB was deleted after corosync's files were last in effect. pcs and crmsh do that to
/// a node that they destroy or set up, and know no other state.
fn has_lost_cib(local: &Local) -> bool {
    let directory = Path::new(CIB_DIRECTORY);
    let modified = |path: &Path| path.metadata().and_then(|it| it.modified()).ok();
    modified(directory) > modified(&local.record_path()) && !directory.join("cib.xml").exists()
}

pub(super) fn prepare(options: &Options, without_fenced: bool) -> Result<()> {
    if is_cmand_running(options) {
        return Ok(());
    }
    let await_all = |is_wanted| {
        wait_for_all::set(&options.socket, is_wanted).context("passing wait_for_all to cmand")
    };
    await_all(false)?;
    if !Path::new(config::PATH).exists() {
        return create(without_fenced);
    }
    let (local, (stored, text)) = (local(), config::load_text(config::PATH.as_ref())?);
    if !stored.groupd.follows_corosync_conf {
        return Ok(());
    } else if text.starts_with(HEAD) && stored.cluster.config_version == 0 {
        return create(without_fenced);
    }
    // groupd reports an invalid file, and the stored configuration stays valid.
    let Ok(conf) = local.parse(local.read()?, Some(&stored)) else {
        return Ok(());
    };
    let (record, layout) = (Record::load(&local.record_path()), Layout::of(&stored));
    let in_use = key::read(&stored.cluster.key_file).unwrap_or_default();
    let is_new = |key: &Vec<u8>| {
        record.has_edited_key(key) && !record.has_retired(key) && !in_use.starts_with(key)
    };
    let new_key = read_authkey(&local.key_path(&conf))?.filter(is_new);
    let difference = conf
        .proposal
        .difference(&layout)
        .filter(|_| record.has_edited_conf(&conf.bytes));
    if has_lost_cib(&local) && (difference.is_some() || new_key.is_some()) {
        // Nothing is set aside for files that cannot replace it.
        draft(without_fenced)?;
        tell("the CIB is gone and corosync's files are new, so this node starts without state\n");
        forget()?;
        return create(without_fenced);
    }
    await_all(difference.is_some() && conf.proposal.layout.wait_for_all)?;
    if let Some(difference) = difference.filter(|_| conf.proposal.layout.name != layout.name) {
        return Err(local.error(&format!("{difference}. {ADOPT}")));
    }
    new_key.map_or(Ok(()), |key| replace_key(&stored, key))
}

/// Extends the key as a rotation does, so that a witness stays usable and all nodes get the same.
fn replace_key(stored: &Config, mut key: Vec<u8>) -> Result<()> {
    let path = &stored.cluster.key_file;
    if let (Some(witness), Ok(old)) = (&stored.quorum.witness, key::read(path)) {
        escrow::carry_over(&old, EnrolmentId(witness.id), &mut key);
    }
    write(path, &key)
}

/// The text and the key of a new configuration.
pub(crate) fn draft(without_fenced: bool) -> Result<(String, Vec<u8>)> {
    let local = local();
    let conf = local.parse(local.read()?, None)?;
    let key = read_key(&local, &conf)?;
    let fence = if without_fenced {
        "[fence]\nenabled = false\n\n"
    } else {
        ""
    };
    let base = format!("{HEAD}[cluster]\n\n{fence}[groupd]\nfollow_corosync_conf = true\n");
    let text = waiting_for_all(&base, &conf)?.same_version();
    parse(&text)?.local_node(None)?;
    Ok((text, key))
}

fn create(without_fenced: bool) -> Result<()> {
    let (text, key) = draft(without_fenced)?;
    let path = Path::new(config::PATH);
    let directory = path.parent().unwrap_or(path);
    files::make_directory(directory, files::PUBLIC_DIRECTORY)
        .with_context(|| format!("creating {}", directory.display()))?;
    // A cluster of version 0 has not got past its bootstrap, and has no history to protect.
    forget_digest()?;
    if !without_fenced {
        tell("a new cluster has no fence methods; add them with `cman_tool config push`\n");
    }
    Record::of_new_configuration(&key).store(&local().record_path())?;
    write(config::KEY_FILE.as_ref(), &key)?;
    write(path, text.as_bytes())
}

pub(super) fn adopt(options: &Options) -> Result<()> {
    // `pcs cluster stop` returns before cmand has left.
    let deadline = Instant::now() + PATIENCE;
    while is_cmand_running(options) {
        ensure!(
            Instant::now() < deadline,
            "cmand is running; stop the cluster on all nodes first"
        );
        std::thread::sleep(PAUSE);
    }
    let (local, (stored, text)) = (local(), config::load_text(config::PATH.as_ref())?);
    let conf = local.parse(local.read()?, Some(&stored))?;
    let text = waiting_for_all(&text, &conf)?.to_string();
    check_fencing(&stored, &parse(&text)?)?;
    let key = read_key(&local, &conf)?;
    Record::of_new_configuration(&key).store(&local.record_path())?;
    replace_key(&stored, key)?;
    write(config::PATH.as_ref(), text.as_bytes())?;
    forget_digest()
}

/// Refuses changes after which the old fencing would not work. No member validates an adopted file.
fn check_fencing(old: &Config, new: &Config) -> Result<()> {
    check_added_nodes(old, new, |_| false).map_err(anyhow::Error::msg)?;
    for node in old.nodes.iter().filter(|it| old.has_fence_method(it)) {
        let (id, was) = (node.id, &node.name);
        let name = new.node(id).map_or(was, |it| &it.name);
        ensure!(
            name == was,
            "{name} would get the fencing of {was}, which has the same id; first correct the name \
             and the fencing of node {id} in cluster.toml"
        );
    }
    let wait_ms = |config: &Config| {
        let watchdog = config.watchdog.as_ref().filter(|it| !it.disks.is_empty());
        watchdog.map(|it| it.terms.wait_ms())
    };
    ensure!(
        wait_ms(new) <= wait_ms(old),
        "the new token lengthens the watchdog lease, which the msgwait of the pill disks must \
         cover; first set lease_ms in cluster.toml"
    );
    Ok(())
}

/// Whether the configuration was made from corosync's files.
pub(crate) fn is_derived() -> bool {
    std::fs::read_to_string(config::PATH).is_ok_and(|text| text.starts_with(HEAD))
}

/// Renames the node's configuration, key and state.
pub(crate) fn forget() -> Result<()> {
    STATE
        .iter()
        .try_for_each(|path| set_aside(path.as_ref(), "former"))
}

/// Lets the node bootstrap with other votes. Its first view then skips the numbers that it may
/// have missed, as after `config accept`.
fn forget_digest() -> Result<()> {
    let line = std::fs::read_to_string(VIEW).unwrap_or_default();
    match line.split_once(' ') {
        Some((number, _)) => write(VIEW.as_ref(), format!("{number}\n").as_bytes()),
        None => Ok(()),
    }
}

fn read_key(local: &Local, conf: &Conf) -> Result<Vec<u8>> {
    let path = local.key_path(conf);
    read_authkey(&path)?.with_context(|| {
        format!(
            "{} is missing; copy it from another node. If no node has one, run `corosync-keygen` \
             on one of them",
            path.display()
        )
    })
}

fn waiting_for_all(base: &str, conf: &Conf) -> Result<Edit> {
    let mut edit = Edit::of(base).map_err(anyhow::Error::msg)?;
    edit.set_layout(&Layout {
        wait_for_all: true,
        ..conf.proposal.layout.clone()
    });
    Ok(edit)
}

fn parse(text: &str) -> Result<Config> {
    config::parse(text).map_err(|errors| local().error(&errors[0].message))
}

#[cfg(test)]
mod tests {
    use super::*;

    const METHOD: &str = "[[node.fence]]\nname = 'power'\ndevices = [{ device = 'd' }]
        [[fence_device]]\nname = 'd'\nagent = 'fence_x'";
    const DISK: &str = "[watchdog]
        disks = [{ path = '/dev/pill', uuid = '5b1c7a0e-3f42-4d8b-9a66-0c2d9e41f7b3' }]";

    fn cluster(names: &[&str], detection_ms: u32, rest: &str) -> Config {
        let mut text = format!("[cluster]\nname = 'a'\ndetection_ms = {detection_ms}\n");
        for (id, name) in (1..).zip(names) {
            text += &format!("[[node]]\nid = {id}\nname = '{name}'\naddress = '10.0.0.{id}'\n");
        }
        config::parse(&(text + rest)).unwrap()
    }

    #[test]
    fn adopting_keeps_the_fencing_usable() {
        let lease = &format!("{DISK}\nlease_ms = 10000");
        for (names, detection_ms, rest, refusal) in [
            (&["a", "b", "x"][..], 1000, METHOD, Some("the fencing of c")),
            (&["a", "b", "x"], 1000, DISK, Some("the fencing of c")),
            (&["a", "b", "x"], 1000, "[fence]\nenabled = false", None),
            (&["a", "b", "c", "d"], 1000, DISK, Some("no method for d")),
            (&["a", "b"], 1000, DISK, None),
            (&["a", "b", "c"], 10_000, DISK, Some("msgwait")),
            (&["a", "b", "c"], 10_000, lease, None),
            (&["a", "b", "c"], 10_000, "[watchdog]", None),
        ] {
            let old = cluster(&["a", "b", "c"], 1000, rest);
            let error = check_fencing(&old, &cluster(names, detection_ms, rest)).err();
            match (error, refusal) {
                (Some(error), Some(part)) => assert!(error.to_string().contains(part), "{error}"),
                (error, part) => assert!(error.is_none() && part.is_none(), "{error:?} {part:?}"),
            }
        }
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Configures a stopped node from corosync's files.
//!
//! Without fenced, every start takes them as they are. With fenced, it takes only what cannot give
//! two partitions quorum. For any other edit it fails, unless the node has already run without that
//! edit: a power failure must not keep a running cluster down.
//!
//! Neither takes an [inherited](super::record::inherited) `corosync.conf`.

use std::path::Path;
use std::time::Duration;
use std::time::Instant;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use cluster_admin::pushes::check_added_nodes;
use cluster_cli::tell;
use cluster_rt::client::CallError;
use cluster_rt::files;
use cluster_rt::key;
use cmand_client::Membership;
use cmand_config as config;
use cmand_config::Config;
use cmand_config::Edit;
use cmand_config::Layout;
use cmand_config::corosync::CIB;
use cmand_config::corosync::PATH;
use cmand_config::corosync::is_unconfirmed;
use cmand_config::corosync::local_stamp;
use witness_core::EnrolmentId;
use witness_core::escrow;

use super::local::Conf;
use super::local::Local;
use super::local::read_authkey;
use super::local::set_aside;
use super::local::write;
use super::peers;
use super::record::Record;
use super::record::inherited::NEEDS_VOTE;
use crate::options::Options;

const HEAD: &str = "# Made from corosync.conf; see cluster.toml(5).\n";

const VIEW: &str = "/var/lib/cluster/cmand.view";

const FENCE_STATE: &str = "/var/lib/cluster/fenced.state";

/// systemd gives cmand this long to stop.
const STOP_LIMIT: Duration = Duration::from_secs(30);

/// `systemctl stop corosync` returns just before cmand gets its signal.
const SIGNAL_LIMIT: Duration = Duration::from_secs(1);

const POLL: Duration = Duration::from_millis(100);

const STEPS: &str = "With fenced, a start cannot apply that. If other nodes are running, reload \
    the file there, and copy /etc/cluster/cluster.toml from one of them. If all nodes are stopped, \
    run `cman_tool corosync adopt` on each, and start them all. If this file is wrong or outdated, \
    run `cman_tool corosync restore`";

/// Waits for a cmand that is leaving, and returns whether none is running.
fn await_stop(options: &Options) -> bool {
    let began = Instant::now();
    loop {
        let limit = match crate::cmand::status(options) {
            Err(error) if matches!(error.downcast_ref(), Some(CallError::NotRunning { .. })) => {
                return true;
            }
            Ok(status) if status.membership != Membership::Leaving => SIGNAL_LIMIT,
            Ok(_) | Err(_) => STOP_LIMIT,
        };
        if began.elapsed() >= limit {
            return false;
        }
        std::thread::sleep(POLL);
    }
}

/// corosync's files, and the configuration of the last run.
struct Start {
    local: Local,
    conf: Conf,
    key: Vec<u8>,
    record: Record,
    stored: Config,
    text: String,
}

impl Start {
    fn read(stored: Config, text: String) -> Result<Self> {
        let local = Local::standard();
        let conf = local.load(Some(&stored))?;
        let key = read_key(&local, &conf)?;
        let record = Record::load(&local.record_path());
        Ok(Self {
            local,
            conf,
            key,
            record,
            stored,
            text,
        })
    }

    fn stored_key(&self) -> Vec<u8> {
        key::read(&self.stored.cluster.key_file).unwrap_or_default()
    }

    /// pcs and crmsh delete the CIB of a node that they destroy, and know no other state.
    fn has_lost_cib(&self) -> bool {
        let modified = |path: &Path| path.metadata().and_then(|data| data.modified()).ok();
        let cib = Path::new(CIB);
        !cib.exists()
            && !self.record.is_empty()
            && cib.parent().and_then(modified) > modified(&self.local.record_path())
    }

    /// Keeps the cluster key if `authkey` has a retired or outdated one.
    fn ignore_stale_inherited_key(&mut self) {
        let path = self.local.key_path(&self.conf);
        if self.record.is_stale_inherited_key(&path, &self.key) {
            self.key = self.stored_key();
        }
    }

    /// Starts from `cluster.toml`. groupd then reloads the file, and the members vote on it.
    fn keep_configuration(self) -> Result<()> {
        let old = &self.stored.cluster.name;
        let new = &self.conf.proposal.layout.name;
        if old != new {
            let text = format!("the cluster is named {old}, not {new}; {NEEDS_VOTE}");
            return Err(self.local.error(&text));
        }
        let text = self.text.clone();
        self.store(&text)
    }

    /// Whether the node was set up from scratch, so that nothing in `cluster.toml` applies. With
    /// fenced, only an operator may discard that file, because it has the fence methods.
    fn is_of_another_cluster(&self) -> bool {
        let has_lost_cib = self.has_lost_cib();
        let is_renamed = self.conf.proposal.layout.name != self.stored.cluster.name;
        let has_new_key = !self.stored_key().starts_with(&self.key);
        // One sign alone can have another cause, such as a rename or a new key for this cluster.
        let has_two_signs = if has_lost_cib {
            is_renamed || has_new_key
        } else {
            is_renamed && has_new_key
        };
        self.stored.is_permissive() && has_two_signs
    }

    /// Stores a configuration with the key of the files.
    fn store(mut self, text: &str) -> Result<()> {
        parse(text)?.local_node(None)?;
        if text != self.text {
            self.record.forget_conf();
            write(config::PATH.as_ref(), text.as_bytes())?;
        }
        let old = self.stored_key();
        if !old.starts_with(&self.key) {
            self.record
                .replace_key(&self.local.key_path(&self.conf), &self.key);
            // The other nodes may have got this key by a rotation, which extends it likewise.
            if let Some(witness) = &self.stored.quorum.witness {
                escrow::carry_over(&old, EnrolmentId(witness.id), &mut self.key);
            }
            write(&self.stored.cluster.key_file, &self.key)?;
        }
        self.record.store(&self.local.record_path())
    }

    fn apply_permissively(self) -> Result<()> {
        let mut wanted = self.conf.proposal.layout.clone();
        let old_name = &self.stored.cluster.name;
        // The name is part of every packet, so this node could not join under the new one.
        if wanted.name != *old_name && peers::are_running(&self.stored) {
            tell(&format!(
                "other nodes still run as cluster {old_name}, so this one does too\n"
            ));
            wanted.name.clone_from(old_name);
        }
        let mut edit = with_layout(&self.text, &self.stored, &wanted)?;
        // As in corosync, lowered expected votes do not outlast the cluster.
        for id in self.stored.quorum.absent.keys() {
            edit.count(*id, true);
        }
        self.store(&edit.same_version())
    }

    fn apply_strictly(mut self) -> Result<()> {
        let old = Layout::of(&self.stored);
        let new = &self.conf.proposal.layout;
        // The first reload changes the timeout, and removes what `without_history` has added.
        let keeps_wait_for_all = old.wait_for_all && is_unconfirmed(&self.stored);
        let mut wanted = Layout {
            detection_ms: old.detection_ms,
            wait_for_all: new.wait_for_all || keeps_wait_for_all,
            ..new.clone()
        };
        // cmand can run without groupd, which then has not updated the files.
        let key_path = self.local.key_path(&self.conf);
        let is_key_unedited =
            self.record.has_key() && !self.record.has_edited_key(&key_path, &self.key);
        if is_key_unedited {
            self.key = self.stored_key();
        }
        let is_conf_outdated = !self.record.is_empty()
            && self
                .record
                .is_outdated(PATH.as_ref(), &self.conf.bytes, &old);
        if is_conf_outdated {
            wanted = old.clone();
        }
        let is_refused = without_further_links(&wanted) != without_further_links(&old);
        if is_refused {
            let may_ignore_edit =
                self.record.has_run_without(&self.conf.bytes) && !self.has_lost_cib();
            if !may_ignore_edit {
                let difference = self.conf.proposal.difference(&Layout {
                    detection_ms: new.detection_ms,
                    ..old
                });
                let text = format!("{}. {STEPS}", difference.unwrap_or_default());
                return Err(self.local.error(&text));
            }
            tell("corosync.conf has an edit that is not in effect; starting from cluster.toml\n");
            wanted = old;
        }
        if self.record.is_empty() {
            self.record.forget_conf();
        }
        let edit = with_layout(&self.text, &self.stored, &wanted)?;
        self.store(&edit.same_version())
    }
}

fn without_further_links(layout: &Layout) -> Layout {
    let mut layout = layout.clone();
    layout.priorities.clear();
    for node in layout.nodes.values_mut() {
        node.addresses.retain(|link, _| *link == 0);
    }
    layout
}

/// A configuration with the layout of this node's file. Its version stays, so that it does not
/// displace settings that this node has missed.
pub(super) fn with_layout(text: &str, config: &Config, layout: &Layout) -> Result<Edit> {
    let mut edit = Edit::of(text).map_err(anyhow::Error::msg)?;
    if Layout::of(config) != *layout {
        edit.set_layout(layout);
        edit.set_stamp(&local_stamp(config.cluster.config_version));
    }
    Ok(edit)
}

pub(super) fn prepare(options: &Options, without_fenced: bool) -> Result<()> {
    // groupd applies the files to a running cmand.
    if !await_stop(options) {
        return Ok(());
    }
    if !Path::new(config::PATH).exists() {
        return create(without_fenced);
    }
    let (stored, text) = config::load_text(config::PATH.as_ref())?;
    if !stored.groupd.follows_corosync_conf {
        return Ok(());
    }
    let mut start = Start::read(stored, text)?;
    start.ignore_stale_inherited_key();
    if start.record.needs_vote(&start.stored) && !start.has_lost_cib() {
        start.keep_configuration()
    } else if start.is_of_another_cluster() {
        // Nothing is set aside for files that cannot replace it.
        draft(true)?;
        tell("corosync's files are those of a new cluster, so this node starts without state\n");
        forget_state()?;
        retire(&[config::KEY_FILE, config::PATH])?;
        create(true)
    } else if start.stored.is_permissive() {
        start.apply_permissively()
    } else {
        start.apply_strictly()
    }
}

/// The text and the key of a new configuration.
pub(crate) fn draft(without_fenced: bool) -> Result<(String, Vec<u8>)> {
    let local = Local::standard();
    let conf = local.load(None)?;
    // The stock dlm_controld never returns EDEADLK, and threaded programs can depend on that.
    let section = if without_fenced {
        "[fence]\nenabled = false"
    } else {
        "[dlm]\nplock_deadlock_detection = false"
    };
    let groupd = "[groupd]\nfollow_corosync_conf = true\ninclude_consensus = true";
    let base = format!("{HEAD}[cluster]\n\n{section}\n\n{groupd}\n");
    let text = without_history(&base, &conf, !without_fenced)?.same_version();
    parse(&text)?.local_node(None)?;
    Ok((text, read_key(&local, &conf)?))
}

fn create(without_fenced: bool) -> Result<()> {
    let (text, key) = draft(without_fenced)?;
    let path = Path::new(config::PATH);
    let directory = path.parent().unwrap_or(path);
    files::make_directory(directory, files::PUBLIC_DIRECTORY)
        .with_context(|| format!("creating {}", directory.display()))?;
    if !without_fenced {
        forget_digest()?;
        tell("a new cluster has no fence methods; add them with `cman_tool config push`\n");
    }
    let mut record = Record::default();
    record.forget_conf();
    record.store(&Local::standard().record_path())?;
    write(config::KEY_FILE.as_ref(), &key)?;
    write(path, text.as_bytes())
}

pub(super) fn adopt(options: &Options) -> Result<()> {
    ensure!(
        await_stop(options),
        "cmand is running; stop the cluster on all nodes first"
    );
    let (stored, stored_text) = config::load_text(config::PATH.as_ref())?;
    let start = Start::read(stored, stored_text)?;
    let mut edit = without_history(&start.text, &start.conf, !start.stored.is_permissive())?;
    let version = start.stored.cluster.config_version.saturating_add(1);
    edit.set_stamp(&local_stamp(version));
    let text = edit.to_string();
    check_fencing(&start.stored, &parse(&text)?)?;
    start.store(&text)?;
    forget_digest()
}

/// Refuses changes after which the old fencing would not work. No member validates an adopted file.
fn check_fencing(old: &Config, new: &Config) -> Result<()> {
    check_added_nodes(old, new, |_| false).map_err(anyhow::Error::msg)?;
    for node in old.nodes.iter().filter(|node| old.has_fence_method(node)) {
        let id = node.id;
        let was = &node.name;
        let name = new.node(id).map_or(was, |successor| &successor.name);
        ensure!(
            name == was,
            "{name} would get the fencing of {was}, which has the same id; first correct the name \
             and the fencing of node {id} in cluster.toml"
        );
    }
    let wait_ms = |config: &Config| {
        let watchdog = config.watchdog.as_ref()?;
        if watchdog.disks.is_empty() {
            return None;
        }
        Some(watchdog.terms.wait_ms())
    };
    ensure!(
        wait_ms(new) <= wait_ms(old),
        "the new token lengthens the watchdog lease, which the msgwait of the pill disks must \
         cover; first set lease_ms in cluster.toml"
    );
    Ok(())
}

/// Lets a later migration have other nodes, and renames a configuration that was made from
/// corosync's files. The view number stays, because fencing tokens must continue to grow.
pub(crate) fn forget_derived() -> Result<()> {
    forget_digest()?;
    if std::fs::read_to_string(config::PATH).is_ok_and(|text| text.starts_with(HEAD)) {
        // The configuration goes last, so that an interrupted attempt is repeated.
        retire(&[FENCE_STATE, config::KEY_FILE, config::PATH])?;
    }
    Ok(())
}

/// Renames what the daemons have stored about the node's cluster.
pub(crate) fn forget_state() -> Result<()> {
    retire(&[VIEW, FENCE_STATE])
}

fn retire(paths: &[&str]) -> Result<()> {
    for path in paths {
        set_aside(path.as_ref(), "former")?;
    }
    Ok(())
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

/// A strict cluster without history forms only with all nodes. Its first reload ends that.
fn without_history(base: &str, conf: &Conf, is_strict: bool) -> Result<Edit> {
    let mut edit = Edit::of(base).map_err(anyhow::Error::msg)?;
    edit.set_layout(&Layout {
        wait_for_all: is_strict || conf.proposal.layout.wait_for_all,
        ..conf.proposal.layout.clone()
    });
    Ok(edit)
}

fn parse(text: &str) -> Result<Config> {
    config::parse(text).map_err(|errors| Local::standard().error(&errors[0].message))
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

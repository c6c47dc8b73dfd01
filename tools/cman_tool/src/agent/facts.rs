// SPDX-License-Identifier: GPL-2.0-only
//! Gathers this machine's facts.

use std::io::ErrorKind;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use cluster_admin::facts::Facts;
use cluster_admin::facts::Peer;
use cluster_admin::facts::Running;
use cluster_admin::request::Content;
use cluster_observe::Cause;
use cluster_observe::Setup;
use cluster_observe::Snapshot;
use cluster_rt::client::CallError;
use cluster_rt::daemons::Daemon;
use cmand_client::Link;
use cmand_client::LinkState;
use cmand_client::Node;
use cmand_config as config;
use fence_device::Proof;
use nix::unistd::AccessFlags;

use super::interfaces;
use super::units;
use crate::cmand;
use crate::options::Options;

pub(super) fn gather(options: &Options) -> Result<Facts> {
    let file = read(config::PATH.as_ref())?;
    let file = file.map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let cmand = running(options)?;
    // The key of a node whose file is damaged is still where its cmand has read it.
    let mut texts = file.iter().chain(cmand.iter().map(|cmand| &cmand.text));
    let known = texts.find_map(|text| config::parse(text).ok());
    let key_file = known.map_or(config::KEY_FILE.into(), |known| known.cluster.key_file);
    let lockspaces = std::fs::read_dir("/sys/kernel/dlm").into_iter().flatten();
    let lockspaces = lockspaces.flatten().map(|entry| entry.file_name());
    Ok(Facts {
        version: cmand_client::protocols::AGENT.max,
        boot: std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok(),
        proof: read(Proof::PATH.as_ref())?.map(Content::new),
        is_migrated: Setup::of_machine() == Setup::UnderCorosync,
        host_name: nix::unistd::gethostname()?.to_string_lossy().into_owned(),
        addresses: interfaces::addresses()?,
        is_guest: cluster_rt::guest::is_this_machine(),
        is_in_tree: is_in_tree(),
        key: read(&key_file)?.map(Content::new),
        file,
        cmand,
        answering: answering(options),
        lockspaces: lockspaces.map(|name| name.display().to_string()).collect(),
        mount_points: crate::mounts::mount_points(),
        stores: crate::groups::count_stores(options),
        units: units::list(),
        state_error: state_error(),
    })
}

/// Why cmand could not write its state file.
pub(super) fn state_error() -> Option<String> {
    let mut directories = ["/var/lib/cluster", "/var/lib"].map(Path::new).into_iter();
    let directory = directories.find(|path| path.exists())?;
    let error = nix::unistd::access(directory, AccessFlags::W_OK).err()?;
    let cause = error.desc();
    Some(format!("{} is not writable: {cause}", directory.display()))
}

pub(super) fn read(path: &Path) -> Result<Option<Vec<u8>>> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("reading {}", path.display())),
    }
}

/// The names of the daemons that answer.
fn answering(options: &Options) -> Vec<String> {
    let snapshot = Snapshot::take_brief(&options.socket, Duration::from_secs(options.timeout));
    let answers = |daemon: &Daemon| match daemon {
        Daemon::Cmand | Daemon::Fenced | Daemon::Groupd => snapshot.is_up(*daemon),
        // It runs before cmand does, so cmand cannot report on it.
        Daemon::FencedWatchdog => UnixStream::connect(daemon.socket(&options.socket)).is_ok(),
        Daemon::DlmControld => match &snapshot.dlm_controld {
            Ok(_) => true,
            // A site's own unit may run it with another socket, or run another program.
            Err(error) => {
                error.cause == Cause::NeverStarted && crate::system::is_active(daemon.name())
            }
        },
    };
    let daemons = Daemon::ALL.into_iter().filter(answers);
    daemons.map(|daemon| daemon.name().to_owned()).collect()
}

pub(super) fn works(link: &Link) -> bool {
    [LinkState::Own, LinkState::Up, LinkState::Unsteady].contains(&link.state)
}

fn peer(node: &Node) -> Peer {
    let links = node.links.iter().filter(|link| works(link));
    Peer {
        incarnation: node.incarnation.map(|incarnation| incarnation.0),
        links: links.map(|link| link.link).collect(),
    }
}

/// The state of cmand; `None` if it is not running.
pub(crate) fn running(options: &Options) -> Result<Option<Running>> {
    let status = match cmand::status(options) {
        Err(error) if matches!(error.downcast_ref(), Some(CallError::NotRunning { .. })) => {
            return Ok(None);
        }
        status => status?,
    };
    let nodes = cmand::nodes(options)?;
    let members = Vec::from_iter(nodes.iter().filter(|node| node.member));
    let unreachable = members.iter().find(|node| !node.heard);
    let awaited = unreachable.filter(|_| status.maintenance.is_some());
    let reachable = nodes.iter().filter(|node| node.heard);
    let failed_daemons = cmand::health(options)?.failed_daemons;
    Ok(Some(Running {
        key: status.key,
        window: status.maintenance,
        peers: reachable.map(|node| (node.node, peer(node))).collect(),
        is_quorate: status.quorate,
        reason: status.reason,
        awaited: awaited.map(|node| node.name.clone()),
        members: members.iter().map(|node| node.node).collect(),
        text: crate::expected::present(options)?,
        failed_daemons,
    }))
}

fn is_in_tree() -> Option<bool> {
    if Path::new("/sys/kernel/dlm").exists() {
        return Some(dlm_client::Client::open().is_err());
    }
    let mut modinfo = Command::new("modinfo");
    let output = modinfo.args(["--field=intree", "dlm"]).output().ok()?;
    if !output.status.success() {
        return None;
    }
    Some(output.stdout.starts_with(b"Y"))
}

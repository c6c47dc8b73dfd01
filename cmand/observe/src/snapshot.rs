// SPDX-License-Identifier: GPL-2.0-only
//! The state of this node's daemons at one moment.

use std::path::Path;
use std::time::Duration;

use cluster_rt::daemons::Daemon;
use cmand_client::health::Health;
use cmand_client::health::Topic;
use cmand_client::timeline::Timeline;

use crate::Setup;
use crate::daemon::Cause;
use crate::daemon::Session;
use crate::daemon::Unavailable;
use crate::file_systems::FileSystems;

/// Sends a request, and unpacks the reply of the same name.
macro_rules! ask {
    ($session:expr, $client:ident, $name:ident) => {
        match $session.call(&$client::Request::$name) {
            Ok($client::Reply::$name(answer)) => Ok(answer),
            Ok(_) => Err($session.error(Cause::Failed, "sent the wrong reply")),
            Err(error) => Err(error),
        }
    };
}

/// What each daemon reported, or why it did not.
#[derive(Debug, Clone)]
pub struct Snapshot {
    /// When it was taken, in milliseconds since the epoch.
    pub time_ms: u64,
    /// What starts the daemons.
    pub setup: Setup,
    /// Whether the kernel has a `dlm` module.
    pub has_module: bool,
    /// The kernel of the next boot, if it lacks Conclave's module and the running one uses that.
    pub kernel_without_module: Option<String>,
    /// Withdrawals and unfinished mounts.
    pub file_systems: FileSystems,
    /// The dual-primary DRBD devices under a lockspace that have no fencing policy.
    pub unfenced_drbd: Vec<String>,
    /// Membership and quorum.
    pub cmand: Result<Cmand, Unavailable>,
    /// Fencing.
    pub fenced: Result<Fenced, Unavailable>,
    /// groupd's warnings, each with the name of its check.
    pub groupd: Vec<(String, String)>,
    /// Lockspaces.
    pub dlm_controld: Result<DlmControld, Unavailable>,
}

/// cmand's part of a snapshot.
#[derive(Debug, Clone)]
pub struct Cmand {
    /// As in `cman_tool status`.
    pub status: cmand_client::Status,
    /// As in `cman_tool nodes`.
    pub nodes: Vec<cmand_client::Node>,
    /// Warnings and margins.
    pub health: Health,
    /// The last failure, if one is known.
    pub timeline: Option<Timeline>,
    /// The links that have round-trip times.
    pub round_trips: Vec<cmand_client::LinkTimes>,
}

/// fenced's part of a snapshot.
#[derive(Debug, Clone)]
pub struct Fenced {
    /// As in `fence_tool ls`.
    pub status: fenced_client::Status,
    /// As in `fence_tool history`, oldest first.
    pub history: Vec<fenced_client::Past>,
    /// As in `fence_tool storage status`.
    pub storage: fenced_client::storage::Storage,
}

impl Fenced {
    /// The nodes that must be fenced, including the other node of a tie.
    pub fn victims(&self) -> impl Iterator<Item = &fenced_client::Node> {
        let (nodes, tied) = (self.status.nodes.iter(), self.status.tie.map(|it| it.node));
        nodes.filter(move |it| it.victim || tied == Some(it.node))
    }
}

/// dlm_controld's part of a snapshot.
#[derive(Debug, Clone)]
pub struct DlmControld {
    /// As in `dlm_tool status`.
    pub status: dlm_controld_client::Status,
    /// As in `dlm_tool ls`.
    pub lockspaces: Vec<dlm_controld_client::Lockspace>,
    /// The lockspaces of all nodes; empty if they were not asked for.
    pub storage: dlm_controld_client::users::Users,
}

impl Snapshot {
    /// The name of this node; empty if cmand does not answer.
    #[must_use]
    pub fn node_name(&self) -> &str {
        self.cmand.as_ref().map_or("", |cmand| &cmand.status.name)
    }

    /// Whether a daemon is running, and answers if it has a public socket.
    #[must_use]
    pub fn is_up(&self, daemon: Daemon) -> bool {
        let status = self.cmand.as_ref().map(|it| &it.status);
        match daemon {
            Daemon::Cmand => self.cmand.is_ok(),
            Daemon::Fenced => self.fenced.is_ok(),
            Daemon::DlmControld => self.dlm_controld.is_ok(),
            Daemon::Groupd => {
                status.is_ok_and(|it| it.clients.iter().any(|it| it == daemon.name()))
            }
            Daemon::FencedWatchdog => {
                let mut warnings = self.cmand.iter().flat_map(|cmand| &cmand.health.warnings);
                status.is_ok_and(|it| it.watchdog.is_some())
                    && !warnings.any(|(topic, _)| *topic == Topic::Lease)
            }
        }
    }

    /// Queries the daemons in parallel, for about `timeout` at most. `socket` is cmand's;
    /// the others are in the same directory.
    #[must_use]
    pub fn take(socket: &Path, timeout: Duration) -> Self {
        let session = |daemon| Session::new(daemon, socket, timeout);
        std::thread::scope(|scope| {
            let fenced = scope.spawn(|| fenced(&session(Daemon::Fenced), Detail::Full));
            let dlm_controld =
                scope.spawn(|| dlm_controld(&session(Daemon::DlmControld), Detail::Full));
            Self {
                time_ms: cluster_rt::events::time_ms(),
                setup: Setup::of_node(socket),
                has_module: has_module(),
                file_systems: FileSystems::read(Path::new("/")),
                kernel_without_module: crate::next_kernel::without_module(Path::new("/")),
                unfenced_drbd: crate::drbd::unfenced_devices(),
                groupd: cmand_client::health::groupd_warnings(socket),
                cmand: cmand(&session(Daemon::Cmand), Detail::Full),
                fenced: fenced.join().expect("a query does not panic"),
                dlm_controld: dlm_controld.join().expect("a query does not panic"),
            }
        })
    }

    /// What [`crate::health::shared`] needs. cmand takes this every few seconds, so it starts no
    /// thread or process, and gives each daemon `timeout` in turn.
    #[must_use]
    pub fn take_brief(socket: &Path, timeout: Duration) -> Self {
        let session = |daemon| Session::new(daemon, socket, timeout);
        Self {
            time_ms: cluster_rt::events::time_ms(),
            setup: Setup::of_node(socket),
            has_module: has_module(),
            file_systems: FileSystems::read_brief(Path::new("/")),
            unfenced_drbd: Vec::new(),
            kernel_without_module: None,
            groupd: cmand_client::health::groupd_warnings(socket),
            cmand: cmand(&session(Daemon::Cmand), Detail::Brief),
            fenced: fenced(&session(Daemon::Fenced), Detail::Brief),
            dlm_controld: dlm_controld(&session(Daemon::DlmControld), Detail::Brief),
        }
    }
}

/// Whether a snapshot includes what all members know, such as the history.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Detail {
    Brief,
    Full,
}

fn has_module() -> bool {
    Path::new("/sys/kernel/dlm").exists() || Path::new("/sys/module/dlm").exists()
}

fn cmand(session: &Session, detail: Detail) -> Result<Cmand, Unavailable> {
    let mut cmand = Cmand {
        status: *ask!(session, cmand_client, Status)?,
        nodes: ask!(session, cmand_client, Nodes)?,
        health: *ask!(session, cmand_client, Health)?,
        round_trips: Vec::new(),
        timeline: None,
    };
    if detail == Detail::Full {
        cmand.round_trips = ask!(session, cmand_client, RoundTrips)?;
        let timeline = ask!(session, cmand_client, Timeline)?;
        cmand.timeline = timeline.map(|timeline| *timeline);
    }
    Ok(cmand)
}

fn fenced(session: &Session, detail: Detail) -> Result<Fenced, Unavailable> {
    let mut fenced = Fenced {
        status: *ask!(session, fenced_client, Status)?,
        history: Vec::new(),
        storage: fenced_client::storage::Storage::default(),
    };
    if detail == Detail::Full {
        fenced.history = ask!(session, fenced_client, History)?;
        fenced.storage = ask!(session, fenced_client, Storage)?;
    }
    Ok(fenced)
}

fn dlm_controld(session: &Session, detail: Detail) -> Result<DlmControld, Unavailable> {
    let mut dlm = DlmControld {
        status: *ask!(session, dlm_controld_client, Status)?,
        lockspaces: ask!(session, dlm_controld_client, Lockspaces)?,
        storage: Default::default(),
    };
    // The answer depends on the other nodes, so its lack is no fault of this daemon.
    if detail == Detail::Full
        && let Ok(dlm_controld_client::Reply::Users(storage)) =
            session.call(&dlm_controld_client::Request::Storage)
    {
        dlm.storage = storage;
    }
    Ok(dlm)
}

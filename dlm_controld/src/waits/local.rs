// SPDX-License-Identifier: GPL-2.0-only
//! Reads this node's lockspace states, waiting locks and fencing progress. All calls block.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;
use std::time::Instant;

use dlm_client::Client;
use dlm_client::Lock;
use dlm_controld_client::Lockspace;
use dlm_controld_client::Reply;
use dlm_controld_client::Request;
use dlm_controld_client::Status;
use dlm_controld_client::Wait;
use dlm_controld_core::NodeId;
use dlm_controld_core::waits::Resource;
use dlm_controld_core::waits::resources;
use dlm_waits::names::is_internal;
use dlm_waits::report::NodeReport;
use dlm_waits::report::Space;
use dlm_waits::report::WAIT_LIMIT;
use dlm_waits::scan;
use nix::time::ClockId;
use tokio::sync::Mutex;
use tokio::sync::watch;

use super::files::Lines;
use super::files::share;
use super::watched::Observed;
use super::watched::Watched;
use crate::plock::reader::Locks;
use crate::plock::reader::since;
use crate::settings::Sockets;

/// How long a local daemon may take to answer.
const CALL_LIMIT: Duration = Duration::from_secs(1);

/// The time for finding the oldest wait with the in-tree module.
const READ_LIMIT: Duration = Duration::from_secs(5);

/// The sources on this node.
pub(crate) struct Local {
    pub(crate) node: NodeId,
    pub(crate) cluster: String,
    /// Looking for the netlink family of the in-tree module would run modprobe each time.
    pub(crate) is_in_tree: bool,
    pub(crate) sockets: Sockets,
    pub(crate) locks: Weak<Mutex<Locks>>,
    /// The zero of the POSIX locks' clock.
    pub(crate) begun: Instant,
    pub(crate) watched: watch::Receiver<Watched>,
    /// The last result of the search for hangs.
    pub(crate) observed: watch::Sender<Observed>,
}

impl Local {
    /// The daemon's status, and its lockspaces without their locks.
    pub(super) fn overview(&self) -> Result<(Box<Status>, BTreeMap<String, Space>), String> {
        let ask = |request| {
            dlm_controld_client::call_within(&self.sockets.own, CALL_LIMIT, &request)
                .map_err(|_| "the main loop of dlm_controld did not answer".to_owned())
        };
        let replies = (ask(Request::Status)?, ask(Request::Lockspaces)?);
        let (Reply::Status(status), Reply::Lockspaces(all)) = replies else {
            return Err("unexpected reply from dlm_controld".to_owned());
        };
        Ok((status, all.into_iter().map(space).collect()))
    }

    /// All locks of a program's lockspace, from debugfs.
    pub(super) fn list(&self, lockspace: &str, deadline: Instant) -> Result<Vec<Lock>, String> {
        let path = format!("/sys/kernel/debug/dlm/{lockspace}_all");
        let now_ns = clock_ns(ClockId::CLOCK_MONOTONIC);
        let mut lines = Lines::open(path.into(), deadline);
        let text: String = lines.by_ref().map(|line| line + "\n").collect();
        lines.problem().map_or(Ok(()), Err)?;
        scan::records(&text, self.node, now_ns).map_err(|error| format!("{error:#}"))
    }

    /// The answer in the first round.
    pub(super) fn report(&self, deadline: Instant) -> NodeReport {
        let mut report = NodeReport::default();
        match self.overview() {
            Ok((_, lockspaces)) => report.lockspaces = lockspaces,
            Err(error) => report.problems.push(error),
        }
        for (left, (name, space)) in report.lockspaces.iter_mut().enumerate().rev() {
            // A read would compete with a running recovery for the kernel's locks.
            if space.members.contains(&self.node) && space.stall != Some(Wait::None) {
                let read = self.contended(name, share(deadline, left + 1), &mut space.resources);
                report.problems.extend(read.err());
            }
            if let Some(locks) = self.locks.upgrade() {
                let plocks = &locks.blocking_lock().plocks;
                (space.posix, space.omitted) = plocks.waits(name, since(self.begun), WAIT_LIMIT);
            }
            space.trim(self.node, WAIT_LIMIT);
        }
        report
    }

    /// The age of this node's oldest request for one of a file system's own locks.
    pub(super) fn oldest_ms(&self, lockspace: &str) -> u64 {
        let mut resources = Vec::new();
        // A read that was cut short has found some waits, and `blockers` says why.
        let _ = self.contended(lockspace, Instant::now() + READ_LIMIT, &mut resources);
        resources.retain(|resource| is_internal(lockspace, &resource.name));
        let locks = resources.iter().flat_map(|resource| &resource.locks);
        let own = locks.filter(|lock| lock.node == self.node);
        own.filter_map(|lock| lock.age_ms).max().unwrap_or(0)
    }

    fn contended(
        &self,
        lockspace: &str,
        deadline: Instant,
        found: &mut Vec<Resource>,
    ) -> Result<(), String> {
        if self.is_in_tree {
            return self.scan(lockspace, deadline, found);
        }
        match Client::open().and_then(|mut client| client.contended(lockspace)) {
            Ok(contended) => {
                *found = resources(&contended.locks);
                match contended.truncated {
                    true => Err(format!(
                        "lockspace {lockspace} has too many waits to read all"
                    )),
                    false => Ok(()),
                }
            }
            Err(error) => Err(error.to_string()),
        }
    }

    /// Reads all locks of the in-tree module from debugfs.
    fn scan(
        &self,
        lockspace: &str,
        deadline: Instant,
        found: &mut Vec<Resource>,
    ) -> Result<(), String> {
        let path = format!("/sys/kernel/debug/dlm/{lockspace}_all");
        let mut lines = Lines::open(path.clone().into(), deadline);
        scan::contended(
            &mut lines,
            self.node,
            clock_ns(ClockId::CLOCK_MONOTONIC),
            found,
        )
        .map_err(|error| format!("cannot read all of {path}: {error:#}"))?;
        lines.problem().map_or(Ok(()), Err)
    }

    /// The nodes that await fencing, each with its last failure or current step.
    pub(super) fn fencing(&self) -> BTreeMap<NodeId, String> {
        use fenced_client::Reply;
        use fenced_client::Request;
        let ask = |request| fenced_client::call_within(&self.sockets.fenced, CALL_LIMIT, &request);
        let Ok(Reply::Status(status)) = ask(Request::Status) else {
            return BTreeMap::new();
        };
        let victims = status
            .nodes
            .iter()
            .filter(|one| one.victim)
            .map(|one| one.node);
        let progress = |node| match ask(Request::Why { node }) {
            Ok(Reply::Why(why)) if why.failure.is_empty() => Some((node, why.doing)),
            Ok(Reply::Why(why)) => Some((node, format!("fencing failed: {}", why.failure))),
            _ => None,
        };
        victims
            .chain(status.tie.map(|tie| tie.node))
            .map_while(progress)
            .collect()
    }
}

fn space(lockspace: Lockspace) -> (String, Space) {
    let is_blocked = lockspace.is_blocked();
    let space = Space {
        members: lockspace
            .change
            .into_iter()
            .flat_map(|change| change.members)
            .collect(),
        stall: is_blocked.then_some(lockspace.wait),
        ..Space::default()
    };
    (lockspace.name, space)
}

pub(super) fn clock_ns(clock: ClockId) -> u64 {
    let time = clock.now().map(Duration::from).unwrap_or_default();
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

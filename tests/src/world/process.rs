// SPDX-License-Identifier: GPL-2.0-only
//! The daemons of a machine as processes: how they begin, talk and end.
//!
//! Each is connected with the others as on a real machine: cmand with both of its clients, fenced
//! with dlm_controld. A daemon's messages arrive in order and late, and the notice of its end
//! follows them. A service manager starts daemons again, unless the cause is permanent.

use fenced_core::node::Request;

use super::machine::Mount;
use super::{Event, World, trace};
use crate::truth::Violation;
use dlm_controld_core::FenceState;
use dlm_core::lockcore::shard::Stop;

/// Longest pause before a service manager starts a daemon again, ms.
const RESTART_MS: u64 = 1_500;

/// How long the kernel takes to notice that a socket was closed, ms.
const CLOSE_MS: u64 = 50;

/// The daemons that a machine runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Who {
    Cmand,
    Fenced,
    Controld,
}

/// A run of a daemon: the number is never the same for two of them.
pub(super) type Process = (Who, u64);

/// A message from one daemon to another.
#[derive(Debug)]
pub(super) enum Line {
    /// From a client to cmand.
    Ask(Ask),
    /// From cmand to a client.
    News(News),
    /// From a client to fenced.
    Request(Request),
    /// Any other input of fenced.
    Fenced(fenced_core::node::Input),
    /// From fenced to a client: the victims, and whether unfencing is pending.
    State(FenceState, bool),
    /// To cmand's service thread.
    Notice(super::changes::Input),
    /// The other end is no more.
    Gone,
}

/// A request from a client to cmand.
#[derive(Debug, Clone)]
pub(super) enum Ask {
    /// Views and quorum from now on.
    Subscribe,
    Join(String),
    Leave(String),
    Send(String, Vec<u8>),
    /// These boots were fenced: tell the client if one of them is heard.
    WatchEnded(Vec<(cmand_core::NodeId, cmand_core::BootId)>),
    /// A liveness probe with this number.
    Probe(u64, cmand_core::NodeId, Option<cmand_core::BootId>),
    /// Tell the client of ties from now on.
    WatchTies,
    /// The other node of a tie was fenced.
    TieBroken(cmand_core::Tie, cmand_core::Fencing),
    /// These nodes are kept out.
    KeepOut(Vec<(cmand_core::NodeId, Option<cmand_core::BootId>)>),
    /// These nodes have to be fenced, as known at this view.
    KeepListed(u64, Vec<cmand_core::NodeId>),
    /// The client works: the answer to cmand's question.
    Pong,
}

/// A message from cmand to its clients.
#[derive(Debug, Clone)]
pub(super) enum News {
    View(cmand_core::View),
    Quorum(bool),
    /// Running lockspaces may grant locks without quorum.
    Remnant,
    Group(cmand_core::GroupView),
    Message {
        group: String,
        from: u32,
        payload: Vec<u8>,
    },
    /// The other one of two nodes is silent, or no longer.
    Tie(Option<cmand_core::Tie>),
    /// The configuration file is another one now.
    Config,
    /// The question whether the client works; it answers [`Ask::Pong`].
    Ping,
    /// The others went on without this node.
    Expelled,
    /// A request came at a time when it cannot be granted.
    Refused,
}

/// Why a daemon ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// Killed, or in trouble: it is started again.
    Failed,
    /// This machine must be reset.
    Reset,
}

impl World {
    /// Says something, behind what was said before on the same connection.
    pub(super) fn say_to(&mut self, node: u32, from: Process, to: Process, line: Line) {
        let delay = self.random.within(0, self.plan.daemon_ms);
        let now_ms = self.now_ms;
        let machine = self.machine(node);
        let last = machine.line_ms.entry((from.0, to.0)).or_default();
        *last = (*last).max(now_ms + delay);
        let (at, boot) = (*last, machine.boot);
        let line = Box::new(line);
        self.at(
            at,
            Event::Line {
                node,
                boot,
                from,
                to,
                line,
            },
        );
    }

    /// The process number of a daemon that runs.
    pub(super) fn running(&self, node: u32, who: Who) -> Option<Process> {
        let machine = self.machines.get(&node)?;
        let process = match who {
            Who::Cmand => machine.cmand.as_ref()?.process,
            Who::Fenced => machine.fenced.as_ref()?.process,
            Who::Controld => machine.daemon.as_ref()?.process,
        };
        Some((who, process))
    }

    pub(super) fn line(
        &mut self,
        node: u32,
        from: Process,
        to: Process,
        line: Line,
    ) -> Result<(), Violation> {
        if self.running(node, to.0) != Some(to) {
            if !matches!(line, Line::Gone) {
                // The receiver had ended before it accepted the connection.
                self.say_to(node, to, from, Line::Gone);
            }
            return Ok(());
        }
        if matches!(line, Line::News(News::Ping)) {
            self.say_to(node, to, from, Line::Ask(Ask::Pong));
            return Ok(());
        }
        match to.0 {
            Who::Cmand => self.tell_cmand(node, from, line),
            Who::Fenced => self.tell_fenced(node, from, line),
            Who::Controld => self.tell_controld(node, from, line),
        }
    }

    pub(super) fn begin_later(&mut self, node: u32, who: Who, most_ms: u64) {
        let delay = self.random.within(50, most_ms);
        let boot = self.machine(node).boot;
        self.after(delay, Event::Begin { node, boot, who });
    }

    /// The service manager starts a daemon.
    pub(super) fn begin(&mut self, node: u32, who: Who) -> Result<(), Violation> {
        let machine = self.machine(node);
        let is_stopped = machine.is_stopping && machine.mount == Mount::Out;
        if is_stopped || self.running(node, who).is_some() {
            return Ok(());
        }
        let has_leftovers = self.machine(node).kernel.space.is_some();
        let cmand = self.running(node, Who::Cmand);
        let fenced = self.running(node, Who::Fenced);
        match (who, cmand, fenced) {
            (Who::Cmand, ..) if has_leftovers => {
                trace!(
                    self,
                    "node {node}: cmand finds lockspaces of an earlier incarnation"
                );
                self.need_reset(node);
                Ok(())
            }
            (Who::Cmand, ..) => {
                for who in std::mem::take(&mut self.machine(node).wanted) {
                    self.begin_later(node, who, RESTART_MS);
                }
                let process = self.fresh_process();
                self.begin_cmand(node, process)
            }
            (Who::Fenced, Some(cmand), _) => {
                let process = (Who::Fenced, self.fresh_process());
                self.start_fenced(node, process.1, cmand);
                self.find_fenced(node, process)
            }
            (Who::Controld, _, Some(fenced)) if has_leftovers => {
                trace!(
                    self,
                    "node {node}: dlm_controld finds lockspaces nobody controls"
                );
                let process = (Who::Controld, self.fresh_process());
                let fence = Request::Fence {
                    node: cmand_core::NodeId(node),
                    boot_id: None,
                    reason: "leftovers".into(),
                };
                self.say_to(node, process, fenced, Line::Request(fence));
                self.need_reset(node);
                Ok(())
            }
            (Who::Controld, Some(cmand), Some(fenced)) => {
                let process = (Who::Controld, self.fresh_process());
                self.start_controld(node, process, cmand, fenced)
            }
            (Who::Fenced | Who::Controld, ..) => {
                self.begin_later(node, who, RESTART_MS);
                Ok(())
            }
        }
    }

    pub(super) fn fresh_process(&mut self) -> u64 {
        self.next_process += 1;
        self.next_process
    }

    /// A daemon ends; those that it talked with hear of it.
    pub(super) fn end(&mut self, node: u32, who: Who, why: End) {
        let Some(process) = self.running(node, who) else {
            return;
        };
        trace!(self, "node {node}: {who:?} ends: {why:?}");
        let machine = self.machine(node);
        let mut others = Vec::new();
        match who {
            Who::Cmand => {
                let cmand = machine.cmand.take();
                others.extend(cmand.into_iter().flat_map(|cmand| cmand.subscribers));
            }
            Who::Fenced => {
                if let Some(fenced) = machine.fenced.take() {
                    others.push(fenced.cmand);
                    others.extend(fenced.core.subscribers().map(|it| (Who::Controld, it)));
                }
            }
            Who::Controld => {
                if let Some(daemon) = machine.daemon.take() {
                    others.extend([daemon.cmand, daemon.fenced]);
                }
            }
        }
        for other in others {
            self.say_to(node, process, other, Line::Gone);
        }
        if matches!(who, Who::Cmand | Who::Controld) {
            let delay = self.random.within(0, CLOSE_MS);
            let boot = self.machine(node).boot;
            self.after(delay, Event::Closed { node, boot, who });
        }
        match why {
            End::Failed => self.begin_later(node, who, RESTART_MS),
            End::Reset => {
                self.machine(node).wanted.push(who);
                self.need_reset(node);
            }
        }
    }

    /// The kernel notices that the socket of a daemon was closed: its lockspaces stop, and nobody
    /// waits for an answer of dlm_controld any more.
    pub(super) fn closed(&mut self, node: u32, who: Who) -> Result<(), Violation> {
        if who == Who::Cmand {
            self.say_last_words(node);
            // Nobody says any more that it may act.
            self.set_quorate(node, false)?;
        }
        self.stop(node, Stop::All)?;
        let machine = self.machine(node);
        let waits = matches!(machine.mount, Mount::Joining | Mount::Leaving);
        // A program that creates a lockspace waits for the first recovery, too.
        let is_new = machine.mount == Mount::In && machine.generation == 0;
        if who == Who::Controld && (waits || is_new) {
            return self.unmounted(node);
        }
        Ok(())
    }
}

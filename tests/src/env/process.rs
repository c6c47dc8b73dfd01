// SPDX-License-Identifier: GPL-2.0-only
//! Processes that start, hang and send to each other. A process's messages arrive in order and
//! late, and the notice of its end follows them.

use super::{Env, trace};
use crate::event::{Event, PlockStep};
use crate::line::{DaemonKind, Line, Process};
use crate::summary::Count;

impl Env {
    /// Until when a daemon does nothing.
    #[expect(clippy::wildcard_enum_match_arm, reason = "no daemon runs the others")]
    pub(crate) fn hangs_until(&self, event: &Event) -> u64 {
        let (node, who) = match event {
            Event::Line { node, to, .. } => (node, to.0),
            Event::FenceTimer { node, .. }
            | Event::AgentSays { node, .. }
            | Event::Rack { node, .. }
            | Event::FenceStep { node, .. } => (node, DaemonKind::Fenced),
            Event::DaemonTimer { node, .. }
            | Event::Search { node, .. }
            | Event::Report { node, .. }
            | Event::Control { node, .. }
            | Event::Plock {
                node,
                step: PlockStep::Read,
                ..
            } => (node, DaemonKind::Controld),
            Event::GroupdTick { node, .. } => (node, DaemonKind::Groupd),
            _ => return 0,
        };
        let hangs = self.machines.get(node).map(|machine| &machine.hangs);
        let process = self.running(*node, who);
        let until = process.and_then(|process| hangs?.get(&process));
        until.copied().unwrap_or(0)
    }

    /// A daemon is stopped until then.
    pub(crate) fn hang(&mut self, node: u32, who: DaemonKind, until: u64) {
        if let Some(process) = self.running(node, who) {
            trace!(self, "node {node}: {who:?} hangs until {until}");
            self.summary[Count::Hangs] += 1;
            // Messages may be waiting for the end of an earlier stop, so this stop must not end
            // sooner.
            let hangs = self.machines[node].hangs.entry(process).or_default();
            *hangs = until.max(*hangs);
        }
    }

    /// The daemon of a node that is stopped for good.
    pub(crate) fn hanging(&self, node: u32) -> Option<DaemonKind> {
        let machine = self.machines.get(&node)?;
        let mut hangs = machine.hangs.iter();
        let (process, _) = hangs.find(|(process, until)| {
            **until == u64::MAX && self.running(node, process.0) == Some(**process)
        })?;
        Some(process.0)
    }

    /// Says something, behind what was said before on the same connection.
    pub(crate) fn send_line(&mut self, node: u32, from: Process, to: Process, line: Line) {
        let at = self.in_order(node, [Some(from.0), Some(to.0)]);
        let boot = self.machines[node].boot;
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

    /// The arrival time of the next message on a local connection.
    pub(crate) fn in_order(&mut self, node: u32, ends: [Option<DaemonKind>; 2]) -> u64 {
        let at = self.now_ms + self.random.within(0, self.plan.daemon_ms);
        let last = self.machines[node].line_ms.entry(ends).or_default();
        *last = at.max(*last);
        *last
    }

    pub(crate) fn running(&self, node: u32, who: DaemonKind) -> Option<Process> {
        Some((who, *self.machines[node].processes.get(&who)?))
    }

    pub(crate) fn begin_later(&mut self, node: u32, who: DaemonKind, most_ms: u64) {
        let delay = self.random.within(50, most_ms);
        let boot = self.machines[node].boot;
        self.after(delay, Event::Begin { node, boot, who });
    }

    pub(crate) fn fresh_process(&mut self) -> u64 {
        self.next_process += 1;
        self.next_process
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Daemons that are stopped, not dead: their messages wait. To detect hangs, cmand asks its clients
//! whether they work, and its kernel whether lock messages get through. The message that a kernel
//! sends for a dead cmand is here, too.

use cmand_core::seal::Keys;
use cmand_core::{DeadWire, Incarnation, LinkId, NodeId};
use dlm_core::lockcore::connection::Suspicion;

use super::keys::secret;
use super::membership::CLUSTER;
use super::network::endpoint;
use super::plock::Step;
use super::process::{Line, News, Process, Who};
use super::{Event, World, trace};
use crate::Mistake;
use crate::file::ANSWER_MS;
use crate::truth::Violation;

/// Time between two questions to the same client, ms.
pub(super) const ASK_MS: u64 = ANSWER_MS / 10;

/// A lock wire that carries nothing for so long is told, ms.
const DEAD_MS: u64 = ANSWER_MS / 4;

impl World {
    /// Until when a daemon does nothing.
    pub(super) fn hangs_until(&self, event: &Event) -> u64 {
        let (node, who) = match event {
            Event::Line { node, to, .. } => (node, to.0),
            Event::FenceTimer { node, .. }
            | Event::AgentSays { node, .. }
            | Event::FenceStep { node, .. } => (node, Who::Fenced),
            Event::DaemonTimer { node, .. }
            | Event::Search { node, .. }
            | Event::Report { node, .. }
            | Event::Control { node, .. }
            | Event::Plock {
                node,
                step: Step::Read,
                ..
            } => (node, Who::Controld),
            Event::Arrive { .. }
            | Event::Dial { .. }
            | Event::Look { .. }
            | Event::Receive { .. }
            | Event::Timer { .. }
            | Event::Quorate { .. }
            | Event::Shutdown { .. }
            | Event::Datagram { .. }
            | Event::Beat { .. }
            | Event::Synced { .. }
            | Event::Ask { .. }
            | Event::Update { .. }
            | Event::Begin { .. }
            | Event::Closed { .. }
            | Event::Operator { .. }
            | Event::Agent { .. }
            | Event::AgentConnects { .. }
            | Event::Unfence { .. }
            | Event::Holder { .. }
            | Event::WatchdogReset { .. }
            | Event::Client { .. }
            | Event::Mount { .. }
            | Event::Plock { .. }
            | Event::Boot { .. }
            | Event::Correct { .. }
            | Event::Push
            | Event::Rotate
            | Event::Command
            | Event::MendFiles
            | Event::Mend
            | Event::Links
            | Event::Disturb
            | Event::Witness(_)
            | Event::Inspect => return 0,
        };
        let hangs = self.machines.get(node).map(|machine| &machine.hangs);
        let process = self.running(*node, who);
        let until = process.and_then(|process| hangs?.get(&process));
        until.copied().unwrap_or(0)
    }

    /// A daemon is stopped until then.
    pub(super) fn hang(&mut self, node: u32, who: Who, until: u64) {
        if let Some(process) = self.running(node, who) {
            trace!(self, "node {node}: {who:?} hangs until {until}");
            self.summary.hangs += 1;
            // Messages may be waiting for the end of an earlier stop, so this stop must not end
            // sooner.
            let hangs = self.machine(node).hangs.entry(process).or_default();
            *hangs = until.max(*hangs);
        }
    }

    /// A daemon is stopped and nobody wakes it, once, when all nodes are members again: its node
    /// must go, and all come to rest once more. Whether one was.
    pub(super) fn hang_for_good(&mut self) -> bool {
        if self.plan.nodes < 3 || !std::mem::take(&mut self.plan.hangs_for_good) {
            return false;
        }
        let node = self.random.within(1, u64::from(self.plan.nodes)) as u32;
        let file = self.file_of(node);
        // The members put nobody out whose votes they need, now or after a recount.
        let others = file.voters().filter(|other| other.0 != node);
        if !file.is_majority(others) || !file.absent.is_empty() {
            return false;
        }
        let daemons = [Who::Fenced, Who::Controld];
        let who = self.random.pick(&daemons).unwrap_or(Who::Fenced);
        self.hang(node, who, u64::MAX);
        true
    }

    /// The daemon of a node that is stopped for good.
    pub(super) fn hanging(&self, node: u32) -> Option<Who> {
        let machine = self.machines.get(&node)?;
        let mut hangs = machine.hangs.iter();
        let (process, _) = hangs.find(|(process, until)| {
            **until == u64::MAX && self.running(node, process.0) == Some(**process)
        })?;
        Some(process.0)
    }

    /// cmand asks its clients and its kernel.
    pub(super) fn ask(&mut self, node: u32, process: u64) -> Result<(), Violation> {
        if self.running(node, Who::Cmand) != Some((Who::Cmand, process)) {
            return Ok(());
        }
        self.after(ASK_MS, Event::Ask { node, process });
        if self.mistake == Some(Mistake::HangsIgnored) {
            return Ok(());
        }
        for client in self.members_of_groups(node) {
            let name = format!("{:?}", client.0);
            self.member(node, |core, now, _| core.client_asked(now, client.1, &name))?;
            self.say_to(node, (Who::Cmand, process), client, Line::News(News::Ping));
        }
        let now_ms = self.now_ms;
        let links = &self.machine(node).kernel.links;
        let dead = links.iter().filter(|(_, link)| link.up);
        let dead = dead.filter(|(_, link)| link.machine.peer().stalled_ms(now_ms) >= DEAD_MS);
        let dead = dead.map(|(other, link)| DeadWire {
            node: NodeId(*other),
            reason: String::new(),
            can_connect: link.machine.suspicion() != Suspicion::ConnectFailed,
        });
        let dead: Vec<_> = dead.collect();
        self.member(node, |core, now, _| core.report_wires(now, &dead))?;
        Ok(())
    }

    /// A client has answered cmand's question whether it works.
    pub(super) fn ponged(&mut self, node: u32, client: Process) -> Result<(), Violation> {
        self.member(node, |core, now, _| core.client_answered(now, client.1))?;
        Ok(())
    }

    /// Our kernel tells the peers that are up that this incarnation of its cmand has ended.
    pub(super) fn say_last_words(&mut self, node: u32) {
        if self.plan.clear_wire {
            return;
        }
        let kernel = &self.machine(node).kernel;
        let incarnation = Incarnation(kernel.incarnation);
        let up = kernel.links.iter().filter(|(_, link)| link.up);
        let up: Vec<u32> = up.map(|(other, _)| *other).collect();
        let keys = Keys::new(CLUSTER, &secret(self.machine(node).kernel_key).0);
        for other in up {
            let word = keys.last_word(NodeId(node), incarnation, NodeId(other), LinkId(0));
            self.put_datagram(node, endpoint(other, LinkId(0)), &word);
        }
    }
}

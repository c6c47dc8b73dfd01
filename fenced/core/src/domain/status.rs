// SPDX-License-Identifier: GPL-2.0-only
//! Queries of the fence domain.

use super::Domain;
use super::config::Config;
use super::effort::Effort;
use super::operations::Wait;
use super::tie::TieWait;
use crate::BootId;
use crate::Instant;
use crate::NodeId;
use crate::past::Entry;
use crate::power::Activity;
use crate::snapshot::Contents;
use crate::turns::TieStart;
use crate::victim::CutOff;
use crate::victim::How;
use crate::victim::Record;
use crate::victim::Victim;

/// The nodes that must still be fenced, as subscribers are told.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct State {
    /// Number of the last cluster view taken into account; 0 if not known.
    pub view: u64,
    /// Victims by ascending id.
    pub victims: Vec<NodeId>,
}

impl Domain {
    pub(crate) fn config(&self) -> &Config {
        &self.group.config
    }

    /// Whether a node is barred until it is unfenced.
    #[must_use]
    pub fn is_cut_off(&self, node: NodeId) -> bool {
        self.kept_out().any(|kept| kept == (node, None))
    }

    /// The state that may be reported to clients that wait for fencing.
    #[must_use]
    pub fn state(&self) -> State {
        let view = self.group.view().filter(|_| self.group.is_complete());
        view.map_or_else(State::default, |view| State {
            view: view.number,
            victims: self.victims().map(|(node, _)| node).collect(),
        })
    }

    /// The victims.
    pub fn victims(&self) -> impl Iterator<Item = (NodeId, &Victim)> {
        let all = self.group.replica().victims().iter();
        all.map(|(node, victim)| (*node, victim))
    }

    /// One victim.
    #[must_use]
    pub fn victim(&self, node: NodeId) -> Option<&Victim> {
        self.group.replica().victims().get(&node)
    }

    /// How each node was last fenced.
    pub fn history(&self) -> impl Iterator<Item = (NodeId, &Record)> {
        let all = self.group.replica().history().iter();
        all.map(|(node, record)| (*node, record))
    }

    /// How one node was last fenced.
    #[must_use]
    pub fn record(&self, node: NodeId) -> Option<&Record> {
        self.group.replica().history().get(&node)
    }

    /// The recently cleared victims, oldest first.
    pub fn past(&self) -> impl Iterator<Item = &Entry> {
        self.group.replica().past().entries()
    }

    /// The state to save; `None` while it is unknown, so that the saved state stays.
    #[must_use]
    pub fn memory(&self) -> Option<Contents> {
        self.is_known().then(|| self.group.replica().persistent())
    }

    /// This daemon's record of the attempts to fence a victim.
    #[must_use]
    pub fn effort(&self, node: NodeId) -> Option<&Effort> {
        self.operations.effort(node)
    }

    /// The boots that were power-fenced, and must not be reachable.
    pub fn ended(&self) -> impl Iterator<Item = (NodeId, BootId)> {
        self.group.replica().ended()
    }

    /// The fabric-fenced nodes, which are barred in one boot, or in any until they are unfenced.
    pub fn kept_out(&self) -> impl Iterator<Item = (NodeId, Option<BootId>)> {
        self.history()
            .filter_map(|(node, record)| match record.cut_off? {
                CutOff::Fenced if !self.unfenced_here.contains(&node) => Some((node, None)),
                CutOff::Fenced | CutOff::Unfenced => Some((node, Some(record.boot_id?))),
            })
    }

    /// Whether the domain's state is known here.
    #[must_use]
    pub fn is_known(&self) -> bool {
        self.group.is_known()
    }

    /// Whether this node is a quorate member, and known not to be a victim.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        self.group.is_quorate
            && self.group.is_complete()
            && self.own_boot().is_some()
            && self.victim(self.group.config.node).is_none()
    }

    /// Whether the node was power-fenced and has not been a member since. The answer can be out of
    /// date; [`Ensure`](super::ensure::Ensure) gives one that is safe to act on.
    #[must_use]
    pub fn is_fenced(&self, node: NodeId) -> bool {
        let is_gone = self.group.member(node).is_none() && self.victim(node).is_none();
        let record = self.current_record(node);
        self.is_sound() && is_gone && record.is_some_and(|record| record.cut_off.is_none())
    }

    /// The node's record, unless the node has been a member since.
    pub(crate) fn current_record(&self, node: NodeId) -> Option<&Record> {
        self.record(node)
            .filter(|record| self.sightings.is_current(node, record))
    }

    /// This node's boot, if it is a member.
    #[must_use]
    pub fn own_boot(&self) -> Option<BootId> {
        Some(self.group.member(self.group.config.node)?.boot)
    }

    /// The members of the cluster view.
    pub fn cluster_members(&self) -> impl Iterator<Item = NodeId> {
        let members = self.group.view().into_iter().flat_map(|it| &it.members);
        members.map(|member| member.node)
    }

    pub(crate) fn boots(&self) -> impl Iterator<Item = (NodeId, BootId)> {
        let members = self.group.view().into_iter().flat_map(|it| &it.members);
        members.map(|it| (it.node, it.boot))
    }

    pub(crate) fn may_fence(&self) -> bool {
        self.group.may_fence()
    }

    /// The members of the domain.
    #[must_use]
    pub fn members(&self) -> &[NodeId] {
        self.group.daemons()
    }

    /// The highest protocol that all members know.
    #[must_use]
    pub fn protocol(&self) -> u32 {
        self.protocols.common(self.members())
    }

    /// The node that runs the agents: the lowest member that has the state and is not a victim, or
    /// the lowest of all if all are victims.
    #[must_use]
    pub fn master(&self) -> Option<NodeId> {
        self.group.succession().next().filter(|_| self.is_known())
    }

    /// The victims of this daemon's operations.
    pub fn fencing(&self) -> impl Iterator<Item = NodeId> {
        self.operations.active()
    }

    /// The condition that the next victim waits for.
    #[must_use]
    pub fn wait(&self) -> Wait {
        let (group, replica) = (&self.group, self.group.replica());
        let is_idle = self.fencing().next().is_none() && replica.claims().is_empty();
        if replica.victims().is_empty() && group.is_complete() {
            Wait::None
        } else if replica.victims().is_empty() || !group.is_known() {
            Wait::Messages
        } else if !group.is_quorate {
            Wait::Quorum
        } else if is_idle && self.operations.ready(group).next().is_some() {
            Wait::Delay
        } else {
            Wait::Fencing
        }
    }

    /// When this daemon starts to fence a victim, unless another one has.
    #[must_use]
    pub fn due(&self, node: NodeId) -> Option<Instant> {
        Some(
            self.operations
                .ready(&self.group)
                .find(|it| it.0 == node)?
                .1,
        )
    }

    /// The wait that holds up the fencing of a node, and its latest end, which may have passed.
    #[must_use]
    pub fn timed_wait(&self, node: NodeId) -> Option<(Wait, Instant)> {
        if self.is_in_tie(node) {
            return Some((Wait::Delay, self.tie_timeout()?));
        }
        self.operations.timed_wait(&self.group, node)
    }

    /// Whether the boot that is to be fenced has survived this method before.
    #[must_use]
    pub fn is_refuted(&self, node: NodeId, method: u32) -> bool {
        self.refuted.contains(node, self.boot_of(node), method)
    }

    /// The boot in which a node is a member of the cluster.
    pub(crate) fn member_boot(&self, node: NodeId) -> Option<BootId> {
        Some(self.group.member(node)?.boot)
    }

    /// Whether this is the lowest member apart from that node, and so proposes a view without it.
    pub(crate) fn is_first_other_member(&self, node: NodeId) -> bool {
        self.cluster_members().find(|member| *member != node) == Some(self.group.config.node)
    }

    /// Whether agents may be switching the node, so that a question would compete with them.
    pub(crate) fn has_begun_fencing(&self, node: NodeId) -> bool {
        self.victim(node).is_some() || self.race.has_attempted(node)
    }

    /// Whether this node's attempt in a tie is out of turn, because a device has said "off".
    pub(crate) fn is_out_of_turn(&self, node: NodeId) -> bool {
        self.race.is_out_of_turn(node)
    }

    pub(crate) fn is_quorate(&self) -> bool {
        self.group.is_quorate
    }

    pub(crate) fn activity(&self, node: NodeId) -> Activity {
        let replica = self.group.replica();
        // A node that was fenced on request stays in the view until its heartbeats time out.
        let member = self.group.member(node);
        Activity {
            is_being_fenced: self.is_being_fenced(node),
            is_device_needed: self.operations.needs_device_of(&self.group, node),
            is_running: member.is_some_and(|member| !replica.has_ended(node, member.boot)),
            is_acknowledged: member.is_none()
                && self.victim(node).is_none()
                && self
                    .record(node)
                    .is_some_and(|record| record.how == How::Override),
        }
    }

    pub(super) fn is_being_fenced(&self, node: NodeId) -> bool {
        let has_agent = self.operations.is_acting(node) || self.resets.running(node).is_some();
        let is_pending_victim = self.group.is_quorate && self.victim(node).is_some();
        let is_in_race = self
            .tie()
            .is_some_and(|(peer, wait)| peer == node && wait != TieWait::Operator);
        has_agent || is_pending_victim || is_in_race
    }

    /// The boot that an agent must end: that of an expelled node, the peer in a tie, or a victim.
    #[must_use]
    pub fn boot_of(&self, node: NodeId) -> Option<BootId> {
        if let Some((_, boot)) = self.resets.running(node) {
            return Some(boot);
        }
        match self.race.with(node) {
            Some(tie) => tie.boot_id,
            None => self.victim(node)?.boot_id,
        }
    }

    /// Whether this node is the peer in a tie.
    #[must_use]
    pub fn is_in_tie(&self, node: NodeId) -> bool {
        self.race.with(node).is_some()
    }

    /// The peer in a tie, and what the tie waits for.
    #[must_use]
    pub fn tie(&self) -> Option<(NodeId, TieWait)> {
        self.race.wait()
    }

    /// The start of the tie, to be saved for [`Self::resume_tie`].
    #[must_use]
    pub fn tie_start(&self) -> Option<TieStart> {
        self.race.start
    }

    /// When the next attempt in a tie is due.
    #[must_use]
    pub fn tie_timeout(&self) -> Option<Instant> {
        self.race.next_timeout(&self.group, &self.operations)
    }
}

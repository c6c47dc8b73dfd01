// SPDX-License-Identifier: GPL-2.0-only
//! What a step would do to the running cluster's links, quorum and maintenance window.

use anyhow::Result;
use anyhow::ensure;
use cluster_cli::Failure;
use cluster_rt::daemons::Daemon;
use cmand_client::Maintenance;
use cmand_client::NodeId;
use cmand_config::Config;
use cmand_config::Node;

use crate::Session;
use crate::cluster::Cluster;
use crate::facts::Running;
use crate::machine::Machine;
use crate::machine::ids;
use crate::machine::names;

/// A change of configuration, and what the members know of their links.
#[derive(Debug)]
pub struct LinkChange<'a> {
    /// The active configuration.
    pub old: &'a Config,
    /// The candidate.
    pub new: &'a Config,
    /// The state of each node that could be asked.
    pub views: &'a [(NodeId, &'a Running)],
    /// Whether a pair of which neither node was asked must keep all its links.
    pub distrusts_unknown: bool,
}

impl LinkChange<'_> {
    /// Refuses a change that leaves two members without a link that is known to work.
    pub fn check(&self, session: Session<'_>) -> Result<()> {
        let members = Vec::from_iter(self.old.nodes.iter().filter(|node| self.stays(node)));
        for (place, one) in members.iter().enumerate() {
            let mut others = members[place + 1..].iter();
            if let Some(other) = others.find(|other| !self.keeps_contact(one, other)) {
                let danger = Failure::new(format!(
                    "no remaining link between {} and {} is known to work, so one of them could be \
                     reset",
                    one.name, other.name
                ));
                return session.refuse(danger.next("see `cman_tool links`"));
            }
        }
        Ok(())
    }

    /// Whether a node is a member before and after. cmand itself refuses to remove or move one.
    fn stays(&self, node: &Node) -> bool {
        let id = NodeId(node.id);
        let is_present = |(_, view): &(NodeId, &Running)| view.present().contains(&id);
        let successor = self.new.node(node.id);
        successor.is_some_and(|new| new.address == node.address)
            && self.views.iter().any(is_present)
    }

    fn keeps_contact(&self, one: &Node, other: &Node) -> bool {
        let is_kept = |link: u8| self.keeps_address(one, link) && self.keeps_address(other, link);
        if one.addresses().all(|(link, _)| is_kept(link)) {
            return true;
        }
        match self.working(one, other).or(self.working(other, one)) {
            Some(links) => links.iter().copied().any(is_kept),
            None => !self.distrusts_unknown,
        }
    }

    fn keeps_address(&self, node: &Node, link: u8) -> bool {
        let address = |node: &Node| node.addresses().find(|(number, _)| *number == link);
        self.new.node(node.id).and_then(address) == address(node)
    }

    /// The links that work between two nodes, if the first has reported them.
    fn working(&self, from: &Node, to: &Node) -> Option<&[u8]> {
        let (_, view) = self.views.iter().find(|(id, _)| *id == NodeId(from.id))?;
        Some(&view.peer(NodeId(to.id))?.links)
    }
}

/// Refuses a new window that takes cover from a node, unless it is for exactly the same nodes.
pub fn check_new_window(session: Session<'_>, open: &Maintenance, new: &Maintenance) -> Result<()> {
    let keeps_nodes = open.nodes.iter().all(|node| new.nodes.contains(node));
    let adds_nodes = new.nodes.iter().any(|node| !open.nodes.contains(node));
    if keeps_nodes && (!adds_nodes || new.left_s >= open.left_s) {
        return Ok(());
    }
    let danger = Failure::new(format!(
        "{open}, and a paused node is reset if that ends early"
    ));
    session.refuse(danger.next("name these nodes too, for at least that time"))
}

impl Cluster<'_> {
    /// Refuses a join or leave of these nodes if it would get another node reset.
    pub(crate) fn check_change_of_members(&self, changing: &[&Machine]) -> Result<()> {
        if changing.is_empty() {
            return Ok(());
        }
        self.check_state_files(changing)?;
        self.check_window(changing)
    }

    /// A member that cannot store the next view is evicted.
    fn check_state_files(&self, changing: &[&Machine]) -> Result<()> {
        let changing = ids(changing);
        for machine in self.those(|other| other.cmand().is_some() && !changing.contains(&other.id))
        {
            let Some(error) = &machine.facts()?.state_error else {
                continue;
            };
            let name = machine.name();
            let danger = Failure::new(format!(
                "{name} would be reset at the next change of members, because {error}"
            ));
            let next = format!("repair that file system on {name}");
            self.session.refuse(danger.next(next))?;
        }
        Ok(())
    }

    /// Any change of members ends a maintenance window.
    fn check_window(&self, changing: &[&Machine]) -> Result<()> {
        let windows = self.views().flat_map(|(_, view)| &view.window);
        let covered = windows.flat_map(|window| &window.nodes);
        let is_changing = |name: &str| changing.iter().any(|machine| machine.name() == name);
        let Some(name) = covered.clone().find(|name| !is_changing(name)) else {
            if covered.count() > 0 {
                self.session.warn("this ends the maintenance window");
            }
            return Ok(());
        };
        let danger = Failure::new(format!(
            "a maintenance window covers {name}. A change of members ends that window, and a \
             paused node is then reset"
        ));
        self.session
            .refuse(danger.next("run `cman_tool maintenance end` when the work is done"))
    }

    /// Whether members would stay behind, and lose quorum.
    pub(crate) fn needs_votes_of(&self, leaving: &[&Machine]) -> bool {
        let Ok(quorate) = self.quorate() else {
            return false;
        };
        let members = quorate.view.present();
        let leaving = ids(leaving);
        let some_leave = members.iter().any(|id| leaving.contains(id));
        let some_stay = members.iter().any(|id| !leaving.contains(id));
        let rule = self.config.quorum_rule();
        some_leave && some_stay && rule.survival(&members, &leaving, true).is_none()
    }

    /// Whether no quorate member would be left, so that the cluster would have to form again.
    pub(crate) fn ends_without(&self, leaving: &[&Machine]) -> bool {
        let members = self.quorate().map(|quorate| quorate.view.present());
        let leaving = ids(leaving);
        members
            .unwrap_or_default()
            .iter()
            .all(|id| leaving.contains(id))
    }

    /// Asks before a stop that costs the other nodes their quorum.
    pub(crate) fn check_quorum_without(&self, leaving: &[&Machine]) -> Result<()> {
        if !self.needs_votes_of(leaving) {
            return Ok(());
        }
        let loss = format!(
            "the other nodes would lose quorum without {}",
            names(leaving)
        );
        if !self.has_diskless_watchdog() {
            return self.session.question(&loss);
        }
        let danger = Failure::new(format!("{loss}, and be reset by their watchdogs"));
        self.session
            .refuse(danger.next("stop all nodes with `cman_tool stop`"))
    }

    fn has_diskless_watchdog(&self) -> bool {
        let watchdog = self.config.watchdog.as_ref();
        watchdog.is_some_and(|watchdog| watchdog.disks.is_empty())
    }

    /// The nodes that neither run cmand nor are about to.
    fn missing(&self, starting: &[&Machine]) -> Vec<&Machine> {
        let starting = ids(starting);
        self.those(|machine| !self.runs_cmand(machine) && !starting.contains(&machine.id))
    }

    /// The survivor and its peer, if one of two voters starts while the other is missing.
    pub(crate) fn lone_of_two(&self, starting: &[&Machine]) -> Option<(&Machine, &Machine)> {
        let quorum = &self.config.quorum;
        let fences_ties = quorum.two_node || quorum.witness.is_some();
        if !self.config.fence.enabled || !fences_ties || self.quorate().is_ok() {
            return None;
        }
        let voters = Vec::from_iter(self.config.quorum_rule().voters());
        let [one, other] = self.those(|machine| voters.contains(&machine.id))[..] else {
            return None;
        };
        let missing = ids(&self.missing(starting));
        match [one, other].map(|machine| missing.contains(&machine.id)) {
            [false, true] => Some((one, other)),
            [true, false] => Some((other, one)),
            [false, false] | [true, true] => None,
        }
    }

    /// Refuses to start a new fence domain while nodes are missing, because it resets them.
    /// `stopping` is about to leave the old domain.
    pub(crate) fn check_startup_fencing(
        &self,
        starting: &[&Machine],
        stopping: Option<NodeId>,
    ) -> Result<()> {
        let keeps_domain = |machine: &Machine| {
            let is_member = |view: &Running| view.members.contains(&machine.id);
            Some(machine.id) != stopping
                && machine.cmand().is_some_and(is_member)
                && machine.is(|facts| facts.runs(Daemon::Fenced))
        };
        let fence = &self.config.fence;
        let fences_at_startup = fence.enabled && !fence.clean_start;
        let missing = self.missing(starting);
        if !fences_at_startup || missing.is_empty() || self.machines.iter().any(keeps_domain) {
            return Ok(());
        }
        // A machine that answers, but with another key or cluster, is no sign of a partition.
        let mut answering = missing.iter().filter(|machine| machine.reported.is_some());
        if let Some(rejection) = answering.find_map(|machine| machine.facts().err()) {
            return self.session.refuse(rejection);
        }
        let names = names(&missing);
        let danger = match missing.iter().find_map(|machine| machine.facts().err()) {
            None => Failure::new(format!("fenced would reset {names}"))
                .next("start all nodes together with `cman_tool start`"),
            Some(_) => Failure::new(format!(
                "fenced would reset {names}, which may be running the cluster behind a network \
                 partition"
            ))
            .next(format!(
                "bring {names} back, and run `cman_tool start`; or make sure that no cluster runs \
                 there"
            )),
        };
        self.session.refuse(danger)
    }

    /// Fails if a node has the last copy of the queues and checkpoints, which are only in memory.
    pub(crate) fn check_group_data(&self, machine: &Machine) -> Result<()> {
        let has_data = machine.facts()?.stores.is_some_and(|count| count > 0);
        let has_copy =
            |other: &Machine| other.id != machine.id && other.is(|facts| facts.stores.is_some());
        ensure!(
            !has_data || self.machines.iter().any(has_copy),
            Failure::new(format!(
                "{} has the only copy of the queues and checkpoints",
                machine.name()
            ))
            .next("run `systemctl start groupd` on another node, or discard them by stopping it")
        );
        Ok(())
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! What a step would do to the running cluster's links, quorum and maintenance window.

use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use cluster_rt::daemons::Daemon;
use cmand_client::Maintenance;
use cmand_client::NodeId;
use cmand_config::Config;
use cmand_config::Node;

use crate::Session;
use crate::cluster::Cluster;
use crate::cluster::Machine;
use crate::cluster::names;
use crate::facts::Running;

/// Refuses a configuration that leaves two members without a link that is known to work.
///
/// `views` has the nodes that could be asked. If `needs_all`, a pair of which neither has reported
/// must keep all its links.
pub fn check_links(
    session: Session<'_>,
    [old, new]: [&Config; 2],
    views: &[(u32, &Running)],
    needs_all: bool,
) -> Result<()> {
    // cmand itself refuses to remove or move a member.
    let staying = old.nodes.iter().filter(|node| {
        new.node(node.id)
            .is_some_and(|it| it.address == node.address)
    });
    let present = Vec::from_iter(staying.filter(|node| {
        views
            .iter()
            .any(|(_, it)| it.present().contains(&NodeId(node.id)))
    }));
    let working = |from: &Node, to: &Node| {
        Some(
            &views
                .iter()
                .find(|it| it.0 == from.id)?
                .1
                .peers
                .as_ref()?
                .get(&to.id)?
                .links,
        )
    };
    let address = |node: &Node, link: u8| node.addresses().find(|it| it.0 == link);
    for (place, one) in present.iter().enumerate() {
        for other in &present[place + 1..] {
            let is_kept = |link: u8| {
                [one, other].iter().all(|it| {
                    new.node(it.id).and_then(|new| address(new, link)) == address(it, link)
                })
            };
            let is_safe = one.addresses().all(|it| is_kept(it.0))
                || working(one, other)
                    .or(working(other, one))
                    .map_or(!needs_all, |all| all.iter().any(|it| is_kept(*it)));
            if !is_safe {
                let (one, other) = (&one.name, &other.name);
                return session.refuse(&format!(
                    "no remaining link between {one} and {other} is known to work, so one of them \
                     could be reset; see `cman_tool links`"
                ));
            }
        }
    }
    Ok(())
}

/// Refuses a new window that takes cover from a node, unless it is for exactly the same nodes.
pub fn check_new_window(session: Session<'_>, open: &Maintenance, new: &Maintenance) -> Result<()> {
    let keeps_nodes = open.nodes.iter().all(|it| new.nodes.contains(it));
    let has_others = new.nodes.iter().any(|it| !open.nodes.contains(it));
    if keeps_nodes && (!has_others || new.left_s >= open.left_s) {
        return Ok(());
    }
    session.refuse(&format!(
        "{open}, and a paused node is reset if that ends early; name these nodes too, for at least \
         that time"
    ))
}

impl Cluster<'_> {
    /// Refuses a change of members while a window covers other nodes, because it ends the window.
    pub(crate) fn check_window(&self, changing: &[&Machine]) -> Result<()> {
        // Version 0 reports only a covered node that is silent.
        let mut covered = self
            .views()
            .flat_map(|(_, it)| it.window.iter().flat_map(|it| &it.nodes).chain(&it.awaited));
        match covered.find(|name| changing.iter().all(|it| it.name() != *name)) {
            Some(name) if !changing.is_empty() => self.session.refuse(&format!(
                "a maintenance window covers {name}. A change of members ends that window, and a \
                 paused node is then reset; run `cman_tool maintenance end` when the work is done"
            )),
            Some(_) | None => Ok(()),
        }
    }

    /// Whether members would stay behind, and lose quorum.
    pub(crate) fn needs_votes_of(&self, leaving: &[&Machine]) -> bool {
        let Ok((_, view)) = self.quorate() else {
            return false;
        };
        let (members, leaving) = (
            view.present(),
            Vec::from_iter(leaving.iter().map(|it| NodeId(it.id))),
        );
        let count = members.iter().filter(|it| leaving.contains(it)).count();
        (1..members.len()).contains(&count)
            && self
                .config
                .quorum_rule()
                .survival(&members, &leaving, true)
                .is_none()
    }

    /// Checks that these nodes can stop, and questions the loss of quorum.
    pub(crate) fn check_stop(&self, leaving: &[&Machine]) -> Result<()> {
        leaving.iter().try_for_each(|it| check_idle(it))?;
        self.check_window(&Vec::from_iter(
            leaving.iter().copied().filter(|it| it.cmand().is_some()),
        ))?;
        if !self.needs_votes_of(leaving) {
            return Ok(());
        }
        let loss = format!(
            "the other nodes would lose quorum without {}",
            names(leaving)
        );
        match &self.config.watchdog {
            Some(it) if it.disks.is_empty() => self
                .session
                .refuse(&format!("{loss}, and be reset by their watchdogs")),
            Some(_) | None => self.session.question(&loss),
        }
    }

    /// Refuses to start a new fence domain while nodes are missing, because it resets them.
    /// `stopping` is about to leave the old domain.
    pub(crate) fn check_startup_fencing(
        &self,
        starting: &[&Machine],
        stopping: Option<u32>,
    ) -> Result<()> {
        let has_domain = |machine: &Machine| {
            machine
                .cmand()
                .is_some_and(|it| it.members.contains(&machine.id))
                && machine.facts().is_ok_and(|it| it.runs(Daemon::Fenced))
                && Some(machine.id) != stopping
        };
        let fence = &self.config.fence;
        let is_missing = |machine: &&Machine| {
            !self.hears(machine) && starting.iter().all(|it| it.id != machine.id)
        };
        let missing = Vec::from_iter(self.machines.iter().filter(is_missing));
        if !fence.enabled
            || fence.clean_start
            || missing.is_empty()
            || self.machines.iter().any(has_domain)
        {
            return Ok(());
        }
        self.session.refuse(&format!(
            "fenced would reset {}; start all nodes together{}",
            names(&missing),
            self.first_doubt()
        ))
    }

    /// Fails if a node has the last copy of the queues and checkpoints, which are only in memory.
    pub(crate) fn check_group_data(&self, machine: &Machine) -> Result<()> {
        let has_copy =
            |it: &Machine| it.id != machine.id && it.facts().is_ok_and(|it| it.stores.is_some());
        ensure!(
            machine.facts()?.stores.unwrap_or(0) == 0 || self.machines.iter().any(has_copy),
            "{} has the only copy of the queues and checkpoints; start groupd on another node, or \
             discard them with `systemctl stop groupd`",
            machine.name()
        );
        Ok(())
    }
}

/// Fails if a node could not leave cleanly.
pub(crate) fn check_idle(machine: &Machine) -> Result<()> {
    let (name, lockspaces) = (machine.name(), machine.facts()?.lockspaces.join(", "));
    ensure!(
        lockspaces.is_empty(),
        "{name} is in use: it has the lockspaces {}; unmount its cluster file systems, and stop \
         the other users of the DLM there",
        cluster_cli::one_line(&lockspaces)
    );
    ensure!(
        machine.cmand().is_none() || machine.facts()?.runs(Daemon::Cmand),
        "{name} runs cmand outside its systemd unit; stop the daemons there yourself"
    );
    if let Some(silent) = machine.cmand().and_then(|it| it.awaited.as_ref()) {
        bail!("{name} cannot leave while the maintenance window waits for {silent}");
    }
    Ok(())
}

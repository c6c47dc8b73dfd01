// SPDX-License-Identifier: GPL-2.0-only
//! One node of a configuration, and what the machine of that name has reported.

use anyhow::Result;
use cluster_cli::Failure;
use cluster_cli::one_line;
use cluster_observe::health::Finding;
use cmand_client::NodeId;

use crate::Host;
use crate::Session;
use crate::facts::Facts;
use crate::facts::Running;
use crate::request::Request;

#[derive(Debug, Clone)]
pub(crate) struct Machine {
    pub(crate) id: NodeId,
    pub(crate) host: Host,
    /// What the machine has reported, even if it is not this node. `None` without a login.
    pub(crate) reported: Option<Facts>,
    /// Why commands must leave it alone: it was not reached, or it is not this node.
    pub(crate) rejection: Option<Finding>,
}

/// A finding as the error of a command.
pub(crate) fn failure(finding: &Finding) -> Failure {
    Failure::new(&finding.message).next(&finding.remedy)
}

/// The names of machines, for a message.
pub(crate) fn names(machines: &[&Machine]) -> String {
    Vec::from_iter(machines.iter().map(|machine| machine.name())).join(", ")
}

pub(crate) fn ids(machines: &[&Machine]) -> Vec<NodeId> {
    machines.iter().map(|machine| machine.id).collect()
}

pub(crate) fn hosts(machines: &[&Machine]) -> Vec<Host> {
    let hosts = machines.iter().map(|machine| machine.host.clone());
    hosts.collect()
}

impl Machine {
    pub(crate) fn name(&self) -> &str {
        &self.host.name
    }

    /// Fails if the machine was not reached, or is not this node.
    pub(crate) fn facts(&self) -> Result<&Facts, Failure> {
        if let Some(rejection) = &self.rejection {
            return Err(failure(rejection));
        }
        let facts = self.reported.as_ref();
        Ok(facts.expect("a machine without facts is rejected"))
    }

    /// Whether the machine is this node, and its facts meet a condition.
    pub(crate) fn is(&self, condition: impl FnOnce(&Facts) -> bool) -> bool {
        self.facts().is_ok_and(condition)
    }

    pub(crate) fn cmand(&self) -> Option<&Running> {
        self.facts().ok()?.cmand.as_ref()
    }

    /// Fails if the node could not leave cleanly.
    pub(crate) fn require_idle(&self, session: Session<'_>) -> Result<()> {
        let (name, lockspaces) = (self.name(), self.facts()?.lockspaces.join(", "));
        if !lockspaces.is_empty() {
            let asked: Result<Failure> = session.call(&self.host, &Request::Obstacles);
            let mut failure = asked.unwrap_or_else(|_| {
                Failure::new(format!("the lockspaces {lockspaces}"))
                    .next("unmount the cluster file systems, and stop the other users of the DLM")
            });
            failure.cause = one_line(&format!("{name} is in use: it has {}", failure.cause));
            let next = failure.next.take().filter(|next| !next.is_empty());
            failure.next = next.map(|next| one_line(&format!("on {name}, {next}")));
            return Err(failure.into());
        }
        if let Some(awaited) = self.cmand().and_then(|cmand| cmand.awaited.as_ref()) {
            let cause =
                format!("{name} cannot leave while the maintenance window waits for {awaited}");
            let next = format!("bring {awaited} back, and run `cman_tool maintenance end`");
            return Err(Failure::new(cause).next(next).into());
        }
        Ok(())
    }
}

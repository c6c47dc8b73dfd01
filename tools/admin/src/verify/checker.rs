// SPDX-License-Identifier: GPL-2.0-only
//! Runs the checks on the nodes, and compares the nodes with each other.

use std::collections::BTreeMap;

use anyhow::Result;
use anyhow::bail;
use cluster_cli::Failure;
use cluster_observe::health::Check;
use cluster_observe::health::Finding;
use cluster_observe::health::Subject;
use cluster_rt::daemons::Daemon;
use cmand_client::NodeId;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::files;
use super::text::groups;
use crate::cluster::Cluster;
use crate::facts::Facts;
use crate::machine::Machine;
use crate::machine::ids;
use crate::pushes::Step;
use crate::report::NetworkFaults;
use crate::report::NodeProblem;
use crate::report::Report;
use crate::request::Request;
use crate::session::decode;

/// The findings so far.
pub(crate) struct Checker<'a> {
    cluster: &'a Cluster<'a>,
    pub(super) reports: BTreeMap<NodeId, Report>,
    pub(super) broken_links: Vec<u8>,
    pub(crate) problems: Vec<NodeProblem>,
}

/// Whether a node has a DLM port that no lockspace uses, so that a test cannot disturb any.
fn has_idle_dlm(facts: &Facts) -> bool {
    facts.has(Daemon::DlmControld) && facts.lockspaces.is_empty()
}

impl<'a> Checker<'a> {
    pub(crate) fn new(cluster: &'a Cluster<'a>) -> Self {
        Self {
            cluster,
            reports: BTreeMap::new(),
            broken_links: Vec::new(),
            problems: Vec::new(),
        }
    }

    pub(crate) fn has_errors(&self) -> bool {
        self.problems.iter().any(|problem| problem.is_error)
    }

    /// Shows the problems. The general remedy of a check assumes a running cluster with this
    /// configuration, so it is left out.
    pub(crate) fn tell_all(&self) {
        let operator = self.cluster.session.operator;
        for group in groups(&self.problems) {
            operator.tell(&format!("{}: {}", group.label(), group.text()));
            if group.finding.remedy != group.finding.check.remedy {
                operator.tell(&group.advice());
            }
        }
    }

    /// If there are errors, shows them, and fails with this consequence.
    pub(crate) fn require(mut self, consequence: Failure) -> Result<()> {
        self.problems.retain(|problem| problem.is_error);
        if self.problems.is_empty() {
            return Ok(());
        }
        self.tell_all();
        bail!(consequence.next("correct the errors above, and repeat the command"))
    }

    fn tell(&self, line: &str) {
        self.cluster.session.operator.tell(line);
    }

    fn those(&self, condition: impl Fn(&Facts) -> bool) -> Vec<&'a Machine> {
        self.cluster.those(|machine| machine.is(&condition))
    }

    fn add(&mut self, machine: &Machine, is_error: bool, finding: Finding) {
        self.problems.push(NodeProblem {
            node: machine.name().to_owned(),
            is_error,
            finding,
        });
    }

    pub(super) fn fail(&mut self, machine: &Machine, finding: Finding) {
        self.add(machine, true, finding);
    }

    fn warn(&mut self, machine: &Machine, finding: Finding) {
        self.add(machine, false, finding);
    }

    /// Decodes the reply to a check. A check that did not run is an error.
    fn accept<R: DeserializeOwned>(
        &mut self,
        machine: &Machine,
        reply: Result<Value>,
    ) -> Option<R> {
        let failure = match decode(reply) {
            Ok(result) => return Some(result),
            Err(error) => Failure::of(&error),
        };
        let mut finding = Check::UNCHECKED.fails(failure.cause);
        if let Some(next) = failure.next {
            finding = finding.with_remedy(next);
        }
        self.fail(machine, finding);
        None
    }

    fn call<R: DeserializeOwned>(&mut self, machine: &Machine, request: &Request) -> Option<R> {
        let reply = self.cluster.session.machines.call(&machine.host, request);
        self.accept(machine, reply)
    }

    /// Runs a check that returns only problems.
    pub(crate) fn ask(&mut self, machine: &Machine, request: &Request) {
        let found: Option<Vec<NodeProblem>> = self.call(machine, request);
        self.problems.extend(found.unwrap_or_default());
    }

    /// Tests the ports. A running cmand has its port, and reports on its links itself.
    pub(crate) fn check_links(&mut self) {
        self.tell("check the network");
        let all = self.those(|_| true);
        if self.cluster.is_stopped() {
            let request = Request::Probe {
                text: self.cluster.text.clone(),
                peers: ids(&all),
            };
            self.test_network(&all, &request);
        } else {
            self.test_dlm_ports(&all, &self.those(has_idle_dlm), false);
        }
    }

    fn test_dlm_ports(&mut self, from: &[&Machine], to: &[&Machine], listen: bool) {
        let request = Request::TestDlmPort {
            text: self.cluster.text.clone(),
            peers: ids(to),
            listen,
        };
        self.test_network(from, &request);
    }

    fn test_network(&mut self, from: &[&Machine], request: &Request) {
        let hosts = Vec::from_iter(from.iter().map(|machine| &machine.host));
        let replies = self.cluster.session.machines.call_each(&hosts, request);
        for (machine, reply) in from.iter().zip(replies) {
            let faults: NetworkFaults = self.accept(machine, reply).unwrap_or_default();
            self.broken_links.extend(faults.links);
            self.problems.extend(faults.problems);
        }
    }

    /// Checks one node at a time, because some fence devices allow only one login.
    pub(crate) fn check_nodes(&mut self, tests_hooks: bool) {
        for machine in &self.cluster.machines {
            let found = self.check_node(machine, tests_hooks);
            self.problems.extend(found);
            self.check_files(machine);
        }
    }

    /// The longest time that a node has needed to query the devices of one method.
    pub(crate) fn slowest_query_ms(&self) -> u64 {
        let methods = self
            .reports
            .values()
            .flat_map(|report| report.methods.values().flatten());
        methods.map(|method| method.took_ms).max().unwrap_or(0)
    }

    /// Has each node test the fence devices of a configuration that need not be the cluster's.
    pub(crate) fn check_devices(&mut self, file: &Step) {
        let request = Request::Check {
            text: file.text.clone(),
            running: ids(&self.those(|_| true)),
            tests_hooks: false,
        };
        for machine in self.those(|_| true) {
            let node = file.config.node(machine.id.0);
            if node.is_none_or(|node| node.name != machine.name()) {
                continue;
            }
            self.tell(&format!("check the fence devices from {}", machine.name()));
            let report: Option<Report> = self.call(machine, &request);
            let mut found = report.unwrap_or_default().problems;
            found.retain(|problem| problem.finding.check == Check::FENCE_DEVICE_FAILING);
            self.problems.extend(found);
        }
    }

    /// Checks that a machine could join, fence the others, and be fenced by them.
    pub(crate) fn check_newcomer(&mut self, new: &Machine) -> Result<()> {
        let cluster = self.cluster;
        self.check_dlm_ports_of(new)?;
        let found = self.check_node(new, false);
        self.problems.extend(found);
        let subject = Some(Subject::Node(new.name().to_owned()));
        for member in cluster.those(|other| other.id != new.id && cluster.runs_cmand(other)) {
            let mut found = self.check_node(member, false);
            found.retain(|problem| {
                problem.finding.check == Check::FENCE_DEVICE_FAILING
                    && problem.finding.subject == subject
            });
            self.problems.extend(found);
        }
        Ok(())
    }

    fn check_dlm_ports_of(&mut self, new: &Machine) -> Result<()> {
        let facts = new.facts()?;
        if !facts.has(Daemon::DlmControld) {
            return Ok(());
        }
        self.tell("check the network");
        let text = self.cluster.text.clone();
        let machines = self.cluster.session.machines;
        let _listener = machines.hold(&new.host, &Request::Listen { text })?;
        let all = self.those(|facts| facts.has(Daemon::DlmControld));
        self.test_dlm_ports(&all, &[new], true);
        self.test_dlm_ports(&[new], &self.those(has_idle_dlm), false);
        Ok(())
    }

    /// Returns what the node has found itself.
    fn check_node(&mut self, machine: &Machine, tests_hooks: bool) -> Vec<NodeProblem> {
        if let Some(rejection) = &machine.rejection {
            self.fail(machine, rejection.clone());
            return Vec::new();
        }
        self.tell(&format!("check {}", machine.name()));
        let request = Request::Check {
            text: self.cluster.text.clone(),
            running: ids(&self.those(|_| true)),
            tests_hooks,
        };
        let Some(mut report) = self.call::<Report>(machine, &request) else {
            return Vec::new();
        };
        let found = std::mem::take(&mut report.problems);
        self.broken_links.append(&mut report.broken_links);
        self.check_initiators(machine, &report);
        self.reports.insert(machine.id, report);
        found
    }

    /// A target takes two nodes with one initiator name for the same node.
    fn check_initiators(&mut self, machine: &Machine, report: &Report) {
        for other in &self.cluster.machines {
            let Some(theirs) = self.reports.get(&other.id) else {
                continue;
            };
            let Some(shared) = theirs.initiators.intersection(&report.initiators).next() else {
                continue;
            };
            let name = other.name();
            let finding = Check::STORAGE_UNPROTECTED
                .fails(format!(
                    "cannot fence {name} while both use the initiator name {shared}"
                ))
                .about_node(name)
                .with_remedy("give each node its own initiator name");
            self.fail(machine, finding);
        }
    }

    /// Checks that the node would come back by itself after a reset.
    fn check_files(&mut self, machine: &Machine) {
        let Ok(facts) = machine.facts() else { return };
        let name = machine.name();
        let mut errors = files::configuration_errors(self.cluster, machine, facts);
        errors.extend(files::installation_errors(self.cluster, machine, facts));
        for error in errors {
            self.fail(machine, error);
        }
        let has_own_units = facts.runs(Daemon::Cmand) && !facts.runs_corosync();
        for daemon in Daemon::ALL {
            if has_own_units && facts.has(daemon) && facts.runs(daemon) && !facts.is_enabled(daemon)
            {
                let unit = daemon.name();
                let finding = Check::NODE_SETUP.fails(format!("{unit} does not start at boot"));
                let remedy = format!("run `systemctl enable {unit}` there");
                self.warn(machine, finding.with_remedy(remedy));
            }
        }
        let report = self.reports.get(&machine.id);
        if report.is_some_and(|report| report.has_hooks) && !facts.runs_hooks() {
            let finding = Check::NODE_SETUP.fails("it has hooks, but cman-hooks is not running");
            let remedy = format!("run `systemctl enable --now cman-hooks` on {name}");
            self.warn(machine, finding.with_remedy(remedy));
        }
    }
}

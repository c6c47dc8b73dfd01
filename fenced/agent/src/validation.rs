// SPDX-License-Identifier: GPL-2.0-only
//! The validation of a configuration's fencing. It judges the calls that agents would be sent,
//! against their metadata, against each other, and against the quorum mode.
//!
//! The tools, fenced and (through fenced) cmand all use it, by way of `Plan::ask_agents`. Whether
//! an error stops anything is the caller's decision: a candidate configuration is refused, and the
//! active one keeps running.

use std::collections::BTreeMap;
use std::net::IpAddr;

use cluster_rt::config::Action;
use cluster_rt::config::FENCE_TIMEOUT_S;
use cluster_rt::config::FenceDevice;
use cluster_rt::config::Node;
use cluster_rt::config::Quorum;
use cmand_view::NodeId;
use fence_device::Complaint;
use fence_device::Severity;

use crate::AgentCall;
use crate::End;
use crate::Kind;
use crate::Metadata;
use crate::Method;
use crate::stock;
use crate::target::Target;

/// One validation of a plan whose agents have been asked for their metadata.
pub(crate) struct Validation<'a> {
    pub(crate) methods: &'a BTreeMap<NodeId, Vec<Method>>,
    pub(crate) devices: Vec<&'a FenceDevice>,
    /// The agents' metadata, by name.
    pub(crate) known: &'a BTreeMap<String, Metadata>,
    pub(crate) nodes: &'a [Node],
    pub(crate) quorum: &'a Quorum,
    pub(crate) has_watchdog: bool,
    /// Whether the cluster runs fenced.
    pub(crate) is_enabled: bool,
}

impl Validation<'_> {
    pub(crate) fn complaints(&self) -> Vec<Complaint> {
        let mut found = self.shared_calls();
        found.extend(self.circular_devices());
        for device in self.devices.iter().filter(|device| device.ask_early) {
            if stock::may_resume(&device.agent) {
                let message = format!(
                    "device {}: ask_early has no effect, because {} calls a suspended guest off; \
                     remove it",
                    device.name, device.agent
                );
                found.push(Complaint::warning(device.line, message));
            }
        }
        for node in self.nodes {
            found.extend(self.coverage(node));
            let error = crate::reservation::key_error(self.methods, NodeId(node.id));
            let line = node.fence.first().map_or(0, |it| it.line);
            found.extend(error.map(|it| Complaint::error(line, it)));
            for (line, method) in self.methods(node) {
                let errors = method.complaints(self.known).into_iter();
                found.extend(errors.map(|message| Complaint::error(line, message)));
                let mut of_method = method.warning(self.known);
                for (call, _) in &method.calls {
                    let of_call = [
                        self.dump_senders(node, call),
                        self.proxmox_host(node, call),
                        self.timeout(call),
                        of_method
                            .take()
                            .map(|text| Complaint::warning(0, text.to_owned())),
                    ];
                    found.extend(of_call.into_iter().flatten().map(|complaint| {
                        let (name, device) = (&method.name, &call.device);
                        let message =
                            format!("method {name}: device {device}: {}", complaint.message);
                        Complaint {
                            line,
                            message,
                            ..complaint
                        }
                    }));
                }
            }
        }
        found
    }

    /// A node's methods, each with its line.
    fn methods<'a>(&'a self, node: &'a Node) -> impl Iterator<Item = (usize, &'a Method)> {
        let methods = self.methods.get(&NodeId(node.id));
        let lines = node.fence.iter().map(|method| method.line);
        lines.zip(methods.into_iter().flatten())
    }

    /// The calls by which a method fences, as opposed to switching something on.
    fn fencing<'a>(&self, method: &'a Method) -> impl Iterator<Item = (&'a AgentCall, Kind)> {
        let calls = method.calls.iter();
        let calls = calls.filter(|(_, action)| *action != Some(Action::On));
        calls.map(|(call, _)| (call, Kind::of_call(call, self.known.get(&call.agent))))
    }

    fn circular_devices(&self) -> impl Iterator<Item = Complaint> {
        let devices = self.devices.iter();
        let circular = devices.filter(|it| stock::program(&it.agent) == stock::CONCLAVE);
        circular.map(|device| {
            let message = format!(
                "device {}: fence_conclave only asks fenced, which would wait for itself; use it \
                 in Pacemaker, and the agent of the real device here",
                device.name
            );
            Complaint::error(device.line, message)
        })
    }

    fn shared_calls(&self) -> Vec<Complaint> {
        let mut owners: BTreeMap<Target, &Node> = BTreeMap::new();
        let mut found = Vec::new();
        for node in self.nodes {
            for (line, method) in self.methods(node) {
                let calls = self.fencing(method);
                for (call, _) in calls.filter(|(_, kind)| *kind != Kind::Auxiliary) {
                    let target = Target::of(call, self.known.get(&call.agent));
                    let owner = *owners.entry(target).or_insert(node);
                    let is_cabled =
                        self.nodes.len() == 2 && stock::program(&call.agent) == stock::SERIAL;
                    if owner.id == node.id || is_cabled {
                        continue;
                    }
                    let message = format!(
                        "method {}: device {}: the agent would act on the same machine for {} and \
                         {}; give each node its own plug or ip",
                        method.name, call.device, owner.name, node.name
                    );
                    let severity = Severity::SharedCall;
                    found.push(Complaint {
                        line,
                        message,
                        severity,
                    });
                }
            }
        }
        found
    }

    /// Whether a node's methods cover all the situations in which it has to be fenced.
    fn coverage(&self, node: &Node) -> Option<Complaint> {
        if !self.is_enabled {
            let (name, first) = (&node.name, node.fence.first()?);
            let message = format!("the methods of {name} are unused: [fence] has enabled = false");
            return Some(Complaint::warning(first.line, message));
        }
        let calls = self
            .methods(node)
            .flat_map(|(_, method)| self.fencing(method));
        let kinds: Vec<Kind> = calls.map(|(_, kind)| kind).collect();
        let ends = Vec::from_iter(
            self.methods(node)
                .filter_map(|(_, it)| it.coverage(self.known)),
        );
        if ends.contains(&End::Boot) || self.has_watchdog || self.nodes.len() == 1 {
            return None;
        }
        let (name, line) = (&node.name, node.fence.first().map_or(0, |first| first.line));
        if self.quorum.fences_ties && self.votes(node) {
            let message = format!(
                "{name} has no method that cuts its power, and only such a method decides a tie \
                 between two nodes; add one, or remove two_node and last_man_standing"
            );
            // A larger cluster still gains from last_man_standing, down to its last two nodes.
            let voters = self.nodes.iter().filter(|node| self.votes(node));
            return Some(match voters.count() {
                2 => Complaint::error(line, message),
                _ => Complaint::warning(line, message),
            });
        }
        if !ends.is_empty() {
            return None;
        }
        let has = if kinds.contains(&Kind::Crash) {
            "can be fenced only after a kernel crash"
        } else {
            "has no fence method that acts on it"
        };
        let message = format!("{name} {has}, so recovery may have to wait for `fence_tool ack`");
        Some(Complaint::warning(line, message))
    }

    /// Whether a node votes when it is present.
    fn votes(&self, node: &Node) -> bool {
        node.votes > 0 || self.quorum.absent.contains_key(&node.id)
    }

    /// Checks the senders whose message `fence_kdump` takes as proof that `node` has crashed.
    fn dump_senders(&self, node: &Node, call: &AgentCall) -> Option<Complaint> {
        if stock::program(&call.agent) != stock::KDUMP {
            return None;
        }
        let senders = call.options.open("nodename")?;
        let names = |node: &Node| {
            senders.split(',').any(|sender| {
                let address = sender.parse::<IpAddr>().ok();
                let mut addresses = node.addresses();
                sender == node.name || addresses.any(|(_, own)| Some(own) == address)
            })
        };
        let (name, remedy) = (
            &node.name,
            "remove nodename, and fenced supplies the addresses",
        );
        let mut others = self.nodes.iter().filter(|other| other.id != node.id);
        if let Some(other) = others.find(|other| names(other)) {
            let other = &other.name;
            let message = format!("a crash of {other} would count as fencing {name}; {remedy}");
            return Some(Complaint::error(0, message));
        }
        let addresses = senders.split(',').filter_map(|sender| sender.parse().ok());
        let addresses: Vec<IpAddr> = addresses.collect();
        if addresses.iter().any(IpAddr::is_ipv4) && addresses.iter().any(IpAddr::is_ipv6) {
            let message = format!("the agent fails if nodename mixes IPv4 and IPv6; {remedy}");
            return Some(Complaint::error(0, message));
        }
        let links = node.addresses().map(|(_, address)| address);
        let mut links = links.filter(|address| address.is_ipv4() == node.address.is_ipv4());
        let missing = links.find(|address| !addresses.contains(address))?;
        let message = format!(
            "nodename lacks the address {missing} of {name}, so the dump is cut off if its message \
             comes from there, or if a name does not resolve; {remedy}"
        );
        Some(Complaint::warning(0, message))
    }

    /// Checks that `fence_pve` does not look for a guest on a host with the guest's own name.
    fn proxmox_host(&self, node: &Node, call: &AgentCall) -> Option<Complaint> {
        let (agent, options) = (self.known.get(&call.agent)?, &call.options);
        let has = |name| agent.name_in(options, name).is_some();
        let lacks_host = stock::program(&call.agent) == stock::PVE
            && agent.accepts("pve_node_auto")
            && !(options.is_partial() || has("pve_node") || has("pve_node_auto"))
            && options.open("nodename") == Some(&node.name);
        lacks_host.then(|| {
            let message = "the agent would take the node's name for its Proxmox host; set \
                           pve_node, or pve_node_auto = true";
            Complaint::error(0, message.to_owned())
        })
    }

    /// Checks that the agent has time to act before it is killed.
    fn timeout(&self, call: &AgentCall) -> Option<Complaint> {
        let timeout_s = call.timeout.as_secs();
        let seconds = |text: &str| text.parse::<u64>().ok();
        let delay_s = call.options.open("delay").and_then(seconds);
        if let Some(delay_s) = delay_s.filter(|delay_s| *delay_s >= timeout_s) {
            let message = format!(
                "the agent would be killed after {timeout_s} s, during its delay of {delay_s} s; \
                 raise timeout_s of the device"
            );
            return Some(Complaint::error(0, message));
        }
        // Agents for slow devices, such as clouds, have a long default.
        let own = self.known.get(&call.agent)?.parameter("power_timeout")?;
        let own_s = seconds(own.default.as_deref()?)?;
        (own_s > timeout_s.max(FENCE_TIMEOUT_S.into())).then(|| {
            let message = format!(
                "the agent expects to need up to {own_s} s, and is killed after {timeout_s} s; \
                 raise timeout_s of the device"
            );
            Complaint::warning(0, message)
        })
    }
}

#[cfg(test)]
pub(crate) mod tests;

// SPDX-License-Identifier: GPL-2.0-only
//! The options that an agent is sent: those of its device, those of the device's use, and the
//! defaults that fenced adds.

use std::net::IpAddr;

use cluster_rt::config;
use cluster_rt::config::FenceDevice;
use cluster_rt::config::Node;
use cluster_rt::config::Options;
use cmand_view::NodeId;
use storage_core::Key;

use crate::Metadata;
use crate::stock;

/// The option of the stock agents that turns [`OWN_TIMEOUTS`] off.
const DISABLE_TIMEOUT: &str = "disable_timeout";

/// Time limits of the stock agents. By default they are far shorter than a device's `timeout_s`.
const OWN_TIMEOUTS: [&str; 3] = ["login_timeout", "power_timeout", "shell_timeout"];

/// Builds the options for one device.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Input<'a> {
    pub(crate) device: &'a FenceDevice,
    /// The options in the device's `options_file` and `credential`.
    pub(crate) secrets: &'a Options,
    /// `None` if the agent has not provided its metadata.
    pub(crate) metadata: Option<&'a Metadata>,
}

impl Input<'_> {
    /// The options for a query about the device itself.
    pub(crate) fn for_device(self) -> Options {
        self.configured(&Options::default())
    }

    /// The options for an action on a node. `used`: those of the device's use.
    pub(crate) fn for_node(self, node: &Node, used: &Options) -> Options {
        let mut options = self.configured(used);
        let mut add = |name: &str, value: &str| {
            if !self.has(&options, name) {
                options.set(name, value, false);
            }
        };
        match stock::program(&self.device.agent) {
            stock::KDUMP => {
                // The agent then reports the timeout itself, before it is killed.
                let wait_s = self.device.timeout_s.saturating_sub(1).max(1);
                add("timeout", &wait_s.to_string());
                add("nodename", &dump_senders(node));
            }
            // LUNs store this key, so it must not change.
            stock::SCSI => add(
                "key",
                &format!("{:x}", Key::of_fence_scsi(NodeId(node.id)).0),
            ),
            _ => {}
        }
        add("nodename", &node.name);
        add("node", &node.id.to_string());
        add("agent", &self.device.agent);
        options
    }

    /// A use overrides the device's secrets, which override its other options. An overridden option
    /// is removed under all its names: the agent would take whichever line comes last.
    fn configured(self, used: &Options) -> Options {
        let mut options = self.device.options.clone();
        for layer in [self.secrets, used] {
            let overridden = options.names().filter(|name| self.has(layer, name));
            for name in overridden.map(str::to_owned).collect::<Vec<_>>() {
                options.remove(&name);
            }
            options.extend(layer);
        }
        self.extend_timeouts(&mut options);
        options.hide_names(|name| self.metadata.is_none_or(|it| it.accepts(name)));
        options
    }

    /// Keeps the agent's short default timeouts from ending a call before `timeout_s`.
    fn extend_timeouts(self, options: &mut Options) {
        let knows = |name: &str| {
            self.metadata
                .is_some_and(|agent| agent.parameter(name).is_some())
        };
        if !knows(DISABLE_TIMEOUT) || self.has(options, DISABLE_TIMEOUT) {
            return;
        }
        if !OWN_TIMEOUTS.iter().any(|name| self.has(options, name)) {
            options.set(DISABLE_TIMEOUT, "1", false);
            return;
        }
        // `disable_timeout` would also override the timeout that the operator has set.
        for name in OWN_TIMEOUTS {
            if knows(name) && !self.has(options, name) {
                options.set(name, &self.device.timeout_s.to_string(), false);
            }
        }
    }

    /// Whether an option is set, under any of its names.
    fn has(self, options: &Options, name: &str) -> bool {
        match self.metadata {
            Some(agent) => agent.name_in(options, name).is_some(),
            None => options.names().any(|given| given == name),
        }
    }
}

/// The addresses from which a node's dump kernel may send, separated by commas: those of its links,
/// and that of its name in `/etc/hosts`. `fence_kdump` fails if the list mixes IPv4 and IPv6, or
/// contains a name that does not resolve.
fn dump_senders(node: &Node) -> String {
    let mut all: Vec<IpAddr> = node.addresses().map(|(_, address)| address).collect();
    let by_name = config::resolve(&node.name).ok();
    all.extend(by_name.filter(|address| !all.contains(address)));
    all.retain(|address| address.is_ipv4() == node.address.is_ipv4());
    let all: Vec<String> = all.iter().map(IpAddr::to_string).collect();
    all.join(",")
}

#[cfg(test)]
mod tests {
    use crate::validation::tests::Cluster;

    #[test]
    fn an_option_is_overridden_under_its_old_and_its_new_name() {
        for (device, used, kept, dropped) in [
            ("port = 9", "plug = 1", "plug=1", "port="),
            ("plug = 9", "port = 1", "port=1", "plug="),
            ("ipaddr = 'a'", "ip = 'b'", "ip=b", "ipaddr="),
            (
                "power_wait = 9",
                "power-wait = 1",
                "power-wait=1",
                "power_w",
            ),
        ] {
            let sent = Cluster::of("fence_pdu", device, [used, used]).sent();
            assert!(sent.contains(kept) && !sent.contains(dropped), "{sent}");
        }
    }

    #[test]
    fn an_agents_own_timeouts_are_off_unless_the_operator_has_set_one() {
        let sent = |agent, options| Cluster::of(agent, options, ["", ""]).sent();
        assert!(sent("fence_pdu", "").contains("disable_timeout=1\n"));
        for own in [
            "power_timeout = 5",
            "login-timeout = 5",
            "disable_timeout = 0",
        ] {
            assert!(
                !sent("fence_pdu", own).contains("disable_timeout=1"),
                "{own}"
            );
        }
        assert!(sent("fence_pdu", "power_timeout = 5").contains("login_timeout=30\n"));
        assert!(!sent("fence_pdu", "disable_timeout = 0").contains("login_timeout"));
        assert!(!sent("fence_kdump", "").contains("disable_timeout"));
        let plan = Cluster::of("fence_pdu", "", ["", ""]).plan();
        let monitor = &plan.devices[0].call.options;
        assert_eq!(monitor.open("disable_timeout"), Some("1"));
    }

    #[test]
    fn fence_kdump_is_sent_the_addresses_of_one_family() {
        let mut cluster = Cluster::of("fence_kdump", "", ["", ""]);
        cluster.first_node = "ring1_addr = '2001:db8::1'\nring2_addr = '198.51.100.1'";
        assert!(cluster.sent().contains("nodename=192.0.2.1,198.51.100.1\n"));
        let given = Cluster::of("fence_kdump", "", ["nodename = 'dump'", ""]);
        assert!(given.sent().contains("nodename=dump\n"));
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Configurations that are refused, accepted with a warning, or good.

use cmand_view::NodeId;

use super::Severity;
use super::Severity::Error;
use super::Severity::SharedCall;
use super::Severity::Warning;
use crate::Metadata;
use crate::Plan;

/// Metadata with the features of a stock agent that matter here.
fn metadata(agent: &str) -> Metadata {
    const PLUG: &str = r#"<parameter name="plug" required="1" obsoletes="port"/>
        <parameter name="port" required="1" deprecated="1"/>"#;
    const COMMON: &str = r#"<parameter name="ip" obsoletes="ipaddr"/>
        <parameter name="ipaddr" deprecated="1"/><parameter name="delay"/>
        <parameter name="power_wait"/><parameter name="login_timeout"/>
        <parameter name="disable_timeout"/>"#;
    let optional = |names: &str| -> String {
        let names = names.split(' ');
        names
            .map(|name| format!("<parameter name='{name}'/>"))
            .collect()
    };
    let (parameters, actions) = match agent {
        "fence_kdump" => (optional("nodename timeout"), "off"),
        "fence_scsi" => (PLUG.to_owned() + &optional("key"), "on off"),
        "fence_mpath" => (optional("plug key"), "on off"),
        "fence_bmc" => {
            let parameters = optional("plug port_as_ip lanplus username") + COMMON;
            (parameters, "on off reboot status")
        }
        "fence_pve" => (
            optional("plug nodename pve_node_auto"),
            "on off reboot status",
        ),
        "fence_rcd_serial" => (String::new(), "reboot"),
        "fence_by_name" => (optional("nodename plug"), "on off reboot status"),
        "fence_azure_arm" => {
            let slow = "<parameter name='power_timeout'><content default='150'/></parameter>";
            let parameters = PLUG.to_owned() + slow + &optional("network_fencing");
            (parameters, "on off reboot status")
        }
        _ => (PLUG.to_owned() + COMMON, "on off reboot status"),
    };
    let actions = actions
        .split(' ')
        .map(|name| format!("<action name='{name}'/>"));
    let actions: String = actions.collect();
    Metadata::parse(&format!(
        "<resource-agent>{parameters}{actions}</resource-agent>"
    ))
    .unwrap()
}

/// Two nodes that use one device.
pub(crate) struct Cluster {
    agent: &'static str,
    device: &'static str,
    uses: [&'static str; 2],
    /// More keys of the first node.
    pub(crate) first_node: &'static str,
    /// More sections.
    more: &'static str,
}

const PLUGS: [&str; 2] = ["plug = 1", "plug = 2"];

impl Cluster {
    pub(crate) fn of(agent: &'static str, device: &'static str, uses: [&'static str; 2]) -> Self {
        Self {
            agent,
            device,
            uses,
            first_node: "",
            more: "",
        }
    }

    fn with(self, more: &'static str) -> Self {
        Self { more, ..self }
    }

    pub(crate) fn plan(&self) -> Plan {
        let (agent, device) = (self.agent, self.device);
        let mut text = format!(
            "[cluster]\nname = 'a'\n[[fence_device]]\nname = 'd'\nagent = '{agent}'\n\
             options = {{ {device} }}\n"
        );
        for (id, used, keys) in [(1, self.uses[0], self.first_node), (2, self.uses[1], "")] {
            let comma = if used.is_empty() { "" } else { "," };
            text += &format!(
                "[[node]]\nid = {id}\nname = 'node-{id}'\naddress = '192.0.2.{id}'\n{keys}\n\
                 [[node.fence]]\nname = 'm'\ndevices = [ {{ device = 'd'{comma} {used} }} ]\n"
            );
        }
        let config = cluster_rt::config::parse(&(text + self.more)).unwrap();
        let mut plan = Plan::of_checker(&config);
        plan.known.insert(agent.to_owned(), metadata(agent));
        plan.apply_metadata();
        plan
    }

    /// The agent's input for the first node.
    pub(crate) fn sent(&self) -> String {
        self.plan().methods[&NodeId(1)][0].calls[0]
            .0
            .options
            .lines()
    }

    #[track_caller]
    fn is_good(&self) {
        assert_eq!(self.plan().complaints, []);
    }

    #[track_caller]
    fn has(&self, severity: Severity, text: &str) {
        let all = self.plan().complaints;
        let mut found = all.iter().filter(|one| one.message.contains(text));
        assert_eq!(
            found.next().map(|one| one.severity),
            Some(severity),
            "{all:#?}"
        );
        let is_refused = all.iter().any(super::Complaint::refuses);
        assert_eq!(is_refused, severity != Warning, "{all:#?}");
    }
}

#[test]
fn a_call_must_name_the_machine_as_its_agent_needs_it() {
    Cluster::of("fence_pdu", "", ["plug = 1", "port = 2"]).is_good();
    for used in ["", "plug = ''", "nodename = 'x'"] {
        Cluster::of("fence_pdu", "", ["plug = 1", used]).has(Error, "the option \"plug\"");
    }
    Cluster::of("fence_scsi", "", ["", ""]).is_good();
    Cluster::of("fence_mpath", "", ["key = 1", "plug = 2"]).is_good();
    Cluster::of("fence_mpath", "", ["key = '0xa'", "plug = 'n2'"]).has(Error, "hexadecimal");
    Cluster::of("fence_mpath", "", ["key = 1", ""]).has(Error, "the option \"key\"");
    Cluster::of("fence_bmc", "", ["ip = 'a'", "plug = 'b'"]).has(Error, "the option \"ip\"");
    Cluster::of("fence_bmc", "port_as_ip = true", PLUGS).is_good();
    Cluster::of("fence_pve", "", PLUGS).has(Error, "Proxmox host");
    Cluster::of("fence_pve", "pve_node_auto = true", PLUGS).is_good();
}

#[test]
fn two_names_of_one_option_in_one_place_are_refused() {
    let cluster = Cluster::of("fence_pdu", "", ["plug = 1, port = 3", "plug = 2"]);
    cluster.has(Error, "\"plug\" and \"port\" are the same option");
}

#[test]
fn two_nodes_must_differ_in_an_option_that_selects_the_machine() {
    for (agent, device, uses) in [
        ("fence_pdu", "", ["plug = 1", "plug = 1"]),
        ("fence_pdu", "", ["plug = 1", "port = 1, delay = 5"]),
        ("fence_pdu", "plug = 1", ["", "login_timeout = 9"]),
        ("fence_bmc", "ip = 'a'", ["", ""]),
        ("fence_bmc", "ip = 'a'", PLUGS),
        ("fence_bmc", "ip = 'a'", ["lanplus = 1", "lanplus = true"]),
        ("fence_bmc", "ip = 'a'", ["username = 'x'", ""]),
        ("fence_scsi", "key = 7", ["", ""]),
        ("fence_by_name", "plug = 1", ["", ""]),
    ] {
        Cluster::of(agent, device, uses).has(SharedCall, "for node-1 and node-2");
    }
    Cluster::of("fence_bmc", "", ["ip = 'a'", "ipaddr = 'b'"]).is_good();
    Cluster::of("fence_pdu", "plug = 1", ["ip = 'a'", "ip = 'b'"]).is_good();
    Cluster::of("fence_by_name", "", ["", ""]).is_good();
    Cluster::of("fence_rcd_serial", "", ["", ""]).has(Warning, "believed without a status");
}

#[test]
fn a_tie_needs_a_method_that_cuts_power() {
    const TIE: &str = "decides a tie";
    const TWO: &str = "[quorum]\ntwo_node = true\n";
    Cluster::of("fence_pdu", "", PLUGS).with(TWO).is_good();
    for (agent, device, uses) in [
        ("fence_scsi", "", ["", ""]),
        ("fence_kdump", "", ["", ""]),
        ("fence_aws_vpc_net", "", PLUGS),
        ("fence_azure_arm", "network-fencing = true", PLUGS),
    ] {
        Cluster::of(agent, device, uses).with(TWO).has(Error, TIE);
    }
    let disks = || Cluster::of("fence_scsi", "", ["", ""]);
    disks()
        .with("[quorum]\nlast_man_standing = true\n")
        .has(Error, TIE);
    let three = "[[node]]\nid = 3\nname = 'c'\naddress = '192.0.2.3'\n\
                 [quorum]\nlast_man_standing = true\nabsent = [3]\n";
    disks().with(three).has(Warning, TIE);
}

#[test]
fn an_agent_that_only_cuts_the_network_does_not_reboot() {
    let cluster = Cluster::of("fence_aws_vpc_net", "", PLUGS);
    cluster.is_good();
    let plan = cluster.plan();
    let steps = plan.methods[&NodeId(1)][0].steps(&plan.known);
    assert_eq!(steps[0].action.name(), "off");
    Cluster::of("fence_aws_vpc_net", "action = 'reboot'", PLUGS).has(Error, "set action to off");
}

#[test]
fn fence_conclave_is_refused_as_a_device() {
    Cluster::of("/usr/sbin/fence_conclave", "", PLUGS).has(Error, "wait for itself");
}

#[test]
fn a_cluster_without_fenced_needs_no_methods() {
    const DISABLED: &str = "[quorum]\ntwo_node = true\n[fence]\nenabled = false\n";
    let node = |id| format!("[[node]]\nid = {id}\nname = 'n{id}'\naddress = '192.0.2.{id}'\n");
    let text = format!("[cluster]\nname = 'a'\n{DISABLED}{}{}", node(1), node(2));
    let mut plan = Plan::of_checker(&cluster_rt::config::parse(&text).unwrap());
    plan.use_metadata(|_| None);
    assert_eq!(plan.complaints, []);
    Cluster::of("fence_pdu", "", PLUGS)
        .with(DISABLED)
        .has(Warning, "unused");
}

#[test]
fn agents_that_need_sbd_are_refused() {
    Cluster::of("/usr/sbin/fence_sbd", "", PLUGS).has(Error, "the sbd service");
}

#[test]
fn fence_kdump_must_listen_to_the_node_and_to_no_other() {
    let kdump = |used| Cluster::of("fence_kdump", "", [used, ""]);
    kdump("").has(Warning, "only after a kernel crash");
    kdump("nodename = 'node-1'").has(Warning, "lacks the address 192.0.2.1");
    kdump("nodename = '192.0.2.1,192.0.2.2'").has(Error, "a crash of node-2");
    kdump("nodename = '192.0.2.1,2001:db8::1'").has(Error, "mixes IPv4 and IPv6");
}

#[test]
fn an_agent_needs_time_to_act() {
    Cluster::of("fence_pdu", "delay = 30", PLUGS).has(Error, "during its delay");
    Cluster::of("fence_azure_arm", "", PLUGS).has(Warning, "up to 150 s");
}

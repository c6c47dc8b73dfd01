// SPDX-License-Identifier: GPL-2.0-only
//! Pacemaker's configuration: an address, a web server, and a way to fence.

use std::net::Ipv4Addr;

use crate::bmc;
use crate::node::Node;
use crate::shared_fs::DISK;
use crate::shared_fs::MOUNT;

/// How Pacemaker fences a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fencing {
    /// It asks fenced.
    Conclave,
    /// It operates the power switch, after this delay if the target is n1.
    Switch { delay_s: u32 },
    /// It runs `fence_ipmilan`, after this delay if the target is n1. See [`bmc::connect`].
    Ipmi { delay_s: u32 },
    /// It waits until diskless sbd must have reset the node.
    Watchdog { timeout_s: u32 },
    /// It writes sbd's poison pill to the shared disk.
    Pill,
}

/// The CIB that every node boots with.
pub(super) fn render(
    nodes: &[Node],
    address: Ipv4Addr,
    fencing: Fencing,
    has_gfs2: bool,
) -> String {
    // By default, the first election waits 20 s for an existing coordinator, and the load of a
    // boot throttles actions.
    let mut options = "dc-deadtime=5s load-threshold=1000%".to_owned();
    let mut service = primitive(
        "address",
        "ocf:heartbeat:IPaddr2",
        &format!("ip={address} cidr_netmask=24"),
    );
    service += &primitive("web", "ocf:test:web", &format!("root={MOUNT}"));
    let mut resources = format!("<group id='service'>{service}</group>");
    match fencing {
        Fencing::Conclave => resources += &primitive("fence", "stonith:fence_conclave", ""),
        Fencing::Switch { delay_s } => {
            let delay = format!("pcmk_delay_base=n1:{delay_s}s");
            resources += &primitive("fence", "stonith:fence_vm", &delay);
        }
        Fencing::Ipmi { delay_s } => {
            for node in nodes {
                let name = node.name();
                let options = format!(
                    "{} pcmk_host_list={name} pcmk_delay_base=n1:{delay_s}s",
                    bmc::agent_options(node)
                );
                let id = format!("fence-{name}");
                resources += &primitive(&id, "stonith:fence_ipmilan", &options);
            }
        }
        Fencing::Pill => {
            let device = format!("devices={DISK}");
            resources += &primitive("fence", "stonith:fence_sbd", &device);
        }
        Fencing::Watchdog { timeout_s } => {
            options += &format!(" stonith-watchdog-timeout={timeout_s}s")
        }
    }
    let mut constraints = "";
    if has_gfs2 {
        resources += &storage(MOUNT);
        constraints = "<rsc_order id='after' first='mounts' then='service'/>\
            <rsc_colocation id='with' rsc='service' with-rsc='mounts' score='INFINITY'/>";
    }
    let options = pairs("cluster_property_set", "cib-bootstrap-options", &options);
    // The fencer registers no device on a node that the CIB does not list.
    let entry = |node: &Node| format!("<node id='{}' uname='{}'/>", node.id(), node.name());
    let nodes: String = nodes.iter().map(entry).collect();
    let sticky = pairs("meta_attributes", "resources", "resource-stickiness=100");
    let patient = pairs("meta_attributes", "operations", "timeout=90s");
    format!(
        "<cib validate-with='pacemaker-4.0' admin_epoch='0' epoch='1' num_updates='0'>\
         <configuration><crm_config>{options}</crm_config><nodes>{nodes}</nodes>\
         <resources>{resources}</resources><constraints>{constraints}</constraints>\
         <rsc_defaults>{sticky}</rsc_defaults><op_defaults>{patient}</op_defaults>\
         </configuration><status/></cib>"
    )
}

/// The clone `mounts`, which mounts the GFS2 on `data/web` as vendors' guides do.
pub(crate) fn storage(directory: &str) -> String {
    let volume = "vgname=data lvname=web vg_access_mode=lvmlockd activation_mode=shared";
    let mount = format!("device=/dev/data/web directory={directory} fstype=gfs2");
    // The monitor must fall into the time in which a lockspace waits for fencing.
    let monitor = "<operations><op id='watch' name='monitor' interval='1s'/></operations>";
    let storage = [
        primitive("dlm", "ocf:pacemaker:controld", "")
            .replace("</primitive>", &format!("{monitor}</primitive>")),
        primitive("lockd", "ocf:heartbeat:lvmlockd", ""),
        primitive("volume", "ocf:heartbeat:LVM-activate", volume),
        primitive("mount", "ocf:heartbeat:Filesystem", &mount),
    ]
    .concat();
    format!("<clone id='mounts'><group id='storage'>{storage}</group></clone>")
}

/// The clone `mounts`, which mounts a GFS2 that lies on the shared disk itself.
pub(crate) fn storage_without_lvm(directory: &str) -> String {
    let mount = format!("device={DISK} directory={directory} fstype=gfs2");
    let storage = [
        primitive("dlm", "ocf:pacemaker:controld", ""),
        primitive("mount", "ocf:heartbeat:Filesystem", &mount),
    ]
    .concat();
    format!("<clone id='mounts'><group id='storage'>{storage}</group></clone>")
}

/// `agent` is `CLASS:TYPE` or `CLASS:PROVIDER:TYPE`.
fn primitive(id: &str, agent: &str, parameters: &str) -> String {
    let (class, kind) = agent.rsplit_once(':').expect("an agent has a class");
    let class = class.replace(':', "' provider='");
    let parameters = pairs("instance_attributes", &format!("{id}-options"), parameters);
    format!("<primitive id='{id}' class='{class}' type='{kind}'>{parameters}</primitive>")
}

/// An element with the words `NAME=VALUE` of `settings`.
fn pairs(tag: &str, id: &str, settings: &str) -> String {
    let mut text = String::new();
    for (name, value) in settings.split(' ').filter_map(|word| word.split_once('=')) {
        text += &format!("<nvpair id='{id}-{name}' name='{name}' value='{value}'/>");
    }
    format!("<{tag} id='{id}'>{text}</{tag}>")
}

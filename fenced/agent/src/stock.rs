// SPDX-License-Identifier: GPL-2.0-only
//! What some stock agents need or do although their metadata does not say so.
//!
//! An agent is recognized by the file name of its program. What its success proves is in
//! [`crate::Kind`].

use std::path::Path;

use crate::Metadata;

/// Waits for a message from a node's dump kernel.
pub(crate) const KDUMP: &str = "fence_kdump";

/// Removes a node's reservation key from shared disks.
pub(crate) const SCSI: &str = "fence_scsi";

/// The same for multipath devices.
pub(crate) const MPATH: &str = "fence_mpath";

/// Resets the machine at the other end of a serial cable, so two nodes use the same call.
pub(crate) const SERIAL: &str = "fence_rcd_serial";

/// Takes `nodename` for the Proxmox host, unless `pve_node` or `pve_node_auto` is set.
pub(crate) const PVE: &str = "fence_pve";

/// Passes Pacemaker's requests on to fenced.
pub(crate) const CONCLAVE: &str = "fence_conclave";

/// Agents that rely on the sbd service, which fenced cannot verify to be running on the victim.
const NEED_SBD: [&str; 2] = ["fence_sbd", "fence_watchdog"];

/// Agents that select a machine by `plug` although they have the option `port_as_ip`. All others
/// with that option control one machine, and ignore `plug` unless `port_as_ip` is set.
const PLUG_BESIDE_PORT_AS_IP: [&str; 2] = ["fence_powerman", "fence_vmware"];

/// Power agents for which `off`, `status` and `on` cannot replace `reboot`, although their metadata
/// lists all three.
const NEED_REBOOT: [&str; 4] = [
    // `off` removes a container that was started with `--rm`.
    "fence_docker",
    // `status` exits with 0 for a machine that is off.
    "fence_ecloud",
    // `off` removes a transient domain. `reboot` saves its definition first.
    "fence_virt",
    "fence_xvm",
];

/// Power agents that call a suspended, saved or hibernated guest "off". Their `on` resumes it.
const MAY_RESUME: [&str; 13] = [
    AWS,
    "fence_azure_arm",
    "fence_ovm",
    PVE,
    "fence_skalar",
    "fence_vbox",
    "fence_virsh",
    "fence_virt",
    "fence_vmware",
    "fence_vmware_rest",
    "fence_vmware_soap",
    "fence_vmware_vcloud",
    "fence_xvm",
];

/// The names of `fence_ipmilan`.
const IPMI: [&str; 7] = [
    "fence_idrac",
    "fence_ilo3",
    "fence_ilo4",
    "fence_ilo5",
    "fence_imm",
    "fence_ipmilan",
    "fence_ipmilanplus",
];

const AWS: &str = "fence_aws";

/// Whether only the agent's own `reboot` resets a node reliably and without harm.
pub(crate) fn needs_reboot(agent: &str, metadata: &Metadata) -> bool {
    // Since it has this option, the agent calls an instance "off" that is still shutting down. Its
    // `reboot` fails in that state.
    let returns_early = program(agent) == AWS && metadata.parameter("identity_method").is_some();
    returns_early || metadata.prefers_reset() || NEED_REBOOT.contains(&program(agent))
}

/// Whether the agent's `on` can continue a boot that its `off` has found "off".
pub(crate) fn may_resume(agent: &str) -> bool {
    MAY_RESUME.contains(&program(agent))
}

/// Whether the agent passes its password to `ipmitool` with `-P`.
pub(crate) fn is_ipmi(agent: &str) -> bool {
    IPMI.contains(&program(agent))
}

/// The file name of an agent's program.
pub(crate) fn program(agent: &str) -> &str {
    let name = Path::new(agent).file_name().and_then(|name| name.to_str());
    name.unwrap_or(agent)
}

/// Whether the agent works only if the sbd service runs on the victim.
pub(crate) fn needs_sbd(agent: &str) -> bool {
    NEED_SBD.contains(&program(agent))
}

/// Whether the agent needs a plug, whatever its metadata says.
pub(crate) fn needs_plug(agent: &str) -> bool {
    let name = program(agent);
    name == MPATH || PLUG_BESIDE_PORT_AS_IP.contains(&name)
}

/// An option that the agent accepts instead of `plug`.
pub(crate) fn instead_of_plug(agent: &str) -> Option<&'static str> {
    match program(agent) {
        SCSI | MPATH => Some("key"),
        "fence_virt" | "fence_xvm" => Some("domain"),
        _ => None,
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! What some stock agents need or do although their metadata does not say so.
//!
//! An agent is recognized by the file name of its program. What its success proves is in
//! [`crate::Kind`].

use std::path::Path;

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

/// Whether only the agent's own `reboot` resets a node without harm.
pub(crate) fn needs_reboot(agent: &str) -> bool {
    NEED_REBOOT.contains(&program(agent))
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

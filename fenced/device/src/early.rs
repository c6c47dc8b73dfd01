// SPDX-License-Identifier: GPL-2.0-only
//! The stock agents whose devices get `ask_early` in a new configuration.

/// Agents whose "off" always means that the boot has ended: those of management controllers, and of
/// managers that follow a guest from host to host and tell a suspended one from a stopped one.
const ASK_EARLY: [&str; 20] = [
    "fence_drac5",
    "fence_idrac",
    "fence_ilo",
    "fence_ilo2",
    "fence_ilo3",
    "fence_ilo3_ssh",
    "fence_ilo4",
    "fence_ilo4_ssh",
    "fence_ilo5",
    "fence_ilo5_ssh",
    "fence_ilo_mp",
    "fence_ilo_ssh",
    "fence_imm",
    "fence_ipmilan",
    "fence_ipmilanplus",
    "fence_redfish",
    "fence_rhevm",
    "fence_rsa",
    "fence_rsb",
    "fence_vm",
];

/// Whether the "off" of this agent, given by its name or path, is evidence of a node's death.
#[must_use]
pub fn can_ask_early(agent: &str) -> bool {
    agent
        .rsplit('/')
        .next()
        .is_some_and(|name| ASK_EARLY.contains(&name))
}

// SPDX-License-Identifier: GPL-2.0-only
//! How a fence agent is told which node to fence.
//!
//! Pacemaker takes this from the agent's metadata, and so does the import if the agent is
//! installed. Otherwise it assumes a `plug`, except for the stock agents that are listed here.

use fence_agent::Kind;
use fence_agent::Metadata;

use super::draft::is_name_character;
use super::machine::Machine;

/// Agents for the management controller of one machine.
const CONTROLLERS: &str = "alom amt amt_ws drac idrac ilo ilo2 ilo3 ilo3_ssh ilo4 ilo4_ssh ilo5 \
    ilo5_ssh ilo_mp ilo_ssh imm ipmilan ipmilanplus redfish rsa rsb";

/// Agents that have a controller's `port_as_ip` option, but serve many machines.
const NOT_CONTROLLERS: &str = "powerman vmware";

const WITHOUT_PLUG: &str = "heuristics_ping kdump rcd_serial";

const BY_NODENAME: &str = "kdump scsi";

/// Agents for which `nodename` is the host of a virtual machine.
const HOST_IN_NODENAME: &str = "pve";

/// Agents that identify a node by the reservation key in `key`, if there is one.
const RESERVATIONS: &str = "mpath scsi";

/// What the import needs to know about an agent.
#[derive(Debug)]
pub(super) struct Agent {
    pub(super) name: String,
    pub(super) kind: Kind,
    /// The option that selects a machine.
    pub(super) plug: Option<&'static str>,
    /// Whether `plug` is an assumption.
    pub(super) is_guessed: bool,
    /// Whether it fences the machine at its `ip`, and ignores the plug unless `port_as_ip` is set.
    pub(super) is_controller: bool,
    pub(super) reads_nodename: bool,
    pub(super) uses_reservations: bool,
    /// Whether fenced unfences a node with it when the node joins.
    pub(super) unfences: bool,
}

/// The metadata of an installed agent. The input must not be able to start arbitrary programs.
pub(super) fn metadata(name: &str, machine: &dyn Machine) -> Option<Metadata> {
    let may_run = name.starts_with("fence_") && name.chars().all(is_name_character);
    may_run.then(|| machine.metadata(name)).flatten()
}

impl Agent {
    pub(super) fn new(name: &str, machine: &dyn Machine) -> Self {
        let program = name.rsplit('/').next().unwrap_or(name);
        let is_in = |list: &str| {
            let short = program.strip_prefix("fence_");
            list.split_whitespace().any(|one| Some(one) == short)
        };
        let metadata = metadata(name, machine);
        let metadata = metadata.as_ref();
        let has = |option: &str| {
            metadata.is_some_and(|known| known.parameters().any(|(name, _)| name == option))
        };
        let plug = match metadata {
            Some(_) => ["plug", "port"].into_iter().find(|option| has(option)),
            None => (!is_in(WITHOUT_PLUG)).then_some("plug"),
        };
        Self {
            name: name.to_owned(),
            kind: Kind::of(name, metadata),
            plug,
            is_guessed: metadata.is_none() && !is_in(CONTROLLERS) && !is_in(RESERVATIONS),
            is_controller: is_in(CONTROLLERS) || (has("port_as_ip") && !is_in(NOT_CONTROLLERS)),
            reads_nodename: is_in(BY_NODENAME) || (has("nodename") && !is_in(HOST_IN_NODENAME)),
            uses_reservations: is_in(RESERVATIONS),
            unfences: metadata.map_or(is_in(RESERVATIONS), Metadata::unfences_at_start),
        }
    }

    /// Whether it knows the action `reboot`. Callers use `off` otherwise.
    pub(super) fn reboots(&self) -> bool {
        self.kind != Kind::Fabric && self.kind != Kind::Crash
    }

    /// The TO DO for a device that was unfenced at startup, and will not be here.
    pub(super) fn missing_unfencing(&self, device: &str) -> Option<String> {
        (!self.unfences).then(|| {
            format!(
                "nodes were unfenced with {device} when they started. fenced does that only if the \
                 agent's metadata marks `on` as automatic; check `fence_tool metadata {}`",
                self.name
            )
        })
    }
}

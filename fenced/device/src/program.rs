// SPDX-License-Identifier: GPL-2.0-only
//! Locates the programs of agents.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::PathBuf;

use cmand_config::Config;

use crate::complaint::Complaint;

/// The built-in agent for SCSI and NVMe reservations. It has no program.
pub const RESERVATION: &str = "fence_reservation";

/// The search path of a process that was started without `PATH`.
const SEARCH_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The directories that are searched for an agent whose name has no slash.
#[must_use]
pub fn search_path() -> OsString {
    std::env::var_os("PATH").unwrap_or_else(|| SEARCH_PATH.into())
}

/// The program of an agent. `None`: there is no such executable.
#[must_use]
pub fn find(agent: &str) -> Option<PathBuf> {
    let is_program = |path: &PathBuf| {
        let is_executable = nix::unistd::access(path, nix::unistd::AccessFlags::X_OK).is_ok();
        path.is_file() && is_executable
    };
    if agent.contains('/') {
        return Some(PathBuf::from(agent)).filter(is_program);
    }
    std::env::split_paths(&search_path())
        .map(|dir| dir.join(agent))
        .find(is_program)
}

/// One error for each agent that is not installed.
pub fn missing_agents(config: &Config) -> impl Iterator<Item = Complaint> {
    let mut seen = BTreeSet::new();
    let devices = config
        .fence_devices
        .iter()
        .filter(|it| it.agent != RESERVATION);
    devices
        .filter(move |device| seen.insert(&device.agent) && find(&device.agent).is_none())
        .map(|device| Complaint::unusable_agent(device.line, &device.agent, "program not found"))
}

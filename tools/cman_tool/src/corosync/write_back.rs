// SPDX-License-Identifier: GPL-2.0-only
//! Writes a command's change into corosync's files where groupd cannot: on a stopped node, and in
//! Proxmox VE's cluster file system, whose copy replaces the local one.

use anyhow::Context;
use anyhow::Result;
use cluster_import::Proposal;
use cluster_rt::stand_in;
use cmand_config as config;
use cmand_config::Config;
use cmand_config::Layout;

use super::local::Local;
use super::render;
use super::render::Timeout;
use crate::expected;
use crate::options::Options;

const PROXMOX: &str = "/etc/pve/corosync.conf";

/// The configuration, if it follows corosync's files, and whether cmand runs it.
fn current(options: &Options) -> Option<(Config, bool)> {
    let stored = config::load(config::PATH.as_ref())
        .ok()
        .filter(|it| it.groupd.follows_corosync_conf)?;
    let active = expected::present(options)
        .ok()
        .and_then(|it| config::parse(&it).ok());
    Some(active.map_or((stored, false), |it| (it, true)))
}

/// Runs a command that may change the configuration.
pub(crate) fn with_write_back<T>(
    options: &Options,
    command: impl FnOnce() -> Result<T>,
) -> Result<T> {
    // The node's files never describe a stand-in.
    if stand_in::directory().is_some() {
        return command();
    }
    let (before, result) = (current(options), command());
    let Some(((old, _), (new, is_running))) = before.zip(current(options)) else {
        return result;
    };
    if Layout::of(&old) == Layout::of(&new) {
        return result;
    }
    let written = match std::fs::read_to_string(PROXMOX) {
        Ok(base) => {
            let next = format!("{PROXMOX}.conclave");
            let meaning = Proposal::parse(base.as_bytes(), Some(&new)).ok();
            let timeout = Timeout::of(&new, meaning.as_ref().map(|file| &file.layout));
            let text = render::conf(&Layout::of(&new), timeout, Some(&base));
            std::fs::write(&next, render::next_version(&text))
                .and_then(|()| std::fs::rename(&next, PROXMOX))
                .context(PROXMOX)
        }
        Err(_) if is_running => Ok(()),
        Err(_) => Local::standard().restore_conf(&new, true).map(drop),
    };
    result.and_then(|it| {
        written
            .map(|()| it)
            .context("the next start undoes this change, unless you make it in corosync.conf too")
    })
}

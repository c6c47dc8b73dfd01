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

/// This node's configuration: the active one, or else the stored one.
struct Current {
    config: Config,
    /// Whether cmand runs with it.
    is_running: bool,
}

/// Returns `None` unless the stored configuration follows corosync's files.
fn current(options: &Options) -> Option<Current> {
    let stored = config::load(config::PATH.as_ref()).ok()?;
    if !stored.groupd.follows_corosync_conf {
        return None;
    }
    let active = expected::present(options)
        .ok()
        .and_then(|text| config::parse(&text).ok());
    Some(Current {
        is_running: active.is_some(),
        config: active.unwrap_or(stored),
    })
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
    let before = current(options);
    let result = command();
    let after = current(options);
    let Some((before, after)) = before.zip(after) else {
        return result;
    };
    if Layout::of(&before.config) == Layout::of(&after.config) {
        return result;
    }
    // A command that fails may have made a part of its change, so the files are written first.
    let written = write_back(&after);
    let value = result?;
    written
        .context("the next start undoes this change, unless you make it in corosync.conf too")?;
    Ok(value)
}

fn write_back(Current { config, is_running }: &Current) -> Result<()> {
    match std::fs::read(PROXMOX) {
        Ok(base) => {
            let next = format!("{PROXMOX}.conclave");
            let meaning = Proposal::parse(&base, Some(config)).ok();
            let timeout = Timeout::of(config, meaning.as_ref().map(|file| &file.layout));
            let text = render::conf(&Layout::of(config), timeout, Some(&base));
            std::fs::write(&next, render::next_version(&text))
                .and_then(|()| std::fs::rename(&next, PROXMOX))
                .context(PROXMOX)
        }
        Err(_) if *is_running => Ok(()),
        Err(_) => Local::standard().restore_conf(config, true).map(drop),
    }
}

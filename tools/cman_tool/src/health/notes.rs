// SPDX-License-Identifier: GPL-2.0-only
//! The notes that follow the checks: settings of `corosync.conf` without effect, jumbo frames, and
//! a missing storage timeout.
//!
//! Each can be a deliberate choice, so they must not change the exit status that monitoring sees.

use std::io::Write;

use cluster_observe::Snapshot;
use cluster_rt::stand_in;
use cmand_config::Storage;

use crate::corosync::local::Local;
use crate::expected;
use crate::options::Options;
use crate::push;

pub(super) fn print(
    options: &Options,
    snapshot: &Snapshot,
    out: &mut impl Write,
) -> std::io::Result<()> {
    if stand_in::directory().is_some() {
        return Ok(());
    }
    // Only root can read the configuration.
    let Ok(config) = expected::present(options).and_then(|text| push::parse(&text)) else {
        return Ok(());
    };
    if config.groupd.follows_corosync_conf
        && let Ok(conf) = Local::standard().load(Some(&config))
    {
        for note in conf.proposal.notes() {
            writeln!(out, "Note: {}.", super::escape(&note))?;
        }
    }
    if let Some(advice) = super::jumbo::advice(&config) {
        writeln!(out, "Note: {advice}.")?;
    }
    let has_luns = snapshot
        .fenced
        .as_ref()
        .is_ok_and(|fenced| !fenced.storage.luns.is_empty());
    if has_luns && config.storage.timeout_s.is_none() {
        writeln!(
            out,
            "Note: A node whose storage stalls would block its peers for ever. Set timeout_s = {} \
             in [storage] with `cman_tool config edit`.",
            Storage::USUAL_TIMEOUT_S
        )?;
    }
    Ok(())
}

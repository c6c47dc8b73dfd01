// SPDX-License-Identifier: GPL-2.0-only
//! The notes that follow the checks: settings of `corosync.conf` without effect, and jumbo frames.
//!
//! Each can be a deliberate choice, so they must not change the exit status that monitoring sees.

use std::io::Write;

use cluster_rt::stand_in;

use crate::corosync::local::Local;
use crate::expected;
use crate::options::Options;
use crate::push;

pub(super) fn print(options: &Options, out: &mut impl Write) -> std::io::Result<()> {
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
    Ok(())
}

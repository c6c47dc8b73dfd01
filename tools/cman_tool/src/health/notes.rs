// SPDX-License-Identifier: GPL-2.0-only
//! The notes that follow the checks: settings of `corosync.conf` without effect, jumbo frames, and
//! timeouts that are shorter than those of the stock stack.
//!
//! Each can be a deliberate choice, so they must not change the exit status that monitoring sees.

use std::io::IsTerminal;
use std::io::Write;
use std::path::Path;

use cluster_rt::stand_in;
use cmand_config::Config;
use cmand_config::stock_timing;

use crate::corosync::local::Local;
use crate::expected;
use crate::options::Options;
use crate::push;

/// Exists once a person has seen the advice on this node.
const SEEN: &str = "/var/lib/cluster/timing-advice-seen";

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
            writeln!(
                out,
                "Note: {}.",
                cluster_cli::one_line(&note).replace('|', "\\x7c")
            )?;
        }
    }
    if let Some(advice) = super::jumbo::advice(&config) {
        writeln!(out, "Note: {advice}.")?;
    }
    advise_on_timing(&config, out)
}

/// Prints the advice until a person has seen it once.
fn advise_on_timing(config: &Config, out: &mut impl Write) -> std::io::Result<()> {
    let changes = changes(config);
    if changes.is_empty() || Path::new(SEEN).exists() {
        return Ok(());
    }
    writeln!(
        out,
        "Note: This cluster evicts a node sooner than corosync would. To survive the same outages, \
         run `cman_tool config edit`, and set {}. First read \"Timeouts\" in \
         /usr/share/doc/conclave/outages.md if you use SBD or a watchdog.",
        changes.join(", and ")
    )?;
    // Nobody may be reading the output of a script.
    if std::io::stdout().is_terminal() {
        let _ = std::fs::write(SEEN, "");
    }
    Ok(())
}

/// The settings that would make this cluster as tolerant as the stock stack.
fn changes(config: &Config) -> Vec<String> {
    let mut changes = Vec::new();
    if config.nodes.len() < 2 {
        return changes;
    }
    let detection_ms = stock_timing::detection_ms(config.nodes.len());
    if config.groupd.follows_corosync_conf {
        if !config.groupd.includes_consensus {
            changes.push("include_consensus = true in [groupd]".to_owned());
        }
    } else if config.cluster.detection_ms < detection_ms {
        changes.push(format!("detection_ms = {detection_ms} in [cluster]"));
    }
    let fence = &config.fence;
    if fence.enabled && fence.post_join_delay_ms == cmand_config::POST_JOIN_DELAY_MS {
        let delay_ms = stock_timing::POST_JOIN_DELAY_MS;
        changes.push(format!("post_join_delay_ms = {delay_ms} in [fence]"));
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes_of(settings: &str) -> String {
        let node = |id| format!("[[node]]\nid = {id}\nname = 'n{id}'\naddress = '10.0.0.{id}'\n");
        let text = format!("[cluster]\nname = 'a'\n{settings}\n{}{}", node(1), node(2));
        changes(&cmand_config::parse(&text).unwrap()).join("; ")
    }

    #[test]
    fn only_times_below_those_of_the_stock_stack_get_advice() {
        assert_eq!(
            changes_of("detection_ms = 3000"),
            "detection_ms = 6600 in [cluster]; post_join_delay_ms = 40000 in [fence]"
        );
        let of_init = "detection_ms = 6600\n[fence]\npost_join_delay_ms = 40000";
        assert_eq!(changes_of(of_init), "");

        let migrated = "[fence]\nenabled = false\n[groupd]\nfollow_corosync_conf = true";
        assert_eq!(changes_of(migrated), "include_consensus = true in [groupd]");
        assert_eq!(
            changes_of(&format!("{migrated}\ninclude_consensus = true")),
            ""
        );
    }
}

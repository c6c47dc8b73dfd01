// SPDX-License-Identifier: GPL-2.0-only
//! The warning about timeouts that are shorter than those of the stock stack.

use cluster_observe::health::Check;
use cluster_observe::health::Finding;
use cmand_config::Config;
use cmand_config::stock_timing;

/// The warning for this configuration, if any.
pub(crate) fn warning(config: &Config) -> Option<Finding> {
    let changes = changes(config);
    if changes.is_empty() {
        return None;
    }
    let message = format!(
        "this cluster gives up on a node sooner than the stock stack would; to survive the same \
         outages, set {}",
        changes.join(", and ")
    );
    let remedy = "run `cman_tool config edit`; with a watchdog, first read \"Timeouts\" in \
                  /usr/share/doc/conclave/outages.md";
    Some(Check::HEARTBEAT_MARGIN.fails(message).with_remedy(remedy))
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

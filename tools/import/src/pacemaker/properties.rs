// SPDX-License-Identifier: GPL-2.0-only
//! Pacemaker's cluster properties, under their current and their older names.

use cmand_config as config;
use cmand_config::Action;

use super::NOT_FENCING;
use super::sets::Pairs;
use super::values;
use crate::document::Item;
use crate::document::Settings;
use crate::draft::Draft;
use crate::draft::TIMEOUT_S_MAX;
use crate::remarks::Remarks;

/// Pacemaker's default for `fencing-timeout`.
const TIMEOUT_S: u32 = 60;

/// The properties that the translation of devices depends on.
#[derive(Debug)]
pub(super) struct Properties {
    /// `Reboot` or `Off`.
    pub(super) action: Action,
    pub(super) timeout_s: u32,
    /// Whether resources may run on every node unless a constraint forbids it.
    pub(super) is_symmetric: bool,
}

impl Properties {
    pub(super) fn read(pairs: &Pairs<'_>, draft: &mut Draft, remarks: &mut Remarks) -> Self {
        let settings = &pairs.settings;
        safeguards(settings, draft, remarks);
        quorum(settings, draft, remarks);
        let action = settings.get_any(&["fencing-action", "stonith-action"]);
        let action = action.and_then(|item| {
            let action = remarks.parse(item, "reboot or off", fencing_action)?;
            let message = format!(
                "{}: methods use {action}, unless a device replaces it",
                item.name
            );
            remarks.note(item.place, message);
            Some(action)
        });
        let timeout = settings.get_any(&["fencing-timeout", "stonith-timeout"]);
        let timeout_s = timeout.and_then(|item| timeout_s(item, values::interval_ms, remarks));
        let symmetric = settings.get("symmetric-cluster");
        settings.dismiss("symmetric-cluster", "any node may run any fence device");
        settings.dismiss(
            "fencing-max-attempts stonith-max-attempts concurrent-fencing node-pending-timeout",
            "fenced schedules fencing itself, and retries until it succeeds",
        );
        settings.dismiss(
            "fencing-reaction fence-reaction",
            "a fenced node that still runs is barred from rejoining, but does not panic",
        );
        settings.dismiss(
            "fence-remote-without-quorum",
            "only Pacemaker fences remote nodes",
        );
        let others = pairs.all().filter(|pair| !concerns_fencing(&pair.name));
        others.for_each(|pair| pair.dismiss(NOT_FENCING));
        Self {
            action: action.unwrap_or(Action::Reboot),
            timeout_s: timeout_s.unwrap_or(TIMEOUT_S),
            is_symmetric: symmetric.and_then(|item| values::boolean(item.peek())) != Some(false),
        }
    }
}

/// All cluster properties.
pub(super) fn pairs<'a>(configuration: &'a Item, remarks: &mut Remarks) -> Pairs<'a> {
    let sections = configuration.enter("crm_config");
    let pairs = Pairs::read(&sections, "cluster_property_set", remarks);
    pairs.reject_conditional(concerns_fencing, remarks);
    pairs
}

/// Applications store their own properties too, so only names like these must be understood.
pub(super) fn concerns_fencing(name: &str) -> bool {
    let words = ["fenc", "stonith", "watchdog", "quorum", "symmetric"];
    words
        .iter()
        .any(|word| name.to_ascii_lowercase().contains(word))
}

fn fencing_action(text: &str) -> Option<Action> {
    match text {
        "reboot" => Some(Action::Reboot),
        "off" | "poweroff" => Some(Action::Off),
        _ => None,
    }
}

/// Reads a timeout, in whole seconds.
pub(super) fn timeout_s(
    item: &Item,
    parse_ms: fn(&str) -> Option<u64>,
    remarks: &mut Remarks,
) -> Option<u32> {
    let positive = |text: &str| parse_ms(text).filter(|ms| *ms > 0);
    let timeout_ms = remarks.parse(item, "a duration above 0", positive)?;
    Some(remarks.limit(item, timeout_ms.div_ceil(1000), 1..=TIMEOUT_S_MAX, " s"))
}

pub(super) fn switch<'a>(
    item: Option<&'a Item>,
    remarks: &mut Remarks,
) -> Option<(&'a Item, bool)> {
    let item = item?;
    Some((item, remarks.parse(item, "true or false", values::boolean)?))
}

/// The properties for startup fencing and for SBD.
fn safeguards(settings: &Settings<'_>, draft: &mut Draft, remarks: &mut Remarks) {
    if let Some((item, false)) = switch(settings.get("startup-fencing"), remarks) {
        draft.fence.push(("clean_start", "true".to_owned()));
        let message = "startup-fencing=false became clean_start, which can corrupt data if an \
                       absent node is still running";
        remarks.note(item.place, message);
    }
    match switch(settings.get("have-watchdog"), remarks) {
        Some((item, true)) if !draft.replaces_sbd => remarks.note(
            item.place,
            "have-watchdog: the cluster runs SBD, which needs Pacemaker and groupd. fenced does \
             not rely on it",
        ),
        Some((item, false)) if draft.replaces_sbd => remarks.todo(
            item.place,
            "have-watchdog is false, so sbd did not run in this cluster; check that its file is \
             current, or import without --sbd",
        ),
        Some(_) | None => {}
    }
}

/// The policy for partitions without a majority.
pub(super) fn quorum_policy(settings: &Settings<'_>, draft: &Draft, remarks: &mut Remarks) {
    let is_two_node = draft.has_quorum_option("two_node");
    if let Some(policy) = settings.get("no-quorum-policy") {
        if policy.peek().eq_ignore_ascii_case("ignore") && !is_two_node {
            let message = "no-quorum-policy=ignore is unsafe here: each node without quorum is a \
                           partition of its own, and fenced does not act for it. Choose another \
                           policy; for two nodes, set two_node in [quorum]";
            remarks.todo(policy.cover(), message);
        } else {
            policy.dismiss("only Pacemaker applies it; fenced and the DLM wait for quorum");
        }
    }
}

/// The properties for votes and for fence races.
fn quorum(settings: &Settings<'_>, draft: &mut Draft, remarks: &mut Remarks) {
    let is_two_node = draft.has_quorum_option("two_node");
    settings.dismiss("expected-quorum-votes", "the votes come from corosync.conf");
    let Some(delay) = settings.get("priority-fencing-delay") else {
        return;
    };
    if !is_two_node && !draft.has_quorum_option("last_man_standing") {
        return delay.dismiss("only the majority fences, so there is no fence race");
    }
    let delay_ms = remarks.parse(delay, "a duration", values::interval_ms);
    if let Some(delay_ms) = delay_ms.filter(|delay_ms| *delay_ms > 0) {
        draft.head_start_ms = remarks.limit(delay, delay_ms, 0..=config::DELAY_MS_MAX, " ms");
        let message = "priority-fencing-delay favoured the node with the more important resources. \
                       Here the node with more lockspaces is favoured, and then the one with the \
                       higher fence_priority";
        remarks.note(delay.place, message);
    }
}

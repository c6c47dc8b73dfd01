// SPDX-License-Identifier: GPL-2.0-only
//! The `quorum` section of corosync.conf.

use super::qdevice;
use crate::document::Item;
use crate::document::Settings;
use crate::draft::Draft;
use crate::remarks::Remarks;
use crate::source::Place;
use crate::toml::text;

/// The longest `last_man_standing_window_s` that cluster.toml accepts.
const WINDOW_S_MAX: u32 = 3600;

pub(super) fn translate(root: &Item, draft: &mut Draft, remarks: &mut Remarks) {
    let sections = root.enter("quorum");
    let quorum = Settings::last_wins(&sections);
    match quorum.get("provider") {
        Some(provider) if provider.peek() == "corosync_votequorum" => _ = provider.read(),
        Some(_) => {}
        None => remarks.note(
            Place::NONE,
            "corosync.conf has no quorum provider; here a majority of the votes is always required",
        ),
    }
    let devices = Vec::from_iter(sections.iter().flat_map(|section| section.enter("device")));
    if devices.is_empty() {
        expected_votes(&quorum, draft, remarks);
    } else {
        quorum.dismiss(
            "expected_votes",
            "unlike a quorum device, a witness has no vote",
        );
    }
    options(&quorum, draft, remarks);
    quorum.dismiss(
        "allow_downscale expected_votes_tracking",
        "expected votes change with `cman_tool leave remove` or last_man_standing, and are saved",
    );
    quorum.dismiss(
        "auto_tie_breaker_node last_man_standing_window",
        "the option that it belongs to is off",
    );
    quorum.dismiss("votes", "each node has its own votes");
    qdevice::translate(&devices, draft, remarks);
}

fn expected_votes(quorum: &Settings<'_>, draft: &mut Draft, remarks: &mut Remarks) {
    let Some(item) = quorum.get("expected_votes") else {
        return;
    };
    let sum: u64 = draft.nodes.iter().map(|node| u64::from(node.votes)).sum();
    let Some(expected) = remarks
        .number(item)
        .filter(|votes| u64::from(*votes) != sum)
    else {
        return;
    };
    if (cmand_quorum::majority(expected).into()..u64::from(expected)).contains(&sum) {
        draft.cluster.push(("expected_votes", expected.to_string()));
    } else {
        let message = format!(
            "expected_votes is {expected}, but the listed nodes have {sum} votes; their sum is used"
        );
        remarks.note(item.place, message);
    }
}

fn options(quorum: &Settings<'_>, draft: &mut Draft, remarks: &mut Remarks) {
    let mut flag = |key| {
        let item = quorum.get(key)?;
        Some((item.place, remarks.parse(item, "0 or 1", switch)?))
    };
    let on = |flag: Option<(Place, bool)>| flag.and_then(|(place, is_on)| is_on.then_some(place));
    let mut two_node = on(flag("two_node"));
    let mut breaker = on(flag("auto_tie_breaker"));
    let last_man = on(flag("last_man_standing"));
    let wait_for_all = flag("wait_for_all");

    if let Some(place) = two_node.take_if(|_| breaker.is_some() && last_man.is_none()) {
        let message = "two_node was left out: corosync disables it too if auto_tie_breaker is set";
        remarks.note(place, message);
    }
    if let Some(place) = breaker.take_if(|_| last_man.is_some()) {
        let message = "auto_tie_breaker was left out: with last_man_standing, fencing decides \
                       between the last two nodes";
        remarks.note(place, message);
    }
    match (wait_for_all, two_node, last_man) {
        (Some((_, true)), _, _) | (_, None, None) | (None, Some(_), None) => {}
        (Some((place, false)), _, _) | (None, _, Some(place)) => remarks.note(
            place,
            "two_node and last_man_standing always imply wait_for_all here: the cluster forms only \
             when all nodes are present, or when an operator intervenes",
        ),
    }
    for (key, place) in [
        ("two_node", two_node),
        ("auto_tie_breaker", breaker),
        ("last_man_standing", last_man),
        ("wait_for_all", on(wait_for_all)),
    ] {
        draft.quorum.extend(place.map(|_| (key, "true".to_owned())));
    }
    if breaker.is_some()
        && let Some(item) = quorum.get("auto_tie_breaker_node")
        && let Some(value) = remarks.parse(item, "lowest, highest or ids of nodes", |value| {
            tie_breaker(value, draft)
        })
    {
        draft.quorum.push(("auto_tie_breaker_node", value));
    }
    if last_man.is_some()
        && let Some(item) = quorum.get("last_man_standing_window")
        && let Some(window_ms) = remarks.number(item)
    {
        let window_s = u64::from(window_ms.div_ceil(1000));
        let window_s = remarks.limit(item, window_s, 1..=WINDOW_S_MAX, " s");
        draft
            .quorum
            .push(("last_man_standing_window_s", window_s.to_string()));
    }
}

fn switch(value: &str) -> Option<bool> {
    match value.to_ascii_lowercase().as_str() {
        "yes" | "on" | "true" => Some(true),
        "no" | "off" | "false" => Some(false),
        number => number.parse::<u8>().ok().map(|number| number != 0),
    }
}

/// The value of `auto_tie_breaker_node`, with the ids that the nodes have now.
fn tie_breaker(value: &str, draft: &Draft) -> Option<String> {
    if ["lowest", "highest"].contains(&value) {
        return Some(text(value));
    }
    let ids = value.split_whitespace().map(|word| {
        let old = word.parse().ok()?;
        let node = draft
            .nodes
            .iter()
            .find(|node| node.old_ids.contains(&old))?;
        Some(node.id.to_string())
    });
    let ids: Vec<String> = ids.collect::<Option<_>>()?;
    (!ids.is_empty()).then(|| format!("[{}]", ids.join(", ")))
}

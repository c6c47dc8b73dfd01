// SPDX-License-Identifier: GPL-2.0-only
//! The fence race of two nodes: which one survives, and how long the other one waits.
//!
//! In the stock stack both nodes start to fence at once, and delays decide the race. Here one node
//! always waits for `tie_delay_ms`. The old delays
//! therefore become a `fence_priority` and a `tie_delay_ms`, or the wrong node could survive.

use cmand_config as config;
use cmand_config::stock_timing;

use crate::draft::Device;
use crate::draft::Draft;
use crate::draft::Node;
use crate::remarks::Remarks;
use crate::source::Place;

pub(super) fn translate(draft: &mut Draft, remarks: &mut Remarks) {
    let is_two_node = draft.has_quorum_option("two_node");
    let has_ties = is_two_node || draft.has_quorum_option("last_man_standing");
    let has_methods = draft.nodes.iter().any(|node| !node.methods.is_empty());
    if !has_ties || !(has_methods || draft.replaces_sbd) {
        return;
    }
    let head_start_ms = draft.head_start_ms.max(prefer_delayed_node(draft, remarks));
    let detection_ms = draft.detection_ms.unwrap_or(config::DETECTION_MS);
    if head_start_ms == 0 && !has_methods {
        return;
    }
    // The preferred node serves its own method's delay first.
    let delays = draft
        .nodes
        .iter()
        .map(|node| delay_ms(node, &draft.devices).1);
    let own_delay_ms = delays.max().unwrap_or(0);
    let tie_delay_ms = stock_timing::tie_delay_ms(head_start_ms.into(), detection_ms)
        .saturating_add(own_delay_ms)
        .min(config::DELAY_MS_MAX);
    draft.fence.push(("tie_delay_ms", tie_delay_ms.to_string()));
    let message = format!(
        "in a fence race, the node that is not preferred waits for tie_delay_ms. That covers the \
         old head start of {head_start_ms} ms, but at least 5 s, and the fencing delay. If a \
         device takes longer to switch a node off, raise it, or both nodes can be reset"
    );
    remarks.note(Place::NONE, message);
}

/// Gives the higher priority to the one of two voters whose fencing was delayed longer. Returns
/// the difference.
fn prefer_delayed_node(draft: &mut Draft, remarks: &mut Remarks) -> u32 {
    let mut voters: Vec<&mut Node> = draft.nodes.iter_mut().filter(|n| n.votes > 0).collect();
    let [one, two] = &mut voters[..] else {
        return 0;
    };
    // How much longer the fencing of the first node was delayed.
    let lead_ms = |of: &dyn Fn(&Node) -> u32| i64::from(of(one)) - i64::from(of(two));
    let by_methods = lead_ms(&|node| {
        let (shortest_ms, longest_ms) = delay_ms(node, &draft.devices);
        shortest_ms.midpoint(longest_ms)
    });
    let by_sbd = lead_ms(&|node| node.sbd_delay_ms);
    if by_methods.signum() * by_sbd.signum() < 0 {
        let message = "the delays of sbd and of the other fence devices protect different nodes; \
                       check which one should have the higher fence_priority";
        remarks.todo(Place::NONE, message);
    }
    let lead_ms = if by_methods == 0 { by_sbd } else { by_methods };
    if lead_ms != 0 {
        (one.wins_ties, two.wins_ties) = (lead_ms > 0, lead_ms < 0);
        let message = format!(
            "fencing of {} is delayed, so it won fence races. It has the higher fence_priority, \
             but a node that uses more lockspaces goes before it",
            if one.wins_ties { &one.name } else { &two.name }
        );
        remarks.note(Place::NONE, message);
    }
    u32::try_from(lead_ms.abs()).unwrap_or(u32::MAX)
}

/// The shortest and longest delay before a node is fenced, including the agents' `delay` option.
fn delay_ms(node: &Node, devices: &[Device]) -> (u32, u32) {
    let mut total = (0_u32, 0_u32);
    // A method that waits for a crash dump fails in a race, and the next one decides.
    for method in &node.methods {
        let own = method.uses.iter().filter_map(|used| {
            let of_device = || devices[used.device].options.get("delay");
            let seconds = used.options.get("delay").or_else(of_device)?;
            seconds.trim().parse::<u32>().ok()
        });
        let own_ms = own.fold(0, u32::saturating_add).saturating_mul(1000);
        total.0 = total
            .0
            .saturating_add(own_ms)
            .saturating_add(method.delay_base_ms);
        total.1 = total
            .1
            .saturating_add(own_ms)
            .saturating_add(method.delay_max_ms);
        let mut kinds = method.uses.iter().map(|used| devices[used.device].kind);
        if kinds.any(|kind| kind == fence_agent::Kind::Power) {
            break;
        }
    }
    total
}

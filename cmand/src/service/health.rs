// SPDX-License-Identifier: GPL-2.0-only
//! Collects the health warnings, and builds the reply to `health`.

use cluster_rt::config::Config;
use cluster_rt::config::Watchdog;
use cmand_client::health::Health;
use cmand_client::health::Topic;
use cmand_core::NodeId;
use cmand_core::Status;
use cmand_core::changes;
use cmand_core::changes::Changes;
use cmand_core::event::Warning;

/// `armed`: the watchdog settings with which this process has started.
pub(super) fn warnings(
    me: NodeId,
    core: &Status,
    changes: &Changes<Config>,
    armed: Option<&Watchdog>,
) -> Vec<(Topic, String)> {
    let mut all = Vec::from_iter(core.warnings.iter().map(|it| (topic(it), it.to_string())));
    let stale = watchdog_warning(me, core, &changes.active().settings, armed);
    all.extend(stale.map(|it| (Topic::Watchdog, it)));
    if let Some(host) = changes
        .active()
        .settings
        .witness_host()
        .filter(|it| it.id == me.0)
    {
        let text = format!(
            "the witness runs on {}, and so fails with it; move it",
            host.name
        );
        all.push((Topic::Witness, text));
    }
    for warning in changes.warnings() {
        let is_key = matches!(warning, changes::Warning::KeyNotSaved(_));
        let topic = if is_key { Topic::Key } else { Topic::Config };
        all.push((topic, warning.to_string()));
    }
    all
}

fn topic(warning: &Warning) -> Topic {
    match warning {
        Warning::ClientUnresponsive { .. }
        | Warning::DaemonUnresponsive { .. }
        | Warning::DlmConnectionDead { .. }
        | Warning::EvictionPending { .. }
        | Warning::EvictionWithheld { .. } => Topic::Eviction,
        Warning::StorageFailed { .. } | Warning::StorageSlow { .. } => Topic::Storage,
        Warning::NotAdmitted { .. } => Topic::Admission,
        Warning::InTreeModule { .. } => Topic::Module,
        Warning::LinkFaulty { .. } => Topic::Link,
        Warning::SmallMtu { .. } | Warning::SmallMtuOnLink { .. } => Topic::Mtu,
        Warning::ObsoleteKey { .. } | Warning::UnknownKey { .. } | Warning::FormerKey { .. } => {
            Topic::Key
        }
        Warning::VotesUncounted { .. } => Topic::Votes,
    }
}

/// Names the members whose watchdog differs from the configured one. A peer's longer timeout may be
/// due to its driver, so only that node itself reports it.
fn watchdog_warning(
    me: NodeId,
    core: &Status,
    config: &Config,
    own: Option<&Watchdog>,
) -> Option<String> {
    let device = |it: &Watchdog| (it.device_name(), it.terms);
    let is_own_stale = own.map(device) != config.watchdog.as_ref().map(device);
    let stale = config.nodes.iter().filter(|node| {
        let id = NodeId(node.id);
        let Some(known) = core.nodes.get(&id).filter(|it| it.member) else {
            return false;
        };
        let is_current = match (known.armed, &config.watchdog) {
            (Some(armed), Some(wanted)) => wanted.is_in_effect(&node.name, armed),
            (armed, wanted) => armed.is_none() && wanted.is_none(),
        };
        !is_current || id == me && is_own_stale
    });
    let names = stale.map(|node| node.name.as_str());
    let names = Vec::from_iter(names).join(", ");
    (!names.is_empty()).then(|| {
        format!(
            "a change of [watchdog] is not yet in effect on {names}, so fencing may fail: restart \
             the daemons there, one node at a time"
        )
    })
}

/// Sets the fields that follow from the members and the configuration. `own` is this node, and
/// whether its witness is ready.
pub(super) fn add_margins(
    health: &mut Health,
    own: (NodeId, bool),
    core: &Status,
    config: &Config,
) {
    let members = core.nodes.iter().filter(|(_, it)| it.member && it.heard);
    let members: Vec<NodeId> = members.map(|(node, _)| *node).collect();
    let can_ask = |node: NodeId| match node == own.0 {
        true => own.1,
        false => !health.lacks_witness(node),
    };
    let margins = config.margins(&members, can_ask);
    let indispensable = margins
        .losses
        .iter()
        .filter(|(_, survival)| survival.is_none());
    let name = |(node, _): &(NodeId, _)| Some(config.node(node.0)?.name.clone());
    health.indispensable = indispensable.filter_map(name).collect();
    // Two nodes survive one failure by fencing.
    let survives_one = core.quorate && health.indispensable.is_empty();
    let unfenceable = config
        .nodes
        .iter()
        .filter(|node| !config.has_fence_method(node));
    health.detection_ms = config.cluster.detection_ms.into();
    health.losses_survived = margins.tolerated.max(survives_one.into());
    health.fencing_enabled = config.fence.enabled;
    health.unfenceable = unfenceable.map(|it| it.name.clone()).collect();
}

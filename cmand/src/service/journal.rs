// SPDX-License-Identifier: GPL-2.0-only
//! Derives the public events from the core's effects.
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "an event is private unless it is listed"
)]

use cluster_rt::config::Config;
use cluster_rt::events::Event;
use cluster_rt::events::Kind;
use cluster_rt::events::publish;
use cmand_client::Departure;
use cmand_core::Effect;
use cmand_core::Event as Core;
use cmand_core::NodeId;
use cmand_core::View;
use cmand_core::changes;
use cmand_core::changes::File;

#[derive(Default)]
pub(super) struct Journal {
    is_quorate: bool,
}

impl Journal {
    pub(super) fn record(&mut self, effect: &Effect, me: NodeId, file: &File<Config>) {
        let (kind, node, text) = match effect {
            Effect::View(view) => return record_view(view, file),
            Effect::Quorum {
                quorate, reason, ..
            } if *quorate != self.is_quorate => {
                self.is_quorate = *quorate;
                match quorate {
                    true => (Kind::QuorumGained, me, "is quorate".to_owned()),
                    false => (Kind::QuorumLost, me, format!("is inquorate: {reason}")),
                }
            }
            Effect::Expelled { reason } => (Kind::Expelled, me, format!("must be reset: {reason}")),
            Effect::Rejoining { reason, .. } => (Kind::Expelled, me, format!("rejoins: {reason}")),
            Effect::Event(Core::NodeReachable { node }) => {
                (Kind::NodeReachable, *node, "is reachable".to_owned())
            }
            Effect::Event(Core::NodeUnreachable { node, silent_ms }) => {
                let text = format!("is unreachable; its last heartbeat was {silent_ms} ms ago");
                (Kind::NodeUnreachable, *node, text)
            }
            Effect::Event(Core::HeartbeatLate {
                node, silent_ms, ..
            }) => (
                Kind::HeartbeatLate,
                *node,
                format!("was silent for {silent_ms} ms"),
            ),
            Effect::Event(Core::Paused { paused_ms }) => (
                Kind::HeartbeatLate,
                me,
                format!("was paused for {paused_ms} ms"),
            ),
            Effect::Event(event) => return record_verbatim(event),
            _ => return,
        };
        publish(Event::about(kind, node.0, &file.name(node), &text));
    }
}

fn record_view(view: &View, file: &File<Config>) {
    let number = view.number;
    let names = Vec::from_iter(view.members.iter().map(|it| file.name(it.node))).join(", ");
    publish(Event::new(Kind::View, format!("view {number}: {names}")));
    let departed = view.departed.iter().map(|gone| match gone.why {
        Departure::Left => (Kind::NodeLeft, gone.member.node, "left"),
        _ => (Kind::NodeFailed, gone.member.node, "failed"),
    });
    let joined = view
        .joined
        .iter()
        .map(|node| (Kind::NodeJoined, *node, "joined"));
    for (kind, node, verb) in departed.chain(joined) {
        publish(Event::about(kind, node.0, &file.name(node), verb));
    }
}

fn record_verbatim(event: &Core) {
    let kind = match event {
        Core::WarningRaised { .. }
        | Core::MismatchFound { .. }
        | Core::QuorumConflict { .. }
        | Core::FencingRefuted { .. }
        | Core::FencedBootRunning { .. }
        | Core::NodeBarred { .. } => Kind::Warning,
        Core::ClientRecovered { .. }
        | Core::DaemonsRecovered { .. }
        | Core::DlmRecovered { .. }
        | Core::MtuRecovered { .. }
        | Core::LinkRecovered { .. }
        | Core::StorageRecovered => Kind::WarningCleared,
        Core::WitnessAsked { .. } | Core::WitnessGranted { .. } | Core::WitnessRefused { .. } => {
            Kind::Witness
        }
        Core::WindowOpened { .. } | Core::WindowClosed => Kind::Maintenance,
        Core::KeyActivated { .. } => Kind::ConfigChanged,
        _ => return,
    };
    publish(Event::new(kind, event.to_string()));
}

/// Rejections stay private, because their reasons can quote the file.
pub(super) fn record_change(event: &changes::Event, version: u32) {
    publish(match event {
        changes::Event::ConfigActivated(_) => Event::new(
            Kind::ConfigChanged,
            format!("configuration version {version} is active"),
        ),
        changes::Event::Warning(warning) => Event::new(Kind::Warning, warning.to_string()),
        _ => return,
    });
}

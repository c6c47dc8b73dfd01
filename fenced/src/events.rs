// SPDX-License-Identifier: GPL-2.0-only
//! Derives the public events from the domain's effects. Agents' errors have no secrets.

use cluster_rt::events;
use cluster_rt::events::Event;
use cluster_rt::events::Kind;
use fenced_core::Effect;
use fenced_core::NodeId;
use fenced_core::victim::How;

use crate::settings::Settings;

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "an effect is private unless it is listed"
)]
pub(crate) fn record(effect: &Effect, settings: &Settings) {
    let (kind, node, by, text) = match effect {
        Effect::Accused { node, reason } => (
            Kind::FenceRequired,
            node,
            None,
            format!("must be fenced: {reason}"),
        ),
        Effect::ResetRequested { node } => {
            let text = "is expelled, and must be reset to restore quorum".to_owned();
            (Kind::FenceRequired, node, None, text)
        }
        Effect::TieOpened { node, delay_ms } => {
            let text = format!("must be fenced to resolve a tie, after {delay_ms} ms");
            (Kind::FenceRequired, node, None, text)
        }
        Effect::Announced { node, run, step } => return attempt(*node, run.by, step, settings),
        Effect::Failed { node, run, error } => return failure(*node, run.by, error, settings),
        Effect::Cleared { node, record } => {
            let by = settings.name(record.by);
            let text = match record.how {
                How::Agent => format!("was fenced by {by}"),
                How::Member => "needs no fencing: it has rebooted and joined".to_owned(),
                How::Override => format!("was acknowledged as off by an operator on {by}"),
            };
            (Kind::Fenced, node, Some(record.by), text)
        }
        Effect::Returned { node, record } => {
            let text = "is still running although fencing reported success".to_owned();
            (Kind::FenceFailed, node, Some(record.by), text)
        }
        _ => return,
    };
    publish(kind, *node, by, &text, settings);
}

pub(crate) fn attempt(node: NodeId, by: NodeId, step: &str, settings: &Settings) {
    let text = format!("is being fenced by {}: {step}", settings.name(by));
    publish(Kind::FenceAttempt, node, Some(by), &text, settings);
}

pub(crate) fn failure(node: NodeId, by: NodeId, error: &str, settings: &Settings) {
    let text = format!("could not be fenced by {}: {error}", settings.name(by));
    publish(Kind::FenceFailed, node, Some(by), &text, settings);
}

pub(crate) fn method_failure(node: NodeId, name: &str, method: &str, error: &str) {
    let text = format!("was not fenced by method {method}: {error}");
    events::publish(Event::about(Kind::FenceMethodFailed, node.0, name, &text));
}

pub(crate) fn device(device: &fenced_client::Device) {
    let (name, failure) = (&device.name, &device.failure);
    events::publish(match device.answers {
        true => Event::new(
            Kind::WarningCleared,
            format!("fence device {name} responds"),
        ),
        false => Event::new(
            Kind::Warning,
            format!("fence device {name} fails: {failure}"),
        ),
    });
}

fn publish(kind: Kind, node: NodeId, by: Option<NodeId>, text: &str, settings: &Settings) {
    events::publish(Event {
        by: by.map(|by| by.0),
        ..Event::about(kind, node.0, settings.name(node), text)
    });
}

// SPDX-License-Identifier: GPL-2.0-only
//! Derives the public events from the core's effects and the kernel's reports.

use cluster_rt::events;
use cluster_rt::events::Event;
use cluster_rt::events::Kind;
use dlm_controld_core::Effect;
use dlm_controld_core::Notice;

pub(crate) fn record(effect: &Effect) {
    if let Effect::Notice(Notice::Changing {
        lockspace, members, ..
    }) = effect
    {
        let ids = Vec::from_iter(members.iter().map(|node| node.0));
        let text = format!("the members are changing to {ids:?}");
        events::publish(about(Kind::LockspaceChanged, lockspace, &text));
    } else if let Effect::Start(start) = effect {
        events::publish(Event {
            failed: start.failed.iter().map(|node| node.0).collect(),
            ..about(Kind::RecoveryStarted, &start.lockspace, "recovery started")
        });
    }
}

pub(crate) fn recovered(lockspace: &str) {
    let text = "recovered; locks are granted again";
    events::publish(about(Kind::RecoveryDone, lockspace, text));
}

fn about(kind: Kind, lockspace: &str, text: &str) -> Event {
    Event {
        lockspace: Some(lockspace.to_owned()),
        ..Event::new(kind, format!("lockspace {lockspace}: {text}"))
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Runs the core's deadlock detector for each configured lockspace.

use std::collections::BTreeMap;
use std::time::Duration;

use dlm_controld_core::deadlock::Answer;
use dlm_controld_core::deadlock::Detector;

use super::local::Local;
use super::module::warn;
use super::peers::Peers;
use super::readers::Question;
use super::watched::Watched;
use crate::plock::reader::since;

/// Searches the watched lockspaces, one at a time. Never returns.
pub(super) async fn search(local: &Local, peers: &Peers) {
    let (mut changes, mut detectors) = (local.watched.clone(), BTreeMap::new());
    loop {
        let Watched { epochs, wait_ms } = changes.borrow_and_update().clone();
        detectors.retain(|name, _| epochs.contains_key(name));
        for (name, epoch) in epochs {
            let detector = detectors.entry(name.clone());
            let detector = detector.or_insert_with(|| Detector::new(local.node, &name));
            let mut next = detector.handle_timeout(since(local.begun), Some(epoch), wait_ms);
            while let Some(question) = next {
                let members = question.members().clone();
                let answers = peers.ask(members, &Question::Deadlock(question)).await;
                if let Some(node) = answers.silent.first() {
                    warn(&name, &format!("node {node} did not answer"));
                }
                next = detector.handle_answers(since(local.begun), &Answer::decode_all(&answers));
            }
        }
        let due = detectors.values().filter_map(Detector::next_timeout).min();
        let at = local.begun + Duration::from_millis(due.map_or(0, |due| due.0));
        tokio::select! {
            Ok(()) = changes.changed() => {}
            () = tokio::time::sleep_until(at.into()), if due.is_some() => {}
            else => std::future::pending().await,
        }
    }
}

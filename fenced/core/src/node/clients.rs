// SPDX-License-Identifier: GPL-2.0-only
//! The subscribers, and the critical clients, whose failure gets this node fenced.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use super::context::Context;
use super::io::Output;
use crate::domain::State;

#[derive(Debug, Default)]
pub(super) struct Clients {
    subscribers: BTreeSet<u64>,
    /// The reason for the fencing, and the client's number of lockspaces.
    critical: BTreeMap<u64, (String, u32)>,
    /// The last published state, and whether unfencing was pending.
    published: (State, bool),
}

impl Clients {
    pub(super) fn subscribers(&self) -> &BTreeSet<u64> {
        &self.subscribers
    }

    pub(super) fn critical_reason(&self) -> Option<&str> {
        Some(&self.critical.values().next()?.0)
    }

    pub(super) fn subscribe(&mut self, cx: &mut Context, client: u64) {
        self.subscribers.insert(client);
        cx.out.push(self.state_for(client));
    }

    pub(super) fn set_critical(
        &mut self,
        cx: &mut Context,
        client: u64,
        new: Option<(String, u32)>,
    ) {
        self.critical.remove(&client);
        self.critical.extend(new.map(|it| (client, it)));
        let counts = self.critical.values().map(|(_, lockspaces)| *lockspaces);
        cx.domain
            .use_lockspaces(counts.fold(0, u32::saturating_add), &mut cx.effects);
    }

    pub(super) fn reason_of(&self, client: u64) -> Option<String> {
        Some(self.critical.get(&client)?.0.clone())
    }

    pub(super) fn remove(&mut self, cx: &mut Context, client: u64) {
        self.subscribers.remove(&client);
        self.set_critical(cx, client, None);
    }

    pub(super) fn publish(&mut self, cx: &mut Context, awaits_unfencing: bool) {
        let new = (cx.domain.state(), awaits_unfencing);
        if new != self.published {
            self.published = new;
            cx.out
                .extend(self.subscribers.iter().map(|it| self.state_for(*it)));
        }
    }

    fn state_for(&self, client: u64) -> Output {
        let (state, awaits_unfencing) = self.published.clone();
        Output::State {
            client,
            state,
            awaits_unfencing,
        }
    }
}

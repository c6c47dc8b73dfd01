// SPDX-License-Identifier: GPL-2.0-only
//! The subscribers, and the critical clients, whose failure gets this node fenced.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use super::context::Context;
use super::io::Output;
use crate::NodeId;
use crate::domain::State;

/// What subscribers are told; see [`Output::State`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct News {
    pub(super) state: State,
    pub(super) awaits_unfencing: bool,
    pub(super) stopping: Vec<NodeId>,
}

#[derive(Debug, Default)]
pub(super) struct Clients {
    subscribers: BTreeSet<u64>,
    /// The clients whose end gets this node fenced, each with its reason.
    critical: BTreeMap<u64, String>,
    published: News,
}

impl Clients {
    pub(super) fn subscribers(&self) -> &BTreeSet<u64> {
        &self.subscribers
    }

    pub(super) fn critical_reason(&self) -> Option<&str> {
        self.critical.values().next().map(String::as_str)
    }

    pub(super) fn subscribe(&mut self, cx: &mut Context, client: u64) {
        self.subscribers.insert(client);
        cx.out.push(self.state_for(client));
    }

    pub(super) fn set_critical(&mut self, client: u64, reason: Option<String>) {
        match reason {
            Some(reason) => self.critical.insert(client, reason),
            None => self.critical.remove(&client),
        };
    }

    pub(super) fn reason_of(&self, client: u64) -> Option<String> {
        self.critical.get(&client).cloned()
    }

    pub(super) fn remove(&mut self, client: u64) {
        self.subscribers.remove(&client);
        self.critical.remove(&client);
    }

    pub(super) fn publish(&mut self, cx: &mut Context, news: News) {
        if news != self.published {
            self.published = news;
            cx.out
                .extend(self.subscribers.iter().map(|it| self.state_for(*it)));
        }
    }

    fn state_for(&self, client: u64) -> Output {
        let news = self.published.clone();
        Output::State {
            client,
            state: news.state,
            awaits_unfencing: news.awaits_unfencing,
            stopping: news.stopping,
        }
    }
}

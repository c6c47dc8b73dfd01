// SPDX-License-Identifier: GPL-2.0-only
//! What every layer receives with an input: the time, the active configuration and an output.

use std::collections::BTreeMap;

use cmand_quorum::Rule;

use crate::Config;
use crate::Effect;
use crate::Event;
use crate::Instant;
use crate::Member;
use crate::NodeId;
use crate::Sink;
use crate::event::Named;

/// The current time and configuration.
#[derive(Clone, Copy)]
pub(crate) struct Env<'a> {
    pub(crate) now: Instant,
    pub(crate) config: &'a ActiveConfig,
}

impl Env<'_> {
    /// Whether `at` is less than a detection time ago.
    pub(crate) fn is_recent(self, at: Instant) -> bool {
        self.now.since(at) < self.config.detection_ms
    }
}

/// The active configuration, with its digests and its quorum rule cached.
#[derive(Debug)]
pub(crate) struct ActiveConfig {
    config: Config,
    digest: u64,
    votes_digest: u64,
    rule: Rule,
}

impl ActiveConfig {
    pub(crate) fn new(config: Config) -> Self {
        assert!(
            !(config.is_permissive && config.has_fencing),
            "a cluster that can have lockspaces is never permissive"
        );
        Self {
            digest: config.digest(),
            votes_digest: config.majorities(),
            rule: config.rule(),
            config,
        }
    }

    pub(crate) fn at(&self, now: Instant) -> Env<'_> {
        Env { now, config: self }
    }

    /// See [`Config::digest`].
    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    /// See [`Config::majorities`].
    pub(crate) fn majorities(&self) -> u64 {
        self.votes_digest
    }

    pub(crate) fn rule(&self) -> &Rule {
        &self.rule
    }

    /// Overrides the detection time during a change. The digest still covers the configured one.
    pub(crate) fn set_detection_ms(&mut self, detection_ms: u64) {
        self.config.detection_ms = detection_ms;
    }

    pub(crate) fn advance_incarnation(&mut self) {
        self.config.incarnation.0 = self.incarnation.0.wrapping_add(1);
    }

    pub(crate) fn me(&self) -> Member {
        Member {
            node: self.node,
            incarnation: self.incarnation,
            boot: self.boot,
        }
    }

    pub(crate) fn named(&self, id: NodeId) -> Named {
        let name = self.name(id).to_owned();
        Named { id, name }
    }

    /// The names of `nodes`, separated by commas.
    pub(crate) fn names(&self, nodes: impl Iterator<Item = NodeId>) -> String {
        Vec::from_iter(nodes.map(|node| self.name(node))).join(", ")
    }

    /// The configured nodes except this one.
    pub(crate) fn others(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.keys().copied().filter(|node| *node != self.node)
    }

    pub(crate) fn is_peer(&self, node: NodeId) -> bool {
        node != self.node && self.nodes.contains_key(&node)
    }
}

impl std::ops::Deref for ActiveConfig {
    type Target = Config;

    fn deref(&self) -> &Config {
        &self.config
    }
}

/// Event counts by [`Event::counter`].
pub(crate) type Counters = BTreeMap<&'static str, u64>;

/// Passes effects to the caller's sink, and counts events.
pub(crate) struct Output<'a> {
    sink: &'a mut dyn Sink,
    counters: &'a mut Counters,
}

impl<'a> Output<'a> {
    pub(crate) fn new(sink: &'a mut dyn Sink, counters: &'a mut Counters) -> Self {
        Self { sink, counters }
    }

    pub(crate) fn push(&mut self, effect: Effect) {
        self.sink.push(effect);
    }

    pub(crate) fn report(&mut self, event: Event) {
        self.count(&event);
        self.push(Effect::Event(event));
    }

    /// Counts an event that is too frequent to report.
    pub(crate) fn count(&mut self, event: &Event) {
        if let Some(name) = event.counter() {
            *self.counters.entry(name).or_default() += 1;
        }
    }
}

/// Enforces a minimum interval between repetitions of an action.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Throttle(Option<Instant>);

impl Throttle {
    /// Whether the action is allowed now. If so, the next interval starts.
    pub(crate) fn admit(&mut self, now: Instant, interval_ms: u64) -> bool {
        let is_due = self.0.is_none_or(|at| now.since(at) >= interval_ms);
        if is_due {
            self.0 = Some(now);
        }
        is_due
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Liveness probes, which verify that a node has stopped after a fence agent reported success.
//!
//! A node is alive if it echoes a heartbeat sent after the probe began. It has stopped if it was
//! already silent, or stays silent for two heartbeat intervals.

use std::collections::BTreeMap;

use crate::BootId;
use crate::Effect;
use crate::Event;
use crate::Instant;
use crate::NodeId;
use crate::RequestError;
use crate::env::Env;
use crate::env::Output;
use crate::wire::Heartbeat;

/// The most outstanding probes.
const LIMIT: usize = 64;

/// When each boot last proved that it runs, until it has been silent for long enough.
type Proofs = BTreeMap<(NodeId, BootId), Instant>;

#[derive(Debug)]
struct Probe {
    token: u64,
    node: NodeId,
    /// `None` means any boot, for a node that was never seen.
    boot: Option<BootId>,
    since: Instant,
}

impl Probe {
    fn matches(&self, node: NodeId, boot: BootId) -> bool {
        self.node == node && self.boot.is_none_or(|it| it == boot)
    }

    fn is_silent(&self, env: Env, proofs: &Proofs) -> bool {
        let mut own = proofs
            .iter()
            .filter(|((node, boot), _)| self.matches(*node, *boot));
        own.all(|(_, at)| has_timed_out(env, *at))
    }

    fn answer(&self, alive: bool, out: &mut Output) {
        let token = self.token;
        out.push(Effect::Probed { token, alive });
    }
}

fn has_timed_out(env: Env, since: Instant) -> bool {
    env.now.since(since) >= env.config.interval_ms() * 2
}

#[derive(Debug, Default)]
pub(super) struct Probes {
    open: Vec<Probe>,
    proofs: Proofs,
}

impl Probes {
    pub(super) fn start(
        &mut self,
        env: Env,

        token: u64,
        (node, boot): (NodeId, Option<BootId>),
        out: &mut Output,
    ) -> Result<(), RequestError> {
        if self.open.len() >= LIMIT {
            return Err(RequestError::Full);
        }
        let probe = Probe {
            token,
            node,
            boot,
            since: env.now,
        };
        if probe.is_silent(env, &self.proofs) {
            probe.answer(false, out);
        } else {
            self.open.push(probe);
        }
        Ok(())
    }

    pub(super) fn note_proof(
        &mut self,
        now: Instant,
        node: NodeId,
        beat: &Heartbeat,
        out: &mut Output,
    ) {
        self.proofs.insert((node, beat.boot), now);
        let echo = Instant(beat.echo.1);
        let is_answered = |it: &mut Probe| it.matches(node, beat.boot) && echo >= it.since;
        for probe in self.open.extract_if(.., is_answered) {
            probe.answer(true, out);
            out.report(Event::FencingRefuted { node });
        }
    }

    pub(super) fn expire(&mut self, env: Env, out: &mut Output) {
        self.proofs.retain(|_, at| !has_timed_out(env, *at));
        let is_over =
            |it: &mut Probe| has_timed_out(env, it.since) && it.is_silent(env, &self.proofs);
        for probe in self.open.extract_if(.., is_over) {
            probe.answer(false, out);
        }
    }

    /// Discounts the silence during a local pause.
    pub(super) fn restart_timers(&mut self, now: Instant) {
        self.open.iter_mut().for_each(|probe| probe.since = now);
        self.proofs.values_mut().for_each(|at| *at = now);
    }
}

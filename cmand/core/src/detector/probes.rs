// SPDX-License-Identifier: GPL-2.0-only
//! Liveness probes, which verify that a node has stopped after a fence agent reported success.
//!
//! A node is alive if it echoes a heartbeat sent after the probe began. It has stopped if two
//! heartbeat intervals have passed since its last proof.

use std::collections::BTreeMap;

use crate::BootId;
use crate::Config;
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

    /// When the node counts as stopped, unless another proof arrives.
    fn silent_at(&self, config: &Config, proofs: &Proofs) -> Instant {
        let own = proofs
            .iter()
            .filter(|((node, boot), _)| self.matches(*node, *boot));
        let last = own.map(|(_, at)| at.after(config.stopped_ms())).max();
        last.unwrap_or(self.since)
    }

    fn answer(&self, alive: bool, out: &mut Output) {
        let token = self.token;
        out.push(Effect::Probed { token, alive });
    }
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
        if probe.silent_at(env.config, &self.proofs) <= env.now {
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

    pub(super) fn deadline(&self, config: &Config) -> Option<Instant> {
        let deadlines = self
            .open
            .iter()
            .map(|probe| probe.silent_at(config, &self.proofs));
        deadlines.min()
    }

    pub(super) fn expire(&mut self, env: Env, out: &mut Output) {
        self.proofs
            .retain(|_, at| env.now.since(*at) < env.config.stopped_ms());
        let is_over = |probe: &mut Probe| probe.silent_at(env.config, &self.proofs) <= env.now;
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

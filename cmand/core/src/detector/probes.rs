// SPDX-License-Identifier: GPL-2.0-only
//! Liveness probes, which verify that a node has stopped after a fence agent reported success.
//!
//! A node is alive if it echoes a heartbeat sent after the probe began. It has stopped if it was
//! already silent, or stays silent for two heartbeat intervals.

use std::collections::BTreeMap;

use super::record::Record;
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

type Records = BTreeMap<NodeId, Record>;

#[derive(Debug)]
struct Probe {
    token: u64,
    node: NodeId,
    /// `None` means any boot, for a node that was never seen.
    boot: Option<BootId>,
    since: Instant,
}

impl Probe {
    fn matches(&self, beat: &Heartbeat) -> bool {
        self.boot.is_none_or(|boot| boot == beat.boot)
    }

    fn is_silent(&self, env: Env, records: &Records) -> bool {
        // An unknown boot may be the probed one.
        let may_match = |record: &&Record| record.newest().is_none_or(|(_, it)| self.matches(it));
        let record = records.get(&self.node).filter(may_match);
        let proven_at = record.and_then(Record::proven_at);
        proven_at.is_none_or(|at| has_timed_out(env, at))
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
pub(super) struct Probes(Vec<Probe>);

impl Probes {
    pub(super) fn start(
        &mut self,
        env: Env,
        records: &Records,
        token: u64,
        (node, boot): (NodeId, Option<BootId>),
        out: &mut Output,
    ) -> Result<(), RequestError> {
        if self.0.len() >= LIMIT {
            return Err(RequestError::Full);
        }
        let probe = Probe {
            token,
            node,
            boot,
            since: env.now,
        };
        if probe.is_silent(env, records) {
            probe.answer(false, out);
        } else {
            self.0.push(probe);
        }
        Ok(())
    }

    pub(super) fn note_proof(&mut self, node: NodeId, beat: &Heartbeat, out: &mut Output) {
        let echo = Instant(beat.echo.1);
        let is_answered = |it: &mut Probe| it.node == node && it.matches(beat) && echo >= it.since;
        for probe in self.0.extract_if(.., is_answered) {
            probe.answer(true, out);
            out.report(Event::FencingRefuted { node });
        }
    }

    pub(super) fn expire(&mut self, env: Env, records: &Records, out: &mut Output) {
        let is_over = |it: &mut Probe| has_timed_out(env, it.since) && it.is_silent(env, records);
        for probe in self.0.extract_if(.., is_over) {
            probe.answer(false, out);
        }
    }

    /// Discounts the silence during a local pause.
    pub(super) fn restart_timers(&mut self, now: Instant) {
        self.0.iter_mut().for_each(|probe| probe.since = now);
    }
}

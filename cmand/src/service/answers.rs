// SPDX-License-Identifier: GPL-2.0-only
//! Asks clients that are members of groups whether they work, and tells the core who answered.
//!
//! A daemon that is stopped or hangs keeps its socket, and whatever its group waits for waits with
//! it. The core decides the consequences of that silence, using the findings of the other nodes
//! too.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_rt::server::ClientId;
use tokio::time::Instant;

use crate::Error;
use crate::engine::Command;
use crate::engine::Engine;

/// Questions in each limit: one late answer is no silence.
const QUESTIONS: u32 = 10;

/// The clients to ping, and the time of the next ping.
#[derive(Debug)]
pub(super) struct Answers {
    interval: Duration,
    next: Instant,
    /// Clients that said that they answer.
    willing: BTreeSet<ClientId>,
}

impl Answers {
    /// `limit_ms`: a client that is silent for so long speaks against its node.
    pub(super) fn new(limit_ms: u32) -> Self {
        Self {
            interval: Duration::from_millis(limit_ms.into()) / QUESTIONS,
            next: Instant::now(),
            willing: BTreeSet::new(),
        }
    }

    /// Another limit from now on.
    pub(super) fn set_limit(&mut self, limit_ms: u32) {
        self.interval = Duration::from_millis(limit_ms.into()) / QUESTIONS;
        self.next = Instant::now();
    }

    /// From now on this client is asked whether it works: it said that it answers.
    pub(super) fn promise(&mut self, client: ClientId) {
        self.willing.insert(client);
    }

    /// When the next questions are due. Safe to cancel.
    pub(super) async fn due(&self) {
        tokio::time::sleep_until(self.next).await;
    }

    /// The clients to ask now: of those that answer, the members of groups.
    pub(super) fn ask(&mut self, owners: &BTreeSet<ClientId>) -> Vec<ClientId> {
        self.next = Instant::now() + self.interval;
        self.willing.intersection(owners).copied().collect()
    }

    /// A client is gone, or a member of no group any more.
    pub(super) fn released(&self, engine: &Engine, client: ClientId) -> Result<(), Error> {
        if !self.willing.contains(&client) {
            return Ok(());
        }
        engine.command(Command::ClientGone { client: client.0 })
    }

    /// The connection of a client has ended: it is asked nothing more.
    pub(super) fn gone(&mut self, engine: &Engine, client: ClientId) -> Result<(), Error> {
        self.released(engine, client)?;
        self.willing.remove(&client);
        Ok(())
    }
}

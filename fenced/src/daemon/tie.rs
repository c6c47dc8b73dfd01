// SPDX-License-Identifier: GPL-2.0-only
//! Two nodes vote and the other one is silent: what cmand, agents and an operator say of it.

use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::hash::Hasher;
use std::hash::RandomState;
use std::time::Duration;
use std::time::SystemTime;

use cluster_rt::config::Config;
use cluster_rt::server::ClientId;
use fence_agent::Purpose;
use fenced_client::Reply;
use fenced_core::Domain;
use fenced_core::Effect;
use fenced_core::NodeId;
use fenced_core::Tie;
use fenced_core::turns::Attempt;
use fenced_core::turns::TieTimes;

use super::Daemon;
use super::DaemonError;
use super::Settings;
use crate::report;

/// The times of a tie, without those that depend on the agents' metadata.
pub(super) fn times(config: &Config) -> TieTimes {
    TieTimes {
        head_start_ms: config.fence.tie_delay_ms.map(u64::from),
        attempts: BTreeMap::new(),
        chance: RandomState::new().build_hasher().finish(),
    }
}

impl Settings {
    /// Notes how long an attempt against each node may take in a tie.
    pub(super) fn time_attempts(&mut self) {
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        for node in &self.domain.nodes {
            let mut course = self.plan.course(Purpose::Tie, *node, 0);
            let delay = std::mem::take(&mut course.delay);
            let attempt = Attempt {
                delay_ms_min: ms(delay.least),
                delay_ms_max: ms(delay.most),
                // The node of a tie is silent already, so the proof of that takes no time.
                limit_ms: ms(course.limit(Duration::ZERO)),
            };
            self.domain.tie.attempts.insert(*node, attempt);
        }
    }
}

impl Daemon {
    pub(super) async fn handle_tie(&mut self, tie: Option<Tie>) -> Result<(), DaemonError> {
        let now = self.now();
        self.domain_step(|domain, fx| domain.handle_tie(now, tie, fx))
            .await?;
        if let Some(Tie { node, .. }) = tie.filter(|tie| tie.view > 0) {
            let delay_ms = self.domain.tie_timeout().map_or(0, |due| due.since(now));
            tracing::warn!(
                %node, name = self.name(node), delay_ms,
                "tie: the other node must be fenced before this node regains quorum"
            );
        }
        Ok(())
    }

    /// An operator has the other node fenced: at once, and also where no view ever was.
    pub(super) async fn fence_in_tie(
        &mut self,
        node: NodeId,
        reason: &str,
        (client, id): (ClientId, u64),
    ) -> Result<(), DaemonError> {
        tracing::info!(%node, name = self.name(node), reason, "fencing requested");
        let now = self.now();
        let fence = |domain: &mut Domain, fx: &mut Vec<Effect>| {
            domain.fence_in_tie(now, node, fx);
        };
        self.domain_step(fence).await?;
        self.server.reply(client, id, Ok(Reply::Done));
        Ok(())
    }

    /// An operator says that the other node is off, and cmand whether it answered.
    pub(super) async fn acknowledge_in_tie(
        &mut self,
        node: NodeId,
        (client, id): (ClientId, u64),
        lives: &Result<bool, String>,
    ) -> Result<(), DaemonError> {
        let reply = match report::stopped(node, self.name(node), lives) {
            Ok(node) => {
                let at = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
                let at = at.map_or(0, |since| since.as_secs());
                let acknowledge = |domain: &mut Domain, fx: &mut Vec<Effect>| {
                    domain.acknowledge_in_tie(node, at, fx);
                };
                self.domain_step(acknowledge).await?;
                Ok(Reply::Done)
            }
            Err(refusal) => Err(refusal),
        };
        self.server.reply(client, id, reply);
        Ok(())
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Two nodes vote and the other one is silent: what cmand, agents and an operator say of it.

use std::time::Duration;
use std::time::SystemTime;

use cluster_rt::server::ClientId;
use fence_agent::Purpose;
use fenced_client::Reply;
use fenced_core::Domain;
use fenced_core::Effect;
use fenced_core::NodeId;
use fenced_core::Tie;

use super::Daemon;
use super::DaemonError;
use super::Settings;
use crate::report;

impl Settings {
    /// Sets the tie delay, unless the file does. The delay is the longest time that the spared node
    /// may need to notice the tie and fence this node, so that only one of the two is fenced.
    pub(super) fn spare_the_first(&mut self) {
        if self.domain.tie_delay_ms != u64::MAX {
            return;
        }
        let course = self.plan.course(Purpose::Tie, self.domain.node, 0);
        let limit = course.limit(Duration::ZERO);
        let limit_ms = u64::try_from(limit.as_millis()).unwrap_or(u64::MAX);
        self.domain.tie_delay_ms = self.domain.detection_ms.saturating_add(limit_ms);
    }
}

impl Daemon {
    pub(super) async fn handle_tie(&mut self, tie: Option<Tie>) -> Result<(), DaemonError> {
        let now = self.now();
        if let Some(tie) = tie.filter(|tie| tie.view > 0) {
            let node = tie.node;
            let delay_ms = self.domain.tie_delay_ms(node);
            tracing::warn!(
                %node, name = self.name(node), delay_ms,
                "no majority without this node: it must be fenced before anything goes on"
            );
        }
        self.domain_step(|domain, fx| domain.handle_tie(now, tie, fx))
            .await
    }

    /// An operator has the other node fenced: at once, and also where no view ever was.
    pub(super) async fn fence_in_tie(
        &mut self,
        node: NodeId,
        reason: &str,
        (client, id): (ClientId, u64),
    ) -> Result<(), DaemonError> {
        tracing::info!(%node, name = self.name(node), reason, "fencing was asked for");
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

// SPDX-License-Identifier: GPL-2.0-only
//! Two nodes vote and the other one is silent: what cmand, agents and an operator say of it.

use std::time::SystemTime;

use cluster_rt::server::ClientId;
use fenced_client::Reply;
use fenced_core::Domain;
use fenced_core::Effect;
use fenced_core::NodeId;

use super::Daemon;
use super::DaemonError;
use crate::report;

impl Daemon {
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

// SPDX-License-Identifier: GPL-2.0-only
//! Carries out the steps of `EnsureFenced` requests, which [`Ensure`] decides.

use cluster_rt::server::ClientId;
use fenced_client::Refusal;
use fenced_client::RefusalKind;
use fenced_client::Reply;
use fenced_core::NodeId;
use fenced_core::domain::ensure::Ensure;
use fenced_core::domain::ensure::Failure;
use fenced_core::domain::ensure::Step;

use super::Daemon;
use super::DaemonError;
use super::Pending;
use crate::report;

impl Daemon {
    pub(super) fn begin_ensure(
        &mut self,
        (client, id): (ClientId, u64),
        node: NodeId,
        accept_fabric: bool,
        reason: String,
    ) {
        if let Err(refusal) = report::known(node, &self.settings.names) {
            return self.server.reply(client, id, Err::<Reply, _>(refusal));
        }
        tracing::info!(%node, name = self.name(node), reason, "a client waits for fencing");
        let number = self.next_request;
        self.next_request += 1;
        let request = Ensure::new(number, node, accept_fabric, reason);
        self.ensures.insert(
            number,
            Pending {
                client,
                id,
                request,
            },
        );
    }

    pub(super) async fn advance_ensures(&mut self) -> Result<(), DaemonError> {
        let now = self.now();
        let pending = self.ensures.iter_mut();
        let steps = pending.filter_map(|(number, Pending { request, .. })| {
            Some((*number, request.node(), request.poll(now, &self.domain)?))
        });
        for (number, node, step) in steps.collect::<Vec<_>>() {
            if self.reload.renamed.contains(&node) {
                // The client has looked the id up by its previous name.
                self.answer_ensure(number, Err("its id now belongs to another node"));
                continue;
            }
            match step {
                Step::Send(message) => self.send(&message).await?,
                Step::Probe(boot_id) => self.agents.probe(node, boot_id, number),
                Step::Answer(result) => self.answer_ensure(number, result.map_err(explain)),
            }
        }
        Ok(())
    }

    pub(super) fn handle_probe(&mut self, number: u64, lives: Result<bool, String>) {
        match (self.ensures.get_mut(&number), lives) {
            (Some(pending), Ok(is_alive)) => pending.request.handle_probe(is_alive),
            (Some(_), Err(why)) => self.answer_ensure(number, Err(&why)),
            (None, _) => {}
        }
    }

    fn answer_ensure(&mut self, number: u64, result: Result<(), &str>) {
        let Some(pending) = self.ensures.remove(&number) else {
            return;
        };
        let node = pending.request.node();
        let name = self.name(node);
        let reply = match result {
            Ok(()) => {
                tracing::info!(%node, name, "fencing confirmed to a client");
                Ok(Reply::Fenced(true))
            }
            Err(why) => {
                tracing::warn!(%node, name, why, "cannot confirm fencing to a client");
                let message = format!("cannot confirm that {name} is fenced: {why}");
                Err(Refusal::new(RefusalKind::Busy, message))
            }
        };
        self.server.reply(pending.client, pending.id, reply);
    }
}

fn explain(failure: Failure) -> &'static str {
    match failure {
        Failure::Inquorate => "this node is inquorate; see `cman_tool status`",
        Failure::Running => "it is still running or has rejoined; see `fence_tool history`",
        Failure::FabricOnly => {
            "it is only cut off from storage, and its addresses and services may be active; put a \
             power method first in cluster.toml, or set accept_fabric"
        }
        Failure::Victim => "this node is waiting to be fenced itself; ask on another node",
        Failure::Alone => "no other node runs fenced, and a node cannot fence itself; reset it",
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! What cmand does for fenced: liveness probes, reports of fenced boots and late members, and
//! two-node ties.

use std::collections::BTreeMap;

use cluster_rt::config::Config;
use cluster_rt::server::ClientId;
use cmand_client::Event;
use cmand_client::Refusal;
use cmand_client::RefusalKind;
use cmand_client::Reply;
use cmand_client::Request;
use cmand_core::NodeId;
use cmand_core::Tie;

use super::ports::Ports;
use crate::commands::Caller;
use crate::commands::Command;

#[derive(Default)]
pub(super) struct Fencing {
    /// The outstanding probes, by token.
    probes: BTreeMap<u64, Caller>,
    last_token: u64,
    /// The client that is notified when a fenced boot is reachable.
    boot_watcher: Option<ClientId>,
    /// The client that fences the peer in a tie.
    tie_watcher: Option<ClientId>,
    tie: Option<Tie>,
    /// The client that resets expelled peers.
    resetter: Option<ClientId>,
    /// The client that asks the devices of late members.
    late_watcher: Option<ClientId>,
}

impl Fencing {
    /// Registers a probe, and returns its token.
    pub(super) fn probe(
        &mut self,
        caller: Caller,
        node: NodeId,
        config: &Config,
    ) -> Result<u64, Refusal> {
        if config.node(node.0).is_none() {
            let message = format!(
                "no node has the id {node}; if it was removed from the configuration, add it again \
                 until it is fenced"
            );
            return Err(Refusal::new(RefusalKind::NotFound, message));
        }
        self.last_token += 1;
        self.probes.insert(self.last_token, caller);
        Ok(self.last_token)
    }

    pub(super) fn handle_probed(&mut self, ports: &Ports, token: u64, is_alive: bool) {
        if let Some(caller) = self.probes.remove(&token) {
            ports.reply(caller, Ok(Reply::Alive(is_alive)));
        }
    }

    /// The core has refused a request, which may be a probe.
    pub(super) fn handle_refused(&mut self, refused: Caller) {
        self.probes.retain(|_, caller| *caller != refused);
    }

    pub(super) fn watch_boots(&mut self, client: ClientId) {
        self.boot_watcher = Some(client);
    }

    pub(super) fn report_boot(&self, ports: &Ports, event: &Event) {
        if let Some(watcher) = self.boot_watcher {
            ports.server.event(watcher, event);
        }
    }

    pub(super) fn watch_expelled(&mut self, client: ClientId) {
        self.resetter = Some(client);
    }

    pub(super) fn report_expelled(&self, ports: &Ports, node: NodeId, boot_id: cmand_core::BootId) {
        if let Some(client) = self.resetter {
            ports
                .server
                .event(client, Event::PeerExpelled { node, boot_id });
        }
    }

    pub(super) fn watch_late(&mut self, client: ClientId) {
        self.late_watcher = Some(client);
    }

    pub(super) fn report_late(&self, ports: &Ports, nodes: Vec<NodeId>) {
        if let Some(client) = self.late_watcher {
            ports.server.event(client, Event::Late(nodes));
        }
    }

    pub(super) fn watch_ties(&mut self, ports: &Ports, client: ClientId) {
        self.tie_watcher = Some(client);
        ports.server.event(client, Event::Tie(self.tie));
    }

    pub(super) fn check_tie_watcher(&self, client: ClientId) -> Result<(), Refusal> {
        if self.tie_watcher == Some(client) {
            return Ok(());
        }
        let message = "only the client that watches ties can report a tie as resolved";
        Err(Refusal::new(RefusalKind::Invalid, message))
    }

    pub(super) fn handle_tie(&mut self, ports: &Ports, tie: Option<Tie>, config: &Config) {
        self.tie = tie;
        match (self.tie_watcher, tie) {
            (Some(client), _) => ports.server.event(client, Event::Tie(tie)),
            (None, Some(tie)) if tie.view > 0 && config.fence.enabled => tracing::warn!(
                node = %tie.node,
                "the other node is unreachable and cannot be fenced, because fenced is not \
                 running here; start fenced"
            ),
            (None, _) => {}
        }
    }

    pub(super) fn has_unwatched_tie(&self) -> bool {
        self.tie.is_some() && self.tie_watcher.is_none()
    }

    pub(super) fn handle_gone(&mut self, ports: &Ports, client: ClientId) {
        self.probes.retain(|_, caller| caller.client != client);
        self.resetter.take_if(|it| *it == client);
        self.late_watcher.take_if(|watcher| *watcher == client);
        self.tie_watcher.take_if(|it| *it == client);
        if self.boot_watcher.take_if(|it| *it == client).is_some() {
            let request = Request::WatchEnded { ended: Vec::new() };
            ports.core.put(Command::Request(None, request));
        }
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! The clients that receive events, and the membership state that a new subscriber is sent.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use cluster_rt::server::ClientId;
use cmand_client::Event;
use cmand_core::View;

use super::ports::Ports;

#[derive(Default)]
pub(super) struct Subscribers {
    names: BTreeMap<ClientId, String>,
    view: Option<View>,
    quorum: Option<(bool, String)>,
    is_remnant: bool,
    /// The clients that know [`Event::Remnant`].
    remnant_watchers: BTreeSet<ClientId>,
    expelled: Option<String>,
}

impl Subscribers {
    pub(super) fn add(&mut self, ports: &Ports, client: ClientId, name: String) {
        tracing::debug!(%client, name, "subscribed");
        self.names.insert(client, name);
        let send = |event| ports.server.event(client, event);
        if let Some(reason) = self.expelled.clone() {
            return send(Event::Expelled { reason });
        }
        if let Some(view) = self.view.clone() {
            send(Event::View(view));
        }
        if let Some((quorate, reason)) = self.quorum.clone() {
            send(Event::Quorum { quorate, reason });
        }
    }

    pub(super) fn remove(&mut self, client: ClientId) {
        self.names.remove(&client);
        self.remnant_watchers.remove(&client);
    }

    pub(super) fn contains(&self, client: ClientId) -> bool {
        self.names.contains_key(&client)
    }

    pub(super) fn name(&self, client: ClientId) -> &str {
        self.names.get(&client).map_or("unknown", String::as_str)
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.names.values().cloned().collect()
    }

    pub(super) fn publish(&self, ports: &Ports, event: &Event) {
        for client in self.names.keys() {
            ports.server.event(*client, event);
        }
    }

    pub(super) fn set_view(&mut self, ports: &Ports, view: View) {
        self.view = Some(view.clone());
        self.publish(ports, &Event::View(view));
    }

    pub(super) fn clear_view(&mut self) {
        self.view = None;
    }

    pub(super) fn set_quorum(&mut self, ports: &Ports, quorate: bool, reason: String) {
        self.quorum = Some((quorate, reason.clone()));
        self.publish(ports, &Event::Quorum { quorate, reason });
    }

    pub(super) fn watch_remnant(&mut self, ports: &Ports, client: ClientId) {
        if self.remnant_watchers.insert(client) && self.is_remnant {
            ports.server.event(client, Event::Remnant);
        }
    }

    pub(super) fn set_remnant(&mut self, ports: &Ports, is_remnant: bool) {
        self.is_remnant = is_remnant;
        for client in self.remnant_watchers.iter().filter(|_| is_remnant) {
            ports.server.event(*client, Event::Remnant);
        }
    }

    pub(super) fn set_expelled(&mut self, ports: &Ports, reason: String) {
        self.expelled = Some(reason.clone());
        self.publish(ports, &Event::Expelled { reason });
    }

    pub(super) fn why_expelled(&self) -> Option<&str> {
        self.expelled.as_deref()
    }

    pub(super) fn why_inquorate(&self) -> Option<&str> {
        let (_, reason) = self.quorum.as_ref()?;
        (!reason.is_empty()).then_some(reason)
    }
}

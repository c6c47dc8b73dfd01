// SPDX-License-Identifier: GPL-2.0-only
//! Routes inputs to the ring protocol and the services.

use std::collections::BTreeMap;

use cmand_view::GroupView;
use cmand_view::View;
use cmand_view::protocols;
use cmand_view::protocols::TOO_OLD;

use crate::Access;
use crate::ClientId;
use crate::Cluster;
use crate::Effect;
use crate::Host;
use crate::Instant;
use crate::LocalFiles;
use crate::NodeId;
use crate::Reachability;
use crate::Rejected;
use crate::Ring;
use crate::Service;
use crate::absence::ABSENCE_MS;
use crate::absence::Absence;
use crate::cfg::Cfg;
use crate::cmap::Cmap;
use crate::cpg::Cpg;
use crate::ipc::Message;
use crate::keys;
use crate::overrides::Override;
use crate::overrides::Overrides;
use crate::overrides::Target;
use crate::quorum::Quorum;
use crate::quorum::Status;
use crate::rings::Rings;
use crate::rings::Transition;
use crate::stream::Inbox;
use crate::stream::Outbox;
use crate::stream::Receipts;
use crate::wire::Operation;
use crate::wire::Packet;
use crate::wire::Record;

/// One node's groupd.
///
/// Call [`Self::advance`] before a batch of requests, so that none sees an expired quorum, and
/// after every batch of inputs.
#[derive(Debug)]
pub struct Groupd {
    local: NodeId,
    cluster: Cluster,
    rings: Rings,
    absence: Absence,
    outbox: Outbox,
    inboxes: BTreeMap<NodeId, Inbox>,
    receipts: Receipts,
    cpg: Cpg,
    cmap: Cmap,
    quorum: Quorum,
    cfg: Cfg,
    overrides: Overrides,
    /// Whether cmap says that cmand waits for all nodes.
    is_waiting: bool,
}

impl Groupd {
    /// Starts in an inquorate singleton ring.
    pub fn new(local: NodeId, cluster: Cluster, host: &mut dyn Host) -> Self {
        let mut groupd = Self {
            local,
            cluster: Cluster::default(),
            rings: Rings::new(local),
            absence: Absence::Until(Instant(0)),
            outbox: Outbox::default(),
            inboxes: BTreeMap::new(),
            receipts: Receipts::default(),
            cpg: Cpg::new(local),
            cmap: Cmap::default(),
            quorum: Quorum::default(),
            cfg: Cfg::new(local),
            overrides: Overrides::default(),
            is_waiting: false,
        };
        groupd.configure(cluster, host);
        let first = Transition {
            joined: vec![local],
            ..Transition::default()
        };
        keys::publish_members(&mut groupd.cmap, &groupd.cluster, &first, host);
        groupd
    }

    /// The local node.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.local
    }

    /// The active configuration.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The ring that clients see.
    #[must_use]
    pub fn ring(&self) -> &Ring {
        self.rings.ring()
    }

    /// Whether cmand is inquorate, and reaches too few nodes to change that.
    #[must_use]
    pub fn reaches_minority(&self) -> bool {
        self.rings.reaches_minority(&self.cluster)
    }

    /// Whether cmand delivers messages.
    #[must_use]
    pub fn is_cmand_usable(&self) -> bool {
        self.rings.is_cmand_usable()
    }

    /// Whether groupd may join [`crate::GROUP`].
    #[must_use]
    pub fn may_join(&self, now: Instant) -> bool {
        self.absence.is_over(now)
    }

    /// Whether everything that clients have sent is delivered.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.outbox.is_empty()
    }

    /// Whether groupd must exit without leaving its group, so that cmand keeps the watchdog armed.
    /// A client that is still in a CPG group may have resources running.
    #[must_use]
    pub fn must_stay_armed(&self) -> bool {
        self.cluster.has_watchdog && self.cpg.has_local_members()
    }

    /// Applies a new configuration.
    pub fn configure(&mut self, cluster: Cluster, host: &mut dyn Host) {
        keys::publish_cluster(&mut self.cmap, &cluster, self.local, host);
        keys::publish_links(&mut self.cmap, &cluster, self.rings.reachable(), host);
        if cluster.expected_votes != self.cluster.expected_votes {
            self.quorum.notify_expected(cluster.expected_votes, host);
        }
        self.cluster = cluster;
    }

    /// Applies the content of the local files.
    pub fn load(&mut self, files: &LocalFiles, host: &mut dyn Host) {
        keys::publish_files(&mut self.cmap, files, host);
    }

    /// The result of [`Effect::Reload`].
    pub fn handle_reloaded(&mut self, files: &LocalFiles, host: &mut dyn Host) {
        self.load(files, host);
        self.cfg.handle_reloaded(host);
    }

    /// The result of [`Effect::Expect`].
    pub fn handle_expected(&mut self, is_done: bool, host: &mut dyn Host) {
        self.overrides.handle_expected(is_done, host);
    }

    /// Why the clients' quorum state is not cmand's, if that needs an operator.
    #[must_use]
    pub fn quorum_warning(&self) -> Option<String> {
        if self.rings.forced_votes().is_some() {
            return Some(
                "quorum is forced for corosync's clients until another node returns".into(),
            );
        }
        let awaited = self.rings.awaited().iter();
        let names =
            Vec::from_iter(awaited.filter_map(|id| Some(&*self.cluster.nodes.get(id)?.name)));
        (!names.is_empty()).then(|| {
            let names = names.join(", ");
            format!("corosync's clients are inquorate, because groupd does not run on {names}")
        })
    }

    /// Who may connect.
    #[must_use]
    pub fn access(&self) -> Access {
        keys::access(&self.cmap)
    }

    /// A client has connected.
    pub fn connect(&mut self, client: ClientId, service: Service) {
        if service == Service::Cpg {
            self.cpg.connect(client);
        }
    }

    /// A client is gone.
    pub fn disconnect(&mut self, client: ClientId) {
        self.cpg.disconnect(client, &mut self.outbox);
        self.cmap.disconnect(client);
        self.quorum.disconnect(client);
        self.cfg.disconnect(client);
    }

    /// Carries out a client's request.
    ///
    /// # Errors
    /// See [`Rejected`].
    pub fn handle_request(
        &mut self,
        client: ClientId,
        service: Service,
        request: &[u8],
        host: &mut dyn Host,
    ) -> Result<(), Rejected> {
        let (request, cluster, outbox) = (Message(request), &self.cluster, &mut self.outbox);
        if let Some(request) = Override::of(service, request)? {
            let target = Target {
                local: self.local,
                cluster,
                rings: &mut self.rings,
                serves_dlm: self.cpg.serves_dlm(),
            };
            return self.overrides.handle(client, request, target, host);
        }
        let status = Status::new(self.local, cluster, &self.rings);
        match service {
            Service::Cpg => {
                self.cpg.excludes_dlm = self.rings.excludes_dlm();
                self.cpg.has_own_dlm = cluster.has_fenced;
                self.cpg.handle(client, request, outbox, host)?;
                self.pass_confirmations(host);
                Ok(())
            }
            Service::Cmap => self.cmap.handle(client, request, host),
            Service::Quorum => self.quorum.handle_quorum(client, request, status, host),
            Service::Votequorum => self.quorum.handle_votequorum(
                client,
                request,
                status,
                self.rings.is_cmand_hung(),
                host,
            ),
            Service::Cfg => self
                .cfg
                .handle(client, request, cluster, &self.rings, outbox, host),
        }
    }

    fn pass_confirmations(&mut self, host: &mut dyn Host) {
        for name in self.cpg.take_confirmed() {
            let mut nodes = self
                .cluster
                .nodes
                .iter()
                .filter(|_| self.cluster.has_fenced);
            if let Some((id, _)) = nodes.find(|(_, node)| node.name.eq_ignore_ascii_case(&name)) {
                host.push(Effect::Confirm(*id));
            }
        }
    }

    /// Whether a client has so many unread events that its group's senders must wait.
    pub fn set_lagging(&mut self, client: ClientId, is_lagging: bool) {
        self.cpg.set_lagging(client, is_lagging, &mut self.outbox);
    }

    /// fenced's answer to [`Effect::Fence`].
    pub fn handle_fenced(&mut self, is_accepted: bool, host: &mut dyn Host) {
        self.cfg.handle_fenced(is_accepted, host);
    }

    /// cmand has installed a view.
    pub fn handle_view(&mut self, now: Instant, view: View, host: &mut dyn Host) {
        if self.absence.handle_view(now, &view) {
            host.push(Effect::Warn(format!(
                "the cluster continued without this node, and relies on sbd to reset it; \
                 corosync's clients stay inquorate for {} s",
                ABSENCE_MS / 1000
            )));
        }
        if self.cpg.has_sbd() {
            self.rings.wait_for_minority(now, &view, &self.cluster);
        }
        self.rings.handle_view(view);
    }

    /// cmand's quorum state has changed.
    pub fn handle_quorum(&mut self, is_quorate: bool) {
        self.rings.handle_quorum(is_quorate);
    }

    /// Whether cmand is inquorate although it has enough votes: it has met another quorate cluster,
    /// or a node that was reported as fenced. Messages still flow then, so there must be no hold.
    pub fn handle_blocked(&mut self, is_blocked: bool) {
        self.rings.handle_blocked(is_blocked);
    }

    /// Whether an inquorate cmand reaches nodes that have another configuration.
    pub fn handle_mismatches(&mut self, has_mismatches: bool, host: &mut dyn Host) {
        self.rings.handle_mismatches(has_mismatches);
        self.publish_waiting(host);
    }

    /// The members that an open maintenance window covers, and its remaining milliseconds.
    pub fn handle_window(&mut self, now: Instant, open: Option<(Vec<NodeId>, u64)>) {
        self.rings.handle_window(now, open);
    }

    /// The members of [`crate::GROUP`] have changed.
    pub fn handle_group(&mut self, group: GroupView) {
        self.rings.handle_group(group);
    }

    /// cmand has answered the poll that was sent at `sent_at`.
    pub fn handle_poll(&mut self, sent_at: Instant, reachable: Reachability, host: &mut dyn Host) {
        if reachable != *self.rings.reachable() {
            keys::publish_links(&mut self.cmap, &self.cluster, &reachable, host);
        }
        self.rings.handle_poll(sent_at, reachable);
        self.publish_waiting(host);
    }

    /// The connection to cmand is lost, or this node is expelled.
    pub fn handle_disconnect(&mut self, now: Instant, host: &mut dyn Host) {
        if self.cpg.has_sbd() && self.absence.is_over(now) {
            self.absence = Absence::Undecided(self.rings.other_members());
        }
        self.handle_poll(now, Reachability::new(), host);
        self.rings.handle_disconnect(now, &self.cluster);
        self.publish_waiting(host);
        self.advance(now, host);
    }

    /// cmand has delivered a message of [`crate::GROUP`].
    pub fn handle_message(
        &mut self,
        now: Instant,
        from: NodeId,
        message: &[u8],
        host: &mut dyn Host,
    ) {
        let current = Packet::decode(message).filter(|(epoch, _)| *epoch == self.rings.epoch());
        match current.map(|(_, packet)| packet) {
            Some(Packet::Hello(hello)) if u16::from(hello.protocol) < protocols::GROUPD.min => {
                let text = format!("no ring can form, because the groupd of node {from} {TOO_OLD}");
                host.push(Effect::Warn(text));
            }
            Some(Packet::Hello(hello)) => {
                let transition = self.rings.handle_hello(from, hello);
                self.announce(now, transition.as_ref(), host);
            }
            Some(Packet::Members(processes)) => self.rings.handle_members(from, processes),
            Some(Packet::Withdraw) => self.rings.handle_withdrawal(),
            Some(Packet::Data(data)) if self.rings.is_active() => self.receive(from, data, host),
            Some(Packet::Receipt) => self.receipts.confirm(from),
            Some(Packet::Data(_)) | None => {}
        }
    }

    /// Handles timeouts, and sends what clients have submitted. Returns whether that has made room
    /// for throttled requests.
    pub fn advance(&mut self, now: Instant, host: &mut dyn Host) -> bool {
        self.cfg.advance(now, host);
        let transition =
            self.rings
                .advance(now, &self.cluster, || self.cpg.local_processes(), host);
        self.announce(now, transition.as_ref(), host);
        while self.rings.is_active()
            && self.receipts.allows_sending()
            && let Some(data) = self.outbox.next_packet()
        {
            host.multicast(&Packet::Data(&data).encode(self.rings.epoch()));
        }
        let loops_back = self.rings.is_looping() && !self.outbox.is_empty();
        while loops_back && let Some((client, record)) = self.outbox.pop() {
            self.apply(self.local, Some(client), &record, host);
        }
        loops_back
    }

    /// Whether messages are queued behind a packet in flight, so that further ones are not urgent.
    #[must_use]
    pub fn is_batching(&self) -> bool {
        self.outbox.is_batching()
    }

    /// When [`Self::advance`] is due at the latest.
    #[must_use]
    pub fn next_timeout(&self, now: Instant) -> Option<Instant> {
        let ring = self.rings.next_timeout(now, &self.cluster);
        ring.into_iter().chain(self.cfg.next_timeout()).min()
    }

    fn publish_waiting(&mut self, host: &mut dyn Host) {
        let is_waiting = self.rings.waits_for_all(&self.cluster);
        if std::mem::replace(&mut self.is_waiting, is_waiting) || is_waiting {
            keys::publish_waiting(&mut self.cmap, &self.cluster, &self.rings, host);
        }
    }

    /// Notifies clients of a new ring or quorum state. A loss of quorum precedes the group changes,
    /// so that no client acts on a departure as if it were in the majority.
    fn announce(&mut self, now: Instant, transition: Option<&Transition>, host: &mut dyn Host) {
        if !self.rings.update_quorum(now, &self.cluster) && transition.is_none() {
            return;
        }
        let ring = self.rings.ring();
        let status = Status::new(self.local, &self.cluster, &self.rings);
        host.push(Effect::Ring(ring.clone()));
        if !ring.is_quorate {
            self.quorum.notify(status, transition, host);
        }
        if let Some(transition) = transition {
            self.inboxes.clear();
            self.receipts = Receipts::new(transition.hellos.keys().copied());
            self.outbox.rewind();
            self.cpg.install(transition, ring, &mut self.outbox, host);
            keys::publish_members(&mut self.cmap, &self.cluster, transition, host);
        }
        if ring.is_quorate {
            self.quorum.notify(status, transition, host);
        }
        self.publish_waiting(host);
    }

    fn receive(&mut self, from: NodeId, data: &[u8], host: &mut dyn Host) {
        if self.receipts.count(data.len()) {
            host.multicast(&Packet::Receipt.encode(self.rings.epoch()));
        }
        let is_own = from == self.local;
        if is_own {
            self.outbox.acknowledge(data.len());
        }
        let mut inbox = self.inboxes.remove(&from).unwrap_or_default();
        inbox.feed(data, |record| {
            let sent = if is_own { self.outbox.pop() } else { None };
            self.apply(from, sent.map(|(client, _)| client), record, host);
        });
        self.inboxes.insert(from, inbox);
    }

    fn apply(
        &mut self,
        from: NodeId,
        client: Option<ClientId>,
        record: &[u8],
        host: &mut dyn Host,
    ) {
        let Some(record) = Record::decode(record) else {
            return;
        };
        if record.operation == Operation::Kill(self.local) {
            host.push(Effect::Stop(format!(
                "a client on node {from} killed this node"
            )));
        } else if record.operation == Operation::Reload && from != self.local {
            host.push(Effect::Reread);
        } else {
            self.cpg
                .apply(from, client, record, self.rings.ring(), host);
        }
    }
}

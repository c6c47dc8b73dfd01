// SPDX-License-Identifier: GPL-2.0-only
//! Routes the calls of the daemon and its clients to the layers.

use super::Core;
use super::Review;
use crate::BootId;
use crate::Endpoint;
use crate::Event;
use crate::Fencing;
use crate::Instant;
use crate::LiveConfig;
use crate::NodeId;
use crate::Petition;
use crate::Priorities;
use crate::RequestError;
use crate::Sink;
use crate::Tie;
use crate::effect::RequestResult;
use crate::env::ActiveConfig;
use crate::env::Output;
use crate::groups::Operation;
use crate::membership::DeadWire;
use crate::membership::Standing;
use crate::membership::State;
use crate::seal::Keys;
use crate::seal::Secret;
use crate::services::lease::OwnLease;
use crate::services::local_groups::LocalGroups;
use crate::services::offers::Offers;
use crate::services::reconfig::Reconfig;
use crate::services::tokens::Denial;
use crate::services::tokens::TokenClaim;

/// Groups and the local membership.
impl Core {
    /// Joins a group for a local client, at most one per node. [`Effect::Group`] follows.
    ///
    /// # Errors
    /// [`RequestError`]; nothing changed.
    pub fn join_group(&mut self, now: Instant, group: &str, fx: &mut dyn Sink) -> RequestResult {
        self.join(now, group, false, fx)
    }

    /// Like [`Self::join_group`], for a client that holds nothing. In a cluster without fencing,
    /// an evicted node with only such members drops them and rejoins ([`Effect::Rejoining`]).
    ///
    /// # Errors
    /// [`RequestError`]; nothing changed.
    pub fn join_group_stateless(
        &mut self,
        now: Instant,
        group: &str,
        fx: &mut dyn Sink,
    ) -> RequestResult {
        self.join(now, group, true, fx)
    }

    fn join(
        &mut self,
        now: Instant,
        group: &str,
        is_stateless: bool,
        fx: &mut dyn Sink,
    ) -> RequestResult {
        self.request(now, fx, |it, state| it.join(state, group, is_stateless))?;
        self.lease.iter_mut().for_each(|it| it.note_join(group));
        Ok(())
    }

    /// Leaves a group. A last group view without this node follows.
    ///
    /// # Errors
    /// [`RequestError`]; nothing changed.
    pub fn leave_group(&mut self, now: Instant, group: &str, fx: &mut dyn Sink) -> RequestResult {
        self.request(now, fx, |it, _| it.depart(group, Operation::Leave(group)))?;
        self.lease.iter_mut().for_each(|it| it.note_leave(group));
        Ok(())
    }

    /// Reports that a local client has exited without leaving a group.
    ///
    /// # Errors
    /// [`RequestError`]; nothing changed.
    pub fn fail_group(&mut self, now: Instant, group: &str, fx: &mut dyn Sink) -> RequestResult {
        self.request(now, fx, |it, _| it.depart(group, Operation::Fail(group)))
    }

    /// Sends to all members of a joined group, this node included.
    ///
    /// # Errors
    /// [`RequestError`]; nothing changed.
    pub fn send(
        &mut self,
        now: Instant,
        group: &str,
        payload: &[u8],
        fx: &mut dyn Sink,
    ) -> RequestResult {
        self.request(now, fx, |groups, state| groups.send(state, group, payload))
    }

    /// Sends to all cluster members, this node included, in total order with views and group
    /// messages ([`Effect::Told`]). Only the daemon uses this, so there is no back-pressure.
    ///
    /// # Errors
    /// [`RequestError`]; nothing changed.
    pub fn tell(&mut self, now: Instant, payload: &[u8], fx: &mut dyn Sink) -> RequestResult {
        self.request(now, fx, |groups, _| groups.broadcast(payload))
    }

    /// Broadcasts a claim for fencing tokens.
    ///
    /// # Errors
    /// [`Denial`]; nothing changed.
    pub fn claim(
        &mut self,
        now: Instant,
        claim: TokenClaim,
        fx: &mut dyn Sink,
    ) -> Result<(), Denial> {
        let has_heard_all = self.state().has_heard_all(self.peers(now));
        let claim = if has_heard_all {
            claim
        } else {
            claim.postponed()
        };
        let sent = self.tell(now, &claim.encode(), fx);
        sent.map_err(|_| Denial::Inquorate)
    }

    /// Leaves the cluster cleanly; [`Effect::Left`] follows. With `force`, local group members
    /// fail first, so what they hold is not released.
    ///
    /// # Errors
    /// [`RequestError::GroupsJoined`] unless forced, or [`RequestError::Armed`]; nothing changed.
    pub fn leave(&mut self, now: Instant, force: bool, fx: &mut dyn Sink) -> RequestResult {
        self.check_open()?;
        if !force && !self.groups.is_empty() {
            return Err(RequestError::GroupsJoined);
        }
        if self.state().standing() == Standing::Joining {
            self.run(fx, |core, out| core.membership.finish_leave(out));
            return Ok(());
        }
        let lease = self.lease.as_ref().filter(|it| it.has_begun());
        if let Some(group) = lease.and_then(|it| it.unreleased()) {
            return Err(RequestError::Armed(group.clone()));
        }
        for group in self.groups() {
            // Members that are already leaving their group continue to leave.
            let _ = self.fail_group(now, &group, fx);
        }
        self.membership.begin_leave();
        self.groups.enqueue(Operation::LeaveCluster);
        self.update(now, fx, Self::submit);
        Ok(())
    }

    /// The groups that this node has joined or is joining.
    #[must_use]
    pub fn groups(&self) -> Vec<String> {
        self.groups.names()
    }

    /// Announces at most this protocol, to simulate a node of an earlier release.
    pub fn limit_protocol(&mut self, protocol: u16) {
        self.membership.limit_protocol(protocol);
    }

    /// Lets the first view form without nodes that were never seen, despite `wait_for_all`, or
    /// from the half that was last quorate.
    pub fn waive(&mut self, now: Instant, fx: &mut dyn Sink) {
        self.update(now, fx, |core, _| core.membership.waive_wait_for_all());
    }

    /// Opens a maintenance window for these members, or for all if there are none. It replaces an
    /// open one, and a time of 0 ends it. [`super::Status::uninformed`] shows the progress.
    ///
    /// # Errors
    /// [`RequestError::Window`]; nothing changed.
    pub fn set_window(
        &mut self,
        now: Instant,
        nodes: &[NodeId],
        left_ms: u32,
        fx: &mut dyn Sink,
    ) -> RequestResult {
        self.check_open()?;
        let is_open = self.state().window().status(now).is_some();
        let mut nodes = nodes.to_vec();
        if left_ms > 0 {
            if nodes.is_empty() {
                nodes.extend(self.state().members().map(|it| it.node));
            }
            nodes.sort_unstable();
            nodes.dedup();
            let obstacle = self.window_obstacle(now, &nodes);
            obstacle.map_or(Ok(()), |it| Err(RequestError::Window(it)))?;
        } else if !is_open {
            return Ok(());
        }
        self.update(now, fx, |core, out| {
            core.step(now, out, |it, cx| it.set_window(cx, nodes, left_ms));
        });
        Ok(())
    }

    fn window_obstacle(&self, now: Instant, nodes: &[NodeId]) -> Option<String> {
        let (state, peers) = (self.state(), self.peers(now));
        let own = self.lease.as_ref().map(OwnLease::armed);
        let others = state.members().filter_map(|it| self.grants.armed(it.node));
        let is_silent = |it: &NodeId| *it != self.config.node && !peers.is_reachable(*it);
        if !state.is_quorate(peers) {
            Some("this node is inquorate".to_owned())
        } else if let Some(node) = state.members().map(|it| it.node).find(is_silent) {
            // It would act at the end of the old window, while the others still hold back.
            let name = self.config.name(node);
            Some(format!(
                "{name} is unreachable, and would not learn of the change"
            ))
        } else if let Some(node) = nodes.iter().find(|it| state.member(**it).is_none()) {
            Some(format!("{} is not a member", self.config.name(*node)))
        } else {
            let reason = "a node without quorum is reset by its watchdog, whose lease cannot be \
                          extended; add poison-pill disks, or stop the node instead";
            let mut armed = own.into_iter().chain(others);
            armed
                .any(|it| it.disks.is_none())
                .then(|| reason.to_owned())
        }
    }

    /// The result of an [`Effect::Remember`]: the write, which is now on disk, or its error.
    pub fn stored(
        &mut self,
        now: Instant,
        result: Result<crate::effect::StateWrite, String>,
        fx: &mut dyn Sink,
    ) {
        if !self.has_stopped() {
            self.update(now, fx, |core, out| {
                core.note_input(now, out);
                core.step(now, out, |membership, cx| membership.stored(cx, result));
            });
        }
    }

    fn check_open(&self) -> RequestResult {
        let is_open = [Standing::Joining, Standing::Member].contains(&self.state().standing());
        is_open.then_some(()).ok_or(RequestError::Ended)
    }

    /// Runs a request that queues an operation for the total order.
    fn request(
        &mut self,
        now: Instant,
        fx: &mut dyn Sink,
        enqueue: impl FnOnce(&mut LocalGroups, &State) -> RequestResult,
    ) -> RequestResult {
        self.check_open()?;
        enqueue(&mut self.groups, self.membership.state())?;
        self.run(fx, |core, out| {
            core.submit(out);
            core.settle(now, Review::Skip, out);
        });
        Ok(())
    }

    /// Runs a change that can affect the membership.
    fn update(&mut self, now: Instant, fx: &mut dyn Sink, f: impl FnOnce(&mut Self, &mut Output)) {
        self.run(fx, |core, out| {
            f(core, out);
            core.settle(now, Review::Due, out);
        });
    }
}

/// Failure detection and fencing.
impl Core {
    /// Whether input at this time would end a pause of this node.
    #[must_use]
    pub fn has_paused(&self, now: Instant) -> bool {
        !self.has_stopped() && self.detector.has_paused(self.config.at(now))
    }

    /// Records when the kernel last saw a packet of each node. Call it before the first input
    /// after a pause.
    pub fn note_arrivals(&mut self, arrival: impl Fn(NodeId) -> Option<Instant>) {
        let nodes = self.config.others();
        let arrivals = nodes.filter_map(|node| Some((node, arrival(node)?)));
        self.detector.set_arrivals(arrivals.collect());
    }

    /// Probes whether a node is running, in one boot or in any. [`Effect::Probed`] with the same
    /// token follows within two heartbeats.
    ///
    /// # Errors
    /// [`RequestError`]; nothing follows.
    pub fn probe(
        &mut self,
        now: Instant,
        token: u64,
        node: NodeId,
        boot: Option<BootId>,
        fx: &mut dyn Sink,
    ) -> RequestResult {
        if self.has_stopped() {
            return Err(RequestError::Ended);
        }
        let (env, out) = (
            self.config.at(now),
            &mut Output::new(fx, &mut self.counters),
        );
        self.detector.probe(env, token, (node, boot), out)
    }

    /// Reports that a fence device says "off" for a node. Until its next proof, the node times out
    /// after two heartbeat intervals. It must be fenced all the same.
    pub fn report_off(&mut self, now: Instant, node: NodeId, fx: &mut dyn Sink) {
        if !self.has_stopped() && self.config.is_peer(node) {
            self.update(now, fx, |core, out| {
                core.note_input(now, out);
                core.detector.record(node).note_reported_off();
            });
        }
    }

    /// Replaces the list of fenced boots; [`Effect::Returned`] reports any that is still running.
    /// Listing a boot again changes nothing, and unconfigured nodes are ignored.
    pub fn watch_ended(&mut self, now: Instant, ended: &[(NodeId, BootId)]) {
        self.detector.fenced_mut().set(self.config.at(now), ended);
    }

    /// Replaces the list of nodes that are barred from views, in one boot or in any. A barred
    /// member is evicted.
    pub fn keep_out(
        &mut self,
        now: Instant,
        nodes: &[(NodeId, Option<BootId>)],
        fx: &mut dyn Sink,
    ) {
        self.update(now, fx, |core, _| core.membership.bar(nodes));
    }

    /// Replaces the list of nodes that must be fenced, as of the view with this number. This node
    /// votes against any configuration that lacks one of them. A call for an earlier view than the
    /// last changes nothing. A call for view 0 at startup announces that fenced will report.
    pub fn keep_listed(&mut self, view: u64, nodes: &[NodeId]) {
        self.victims.set(view, nodes);
    }

    /// Reports that the other node of a tie was fenced and has been silent since. Nothing happens
    /// if that tie is over.
    pub fn confirm_fenced(&mut self, now: Instant, tie: &Tie, how: Fencing, fx: &mut dyn Sink) {
        self.run(fx, |core, out| {
            if core.step(now, out, |it, cx| it.confirm_fenced(cx, tie, how)) {
                core.settle(now, Review::Due, out);
            }
        });
    }

    /// Records a health check of a local client, which is monitored until [`Self::client_gone`].
    pub fn client_asked(&mut self, now: Instant, client: u64, name: &str) {
        self.membership
            .evidence_mut()
            .client_asked(now, client, name);
    }

    /// Records that a client has answered.
    pub fn client_answered(&mut self, now: Instant, client: u64) {
        self.membership.evidence_mut().client_answered(now, client);
    }

    /// Stops monitoring a client that has exited or is no longer in any group.
    pub fn client_gone(&mut self, client: u64) {
        self.membership.evidence_mut().client_gone(client);
    }

    /// Replaces the list of dead DLM connections. After a network outage, a connection counts only
    /// once it has had time to recover.
    pub fn report_wires(&mut self, now: Instant, dead: &[DeadWire]) {
        let evidence = self.membership.evidence_mut();
        evidence.set_dead_connections(self.config.at(now), dead);
    }

    /// Reports whether the in-tree DLM is loaded although the configuration expects Conclave's, for
    /// example after a kernel update. Every node shows that in its status.
    pub fn report_module(&mut self, is_lacking: bool) {
        self.lacks_module = is_lacking;
    }

    /// Sets whether a new cluster fences every absent node before it starts a lockspace. Only then
    /// may lockspaces continue after clean leaves have cost the quorum. The default is `false`.
    pub fn set_startup_fencing(&mut self, is_complete: bool) {
        self.membership.set_startup_fencing(is_complete);
    }
}

/// The quorum witness.
impl Core {
    /// Sets which half of a tie asks the witness first. By default neither waits.
    pub fn set_priorities(&mut self, priorities: Priorities) {
        self.membership.petitioner_mut().set_priorities(priorities);
    }

    /// Reports the authenticated answer to an [`Effect::Petition`]. It may be late or repeated.
    pub fn witness_answered(
        &mut self,
        now: Instant,
        petition: &Petition,
        is_granted: bool,
        fx: &mut dyn Sink,
    ) {
        if !self.has_stopped() {
            self.update(now, fx, |core, out| {
                core.note_input(now, out);
                let petitioner = core.membership.petitioner_mut();
                petitioner.note_answer(petition, is_granted, out);
            });
        }
    }

    /// Reports the number of the last view that a witness has granted. It would refuse a tie in a
    /// view without a higher number, so a quorate cluster replaces such a view, and a new cluster
    /// starts above it.
    pub fn witness_recorded(&mut self, now: Instant, witness: u128, view: u64, fx: &mut dyn Sink) {
        self.run(fx, |core, out| {
            core.step(now, out, |it, cx| it.note_recorded(cx, witness, view));
        });
    }
}

/// Configuration changes.
impl Core {
    /// Prepares a change that other members may apply first. A change of nodes or votes must be
    /// stored ([`Effect::Remember`]) before this node votes yes.
    ///
    /// # Errors
    /// The reason for a no vote; nothing changed.
    pub fn expect_config(&mut self, live: &LiveConfig, fx: &mut dyn Sink) -> Result<(), String> {
        // The time of the next heartbeat is exact enough for a limit of seconds.
        let env = self.config.at(self.detector.schedule().due_at());
        let new = self.config.with(live.clone());
        let out = &mut Output::new(fx, &mut self.counters);
        self.reconfig
            .prepare(env, &mut self.membership, &self.victims, new, out)
    }

    /// Aborts the prepared change, after a no vote or a view change.
    pub fn forget_config(&mut self, fx: &mut dyn Sink) {
        let out = &mut Output::new(fx, &mut self.counters);
        self.reconfig.abort(&self.config, &mut self.membership, out);
    }

    /// Applies a committed change that keeps the nodes and votes.
    pub fn take_config(&mut self, now: Instant, live: LiveConfig, fx: &mut dyn Sink) {
        let new = self.config.with(live);
        self.update(now, fx, |core, out| {
            if new.majorities() == core.config.majorities() {
                core.activate_config(now, new, out);
            } else {
                out.report(Event::ConfigNeedsView);
            }
        });
    }

    /// Commits a change of nodes or votes. [`Effect::Reconfigured`] reports its activation,
    /// possibly before this call. The change is aborted if a different view is decided first.
    pub fn await_config(&mut self, now: Instant, live: &LiveConfig, fx: &mut dyn Sink) {
        let new = self.config.with(live.clone());
        self.update(now, fx, |core, _| core.membership.commit_recount(&new));
    }

    /// Sends the configuration file to a node that [`Effect::Behind`] reported.
    pub fn offer_config(&mut self, node: NodeId, at: Endpoint, text: String, fx: &mut dyn Sink) {
        let out = &mut Output::new(fx, &mut self.counters);
        for message in Offers::messages(&text, self.transport.sender().packets()) {
            self.transport.send_to(node, at, &message, out);
        }
    }

    /// Joins with an offered configuration, as a new incarnation. Pending requests of clients stay
    /// valid. A node that was admitted meanwhile, or may be, applies it as the members did.
    ///
    /// A permissive node leaves its view if necessary, and ignores nodes that it did not list.
    pub fn adopt_config(&mut self, now: Instant, live: LiveConfig, fx: &mut dyn Sink) {
        if self.config.is_permissive {
            self.membership
                .bar_more(self.config.unknown_nodes(&self.config.with(live.clone())));
        }
        let is_admitted =
            self.state().standing() == Standing::Member || self.membership.pending().is_some();
        let new = self.config.with(live.clone());
        let fits_view = match self.config.is_permissive {
            true => new.digest() == self.config.digest(),
            false => new.majorities() == self.config.majorities(),
        };
        if is_admitted && fits_view {
            self.take_config(now, live, fx);
        } else if self.state().standing() == Standing::Joining || self.config.is_permissive {
            self.update(now, fx, |core, out| {
                core.evict(now, "adopted another configuration".to_owned(), out);
                core.reconfig = Reconfig::default();
                core.config = ActiveConfig::new(core.config.with(live));
                core.reconfigure_layers(now);
            });
        }
    }

    /// Declares the local configuration authoritative: this node may form a cluster with it, and
    /// ignores the mismatched nodes that it knows now. Returns a description of each.
    pub fn accept_config(&mut self, now: Instant, fx: &mut dyn Sink) -> Vec<String> {
        let ignored = self.state().mismatches().describe(self.peers(now));
        self.update(now, fx, |core, out| {
            core.membership.accept_config(&core.config, out)
        });
        ignored
    }
}

/// Key rotation.
impl Core {
    /// Adds a key for which an earlier incarnation voted without learning the outcome.
    pub fn mark_key_in_doubt(&mut self, secret: &Secret) {
        let keys = Keys::new(&self.config.cluster, &secret.0);
        self.transport.keyring_mut().add_in_doubt(keys);
    }

    /// Prepares a key that other members may activate first.
    ///
    /// # Errors
    /// The reason for a no vote; nothing changed.
    pub fn expect_key(&mut self, now: Instant, secret: &Secret) -> Result<(), String> {
        for node in self
            .config
            .others()
            .filter(|it| self.peers(now).is_expelled(*it))
        {
            self.victims.check(
                &self.config,
                node,
                "with a new key it could not show that it still runs",
            )?;
        }
        let keys = Keys::new(&self.config.cluster, &secret.0);
        self.transport.keyring_mut().prepare(now, keys)
    }

    /// Discards the prepared key, after a no vote or a view change.
    pub fn forget_key(&mut self) {
        self.transport.keyring_mut().abort();
        // This call has no sink, so the next input admits the nodes that were held up.
        self.reviewed = None;
    }

    /// Holds up joins until [`Self::take_key`], because the committed key cannot be saved yet.
    pub fn delay_key(&mut self) {
        self.transport.keyring_mut().delay_next();
    }

    /// Activates the prepared key, which must be committed and in this node's key file.
    pub fn take_key(&mut self, now: Instant, fx: &mut dyn Sink) {
        let out = &mut Output::new(fx, &mut self.counters);
        if !self.transport.activate_key(now, out) {
            return;
        }
        // A non-member with the old key could not answer a proposal.
        let (transport, state) = (&self.transport, self.membership.state());
        self.detector
            .suspend(|node, it| !transport.uses_active_key(node, it) && !state.is_member(node, it));
        self.update(now, fx, |core, out| {
            // The other members wait for a packet with the new key.
            core.broadcast_heartbeat(now, out);
            let view = core.membership.state().value();
            core.transport.expire_keys(core.config.at(now), view, out);
        });
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! The transport of a kernel: what `kmod/transport` is there, sockets and work items around the
//! machines that decide about a peer's connections and its conversation.
//!
//! As there, two works are done for a peer: one looks after the connection to send on and sends
//! ([`Kernels::look`]), one reads and delivers ([`Kernels::receive`]). Each runs when it was
//! asked for, a little later.

use cmand_core::LinkId;
use dlm_core::lockcore::connection::{
    Addresses, Config, ConnectionId, Connections, Ending, Seen, SocketState,
};
use dlm_core::lockcore::incoming::{Ended, Greeted, Incoming};
use dlm_core::lockcore::outgoing::Outgoing;
use dlm_core::lockcore::secure::PREFACE_MAX;
use dlm_core::platform::fail;

use super::Kernels;
use super::tcp::{Read, Socket};
use super::wire::{Plain, proof};
use crate::env::{Env, trace};
use crate::event::Event;
use crate::kernel::{Held, LinkSink, Wanted};
use crate::violation::{Violation, broken};

/// Longest wait for peers to say that they leave too, ms.
const GOODBYE_MS: u64 = 6_000;

/// Pause before memory is asked for again, ms.
const NO_MEMORY_MS: u64 = 10;

/// Reads of one connection before others get a turn.
const READS_MAX: u32 = 8;

type Machine = Connections<u8>;

impl Kernels {
    /// Calls the machine of `node` for `with`, and does what it wants done.
    fn drive<R>(
        &mut self,
        env: &mut Env,
        node: u32,
        with: u32,
        f: impl FnOnce(u64, &mut Machine, &mut LinkSink) -> R,
    ) -> Option<R> {
        let now_ms = env.now_ms;
        let link = self.link(node, with)?;
        let mut sink = LinkSink::default();
        let before = link.machine.peer().state();
        let result = f(now_ms, &mut link.machine, &mut sink);
        let after = link.machine.peer().state();
        if before != after {
            trace!(
                env,
                "node {node} and {with}: {} to {}",
                before.name(),
                after.name()
            );
        }
        for wanted in sink.wanted {
            self.fulfil(env, node, with, wanted);
        }
        Some(result)
    }

    /// The same, and has the work that sends look whether there is something to do.
    pub(super) fn talk<R>(
        &mut self,
        env: &mut Env,
        node: u32,
        with: u32,
        f: impl FnOnce(u64, &mut Machine, &mut LinkSink) -> R,
    ) -> Option<R> {
        let result = self.drive(env, node, with, f);
        self.look_later(env, node, with);
        result
    }

    fn fulfil(&mut self, env: &mut Env, node: u32, with: u32, wanted: Wanted) {
        match wanted {
            Wanted::Connect(id) => self.begin_to_connect(env, node, with, id),
            Wanted::SendOn(id) => {
                trace!(env, "node {node} sends to {with} on {id:?}");
                if let Some(link) = self.link(node, with) {
                    link.out.clear();
                    link.sealed.clear();
                    link.out_of = Some(id);
                }
            }
            Wanted::Transmit(packet) => {
                if let Some(link) = self.link(node, with) {
                    link.out.extend(packet);
                }
            }
            Wanted::GiveUp(id, ending) => {
                trace!(env, "node {node} gives up {id:?} with {with}: {ending:?}");
                let socket = self.link(node, with).and_then(|l| l.sockets.remove(&id));
                if let Some(socket) = socket {
                    self.hang_up(env, socket, ending);
                }
            }
            Wanted::Suspect(suspicion) => {
                trace!(env, "node {node} and {with}: {}", suspicion.name());
            }
            Wanted::Ended => trace!(env, "node {node} and {with}: the conversation has ended"),
        }
    }

    fn begin_to_connect(&mut self, env: &mut Env, node: u32, with: u32, id: ConnectionId) {
        if env.now_ms < env.short_memory_until && env.random.percent(20) {
            self.talk(env, node, with, |now_ms, machine, sink| {
                machine.not_begun(now_ms, id, sink);
            });
            return;
        }
        let address = self.link(node, with).map(|link| link.machine.address());
        let socket = self.dial(env, node, with, LinkId(address.unwrap_or(0)), id);
        if let Some(link) = self.link(node, with) {
            link.sockets.insert(id, socket);
        }
    }

    /// The peer has made a connection on a link.
    pub(super) fn accepted(
        &mut self,
        env: &mut Env,
        node: u32,
        with: u32,
        on: LinkId,
        id: ConnectionId,
        socket: Socket,
    ) {
        if let Some(link) = self.link(node, with) {
            link.sockets.insert(id, socket);
        }
        self.talk(env, node, with, |now_ms, machine, sink| {
            machine.accepted(now_ms, id, on.0, sink);
        });
        self.receive_later(env, node, with);
    }

    /// Sends a packet of a node's kernel.
    pub(super) fn transmit(
        &mut self,
        env: &mut Env,
        node: u32,
        to: u32,
        sequenced: bool,
        packet: &[u8],
    ) {
        self.talk(env, node, to, |now_ms, machine, sink| {
            while machine.send(now_ms, packet, sequenced, sink).is_err() {
                fail::after(None);
            }
        });
    }

    /// Whether a node accepts connections.
    pub(super) fn listens(&self, node: u32) -> bool {
        self.nodes[node].running
    }

    fn seen(&self, node: u32, with: u32) -> Option<Seen> {
        let kernel = &self.nodes[node];
        let link = kernel.links.get(&with)?;
        let socket = |id: Option<ConnectionId>| id.and_then(|id| link.sockets.get(&id).copied());
        let sending = socket(link.machine.sending());
        let receiving = socket(link.machine.receiving());
        Some(Seen {
            is_running: kernel.running,
            sending: sending.map_or(SocketState::Connecting, |s| self.socket_state(s)),
            receiving: receiving.map_or(SocketState::Closed, |s| self.socket_state(s)),
            retransmits: sending.map_or(0, |s| self.retransmits(s)),
            is_drained: link.out.is_empty() && link.sealed.is_empty(),
        })
    }

    /// When the connections of a node have to be looked at.
    pub(super) fn next_look(&self, node: u32) -> Option<u64> {
        let kernel = &self.nodes[node];
        let due = kernel.links.iter().filter(|(_, link)| !link.looks);
        let due = due.filter_map(|(with, link)| {
            let due = link.machine.next_due(&self.seen(node, *with)?);
            (due != u64::MAX).then_some(due)
        });
        due.chain(kernel.stop_by).min()
    }

    /// Has those looked at whose time has come.
    pub(super) fn look_at_due(&mut self, env: &mut Env, node: u32) {
        let now_ms = env.now_ms;
        let links = self.nodes[node].links.iter();
        let links = links.filter(|(with, link)| {
            let seen = self.seen(node, **with);
            seen.is_some_and(|seen| link.machine.next_due(&seen) <= now_ms)
        });
        let links: Vec<u32> = links.map(|(with, _)| *with).collect();
        for with in links {
            self.look_later(env, node, with);
        }
        self.check_stopped(env, node);
    }

    /// Has the work that sends run.
    pub(super) fn look_later(&mut self, env: &mut Env, node: u32, with: u32) {
        let boot = env.machines[node].boot;
        let Some(link) = self.link(node, with) else {
            return;
        };
        if !std::mem::replace(&mut link.looks, true) {
            let delay = env.random.below(2);
            env.after(delay, Event::Look { node, boot, with });
        }
    }

    /// Has the work that reads run.
    pub(super) fn receive_later(&mut self, env: &mut Env, node: u32, with: u32) {
        let boot = env.machines[node].boot;
        let Some(link) = self.link(node, with) else {
            return;
        };
        if !std::mem::replace(&mut link.reads, true) {
            let delay = env.random.below(2);
            env.after(delay, Event::Receive { node, boot, with });
        }
    }

    /// Sees to the connection and sends what there is to send.
    pub(crate) fn look(&mut self, env: &mut Env, node: u32, with: u32) {
        if let Some(link) = self.link(node, with) {
            link.looks = false;
        }
        while self.push_out(env, node, with) {}
        self.check_stopped(env, node);
        self.set_timer(env, node);
    }

    /// Sends once; `false` if there is nothing more to do until something happens.
    fn push_out(&mut self, env: &mut Env, node: u32, with: u32) -> bool {
        let Some(seen) = self.seen(node, with) else {
            return false;
        };
        let id = self.drive(env, node, with, |now_ms, machine, sink| {
            machine.step(now_ms, &seen, sink)
        });
        let (Some(id), Some(link)) = (id.flatten(), self.link(node, with)) else {
            return false;
        };
        let Some(socket) = link.sockets.get(&id).copied() else {
            return false;
        };
        if link.out_of != Some(id) {
            return false;
        }
        let mut bytes = std::mem::take(&mut link.sealed);
        if bytes.is_empty() {
            let plain = std::mem::take(&mut link.out);
            bytes = self.sealed(socket, plain);
        }
        if bytes.is_empty() {
            return false;
        }
        let sent = self.put(env, socket, &bytes);
        if let Some(link) = self.link(node, with) {
            bytes.drain(..sent.unwrap_or(0));
            link.sealed = bytes;
        }
        self.drive(env, node, with, |now_ms, machine, sink| match sent {
            Some(0) => machine.blocked(now_ms, id),
            Some(_) => machine.has_sent(now_ms, id),
            None => machine.broken(now_ms, id, Ending::Reset, sink),
        });
        sent != Some(0)
    }

    /// The bytes to put on a connection, sealed if necessary.
    fn sealed(&mut self, (id, side): Socket, mut plain: Vec<u8>) -> Vec<u8> {
        let connection = self.connections.get_mut(&id);
        let Some(outgoing) = connection.and_then(|c| c.outgoing[side].as_mut()) else {
            return plain;
        };
        let mut sealed = vec![0; Outgoing::<Plain>::room_for(plain.len())];
        let len = outgoing.write(&mut plain, &mut sealed);
        sealed.truncate(len.expect("these are whole packets, and there is a nonce left"));
        sealed
    }

    /// Reads what there is on the connections of a peer, and delivers it.
    pub(crate) fn receive(&mut self, env: &mut Env, node: u32, with: u32) -> Result<(), Violation> {
        let Some(link) = self.link(node, with) else {
            return Ok(());
        };
        link.reads = false;
        self.check_place(node, with)?;
        if !self.deliver_held(env, node, with)? {
            return Ok(());
        }
        let Some(link) = self.link(node, with) else {
            return Ok(());
        };
        let sockets = link.machine.readable().into_iter().flatten();
        let sockets = sockets.filter_map(|id| Some((id, *link.sockets.get(&id)?)));
        let sockets: Vec<_> = sockets.collect();
        for (id, socket) in sockets {
            self.read(env, node, with, id, socket)?;
        }
        Ok(())
    }

    fn read(
        &mut self,
        env: &mut Env,
        node: u32,
        with: u32,
        id: ConnectionId,
        socket: Socket,
    ) -> Result<(), Violation> {
        if self.socket_state(socket) == SocketState::Connecting {
            return Ok(());
        }
        let mut out = [0; PREFACE_MAX];
        let len = self.heard(socket).map_or(0, |it| it.preface(&mut out));
        self.put(env, socket, &out[..len]);
        for _ in 0..READS_MAX {
            let max = env.random.within(1, 8_192) as usize;
            match self.take(env, socket, max) {
                Read::Nothing => return Ok(()),
                Read::Bytes(bytes) => self.take_packets(env, node, with, id, socket, &bytes)?,
                Read::Ended(ending) => {
                    self.talk(env, node, with, |now_ms, machine, sink| {
                        machine.broken(now_ms, id, ending, sink);
                    });
                    return Ok(());
                }
            }
            if self
                .link(node, with)
                .is_some_and(|link| !link.held.is_empty())
            {
                return Ok(());
            }
        }
        self.receive_later(env, node, with);
        Ok(())
    }

    fn heard(&mut self, (id, side): Socket) -> Option<&mut Incoming<Plain>> {
        self.connections.get_mut(&id)?.incoming[side].as_mut()
    }

    fn take_packets(
        &mut self,
        env: &mut Env,
        node: u32,
        with: u32,
        id: ConnectionId,
        socket: Socket,
        mut rest: &[u8],
    ) -> Result<(), Violation> {
        while !rest.is_empty() {
            let Some(incoming) = self.heard(socket) else {
                return Ok(());
            };
            let space = incoming.space();
            let count = rest.len().min(space.len());
            if count == 0 {
                // Refused before.
                return Ok(());
            }
            space[..count].copy_from_slice(&rest[..count]);
            incoming.filled(count);
            rest = &rest[count..];
            if !self.greet(env, node, with, id, socket)? {
                return Ok(());
            }
            let mut packets = Vec::new();
            let mut end = None;
            while let Some(incoming) = self.heard(socket) {
                match incoming.next_packet() {
                    Ok(Some(packet)) => packets.push(packet.to_vec()),
                    Ok(None) => break,
                    Err(ended) => {
                        end = Some(ended);
                        break;
                    }
                }
            }
            let Some(connection) = self.connections.get(&socket.0) else {
                return Ok(());
            };
            let sender = &connection.ends[1 - socket.1];
            let sender = (sender.node, sender.incarnation);
            if connection.is_forged && !packets.is_empty() {
                return broken(format!("node {node} takes a forger's packets for {with}'s"));
            }
            for packet in packets {
                self.packet(env, node, with, id, sender, packet)?;
            }
            if let Some(ended) = end {
                return broken(format!("connection {socket:?} is no stream: {ended:?}"));
            }
        }
        Ok(())
    }

    /// Goes on with the greeting; `false`: the connection is over.
    fn greet(
        &mut self,
        env: &mut Env,
        node: u32,
        with: u32,
        id: ConnectionId,
        socket: Socket,
    ) -> Result<bool, Violation> {
        let mut out = [0; PREFACE_MAX];
        let Some(incoming) = self.heard(socket).filter(|it| it.is_greeting()) else {
            return Ok(true);
        };
        let greeted = incoming.greet(&mut out);
        match greeted {
            Ok((greeted, len)) => {
                self.put(env, socket, &out[..len]);
                match greeted {
                    Greeted::NotYet => return Ok(true),
                    Greeted::Proven(outgoing) => {
                        if let Some(connection) = self.connections.get_mut(&socket.0) {
                            connection.outgoing[socket.1] = Some(outgoing);
                        }
                    }
                    Greeted::Believed => {}
                }
                self.talk(env, node, with, |now_ms, machine, sink| {
                    machine.proven(now_ms, id, sink);
                });
                Ok(true)
            }
            Err(Ended::Refused(refusal)) => {
                self.talk(env, node, with, |now_ms, machine, sink| {
                    machine.refused(now_ms, id, refusal, sink);
                });
                Ok(false)
            }
            Err(Ended::Malformed | Ended::NoMemory) => {
                self.talk(env, node, with, |now_ms, machine, sink| {
                    machine.broken(now_ms, id, Ending::Reset, sink);
                });
                Ok(false)
            }
        }
    }

    /// One packet of the stream. While one waits for memory, those behind it wait, too.
    fn packet(
        &mut self,
        env: &mut Env,
        node: u32,
        with: u32,
        id: ConnectionId,
        sender: (u32, u64),
        packet: Vec<u8>,
    ) -> Result<(), Violation> {
        let Some(link) = self.link(node, with) else {
            return Ok(());
        };
        if !link.held.is_empty() {
            link.held.push_back(Held::Read { id, sender, packet });
            return Ok(());
        }
        let (incarnation, up) = (link.incarnation, link.up);
        let delivered = self.talk(env, node, with, |now_ms, machine, sink| {
            machine
                .receive(now_ms, id, &packet, sink)
                .map(<[u8]>::to_vec)
        });
        let Some(packet) = delivered.flatten() else {
            return Ok(());
        };
        self.check_sender(node, with, sender, incarnation, up)?;
        if self.deliver(env, node, with, &packet)? {
            return Ok(());
        }
        self.hold(
            env,
            node,
            with,
            Held::Received {
                incarnation,
                packet,
            },
        );
        Ok(())
    }

    /// Nothing is taken from a node that is not up, nor from what it was before.
    fn check_sender(
        &self,
        node: u32,
        with: u32,
        (_, incarnation): (u32, u64),
        expected: u64,
        up: bool,
    ) -> Result<(), Violation> {
        if !up {
            return broken(format!(
                "node {node} takes packets of {with}, which is down"
            ));
        }
        let order = |incarnation: u64| self.incarnations.get(&(with, incarnation)).copied();
        if order(incarnation) < order(expected) {
            return broken(format!(
                "node {node} takes packets of {with} as {incarnation:x}, which is {expected:x}"
            ));
        }
        Ok(())
    }

    /// There is no memory for it now: it is tried again later.
    fn hold(&mut self, env: &mut Env, node: u32, with: u32, held: Held) {
        let boot = env.machines[node].boot;
        if let Some(link) = self.link(node, with) {
            link.held.push_front(held);
            link.reads = true;
            env.after(NO_MEMORY_MS, Event::Receive { node, boot, with });
        }
    }

    /// Deals with what waited for memory, in order; `false`: it has to wait on.
    fn deliver_held(&mut self, env: &mut Env, node: u32, with: u32) -> Result<bool, Violation> {
        loop {
            let Some(link) = self.link(node, with) else {
                return Ok(true);
            };
            match link.held.pop_front() {
                None => return Ok(true),
                Some(Held::Received { incarnation, .. }) if link.machine.is_over(incarnation) => {}
                Some(Held::Received {
                    incarnation,
                    packet,
                }) => {
                    if !self.deliver(env, node, with, &packet)? {
                        self.hold(
                            env,
                            node,
                            with,
                            Held::Received {
                                incarnation,
                                packet,
                            },
                        );
                        return Ok(false);
                    }
                }
                Some(Held::Read { id, sender, packet }) => {
                    let rest = std::mem::take(&mut link.held);
                    self.packet(env, node, with, id, sender, packet)?;
                    if let Some(link) = self.link(node, with) {
                        link.held.extend(rest);
                        if !link.held.is_empty() && link.reads {
                            return Ok(false);
                        }
                    }
                }
            }
        }
    }

    /// The kernel hears of a node.
    pub(super) fn configure(
        &mut self,
        env: &mut Env,
        node: u32,
        other: u32,
        incarnation: u64,
        up: bool,
    ) -> Result<(), Violation> {
        trace!(
            env,
            "node {node}: the kernel hears node {other} {incarnation:x} up: {up}"
        );
        let config = Config {
            incarnation,
            addresses: self.addresses(env, node, other),
            is_up: up,
            proof: proof(env),
        };
        let links = &mut self.nodes[node].links;
        let link = links
            .entry(other)
            .or_insert_with(|| crate::kernel::Link::new(node, other, config));
        (link.incarnation, link.up) = (incarnation, up);
        self.talk(env, node, other, |_, machine, sink| {
            machine.configure(config, sink);
        });
        // The peer may have connected before it was known to be up.
        self.receive_later(env, node, other);
        self.check_stopped(env, node);
        Ok(())
    }

    /// The links between two nodes as the kernel is told them: the best first, but an in-tree node
    /// is found on the first one.
    fn addresses(&self, env: &Env, node: u32, other: u32) -> Addresses<u8> {
        let best = self.nodes[node].best_links.get(&other).copied();
        let best = best.filter(|_| !env.plan.network.clear_wire);
        let mut addresses = Addresses::one(best.unwrap_or(0));
        for link in env.links() {
            assert!(addresses.add(link.0), "there are no more than eight");
        }
        addresses
    }

    /// Another link is the best one to a node.
    pub(super) fn prefer(
        &mut self,
        env: &mut Env,
        node: u32,
        other: u32,
        link: LinkId,
    ) -> Result<(), Violation> {
        let kernel = &mut self.nodes[node];
        kernel.best_links.insert(other, link.0);
        let known = kernel
            .links
            .get(&other)
            .map(|link| (link.incarnation, link.up));
        match known {
            Some((incarnation, up)) => self.configure(env, node, other, incarnation, up),
            None => Ok(()),
        }
    }

    /// The kernel gets another name: its peers are forgotten.
    pub(super) fn forget_peers(&mut self, env: &mut Env, node: u32) {
        let links: Vec<u32> = self.nodes[node].links.keys().copied().collect();
        for with in links {
            self.drive(env, node, with, |_, machine, sink| machine.close(sink));
        }
        self.nodes[node].links.clear();
    }

    /// Starts the transport of a node, whose lockspace is being created.
    pub(crate) fn start_transport(&mut self, env: &mut Env, node: u32) {
        let kernel = &mut self.nodes[node];
        kernel.running = true;
        let links: Vec<u32> = kernel.links.keys().copied().collect();
        for with in links {
            self.look_later(env, node, with);
        }
    }

    /// The last lockspace goes: peers are taken leave of.
    pub(super) fn stop_transport(&mut self, env: &mut Env, node: u32) {
        let now_ms = env.now_ms;
        let kernel = &mut self.nodes[node];
        kernel.stop_by = Some(now_ms + GOODBYE_MS);
        let links: Vec<u32> = kernel.links.keys().copied().collect();
        for with in links {
            self.talk(env, node, with, |now_ms, machine, sink| {
                machine.shutdown(now_ms, sink);
            });
        }
        self.check_stopped(env, node);
        self.set_timer(env, node);
    }

    /// Closes all connections when the last conversation has ended, or was waited for long enough.
    fn check_stopped(&mut self, env: &mut Env, node: u32) {
        let now_ms = env.now_ms;
        let kernel = &self.nodes[node];
        let Some(stop_by) = kernel.stop_by else {
            return;
        };
        let talks = kernel.links.values().any(|link| link.machine.is_talking());
        if talks && now_ms < stop_by {
            return;
        }
        let links: Vec<u32> = kernel.links.keys().copied().collect();
        trace!(env, "node {node} has no connections any more");
        self.nodes[node].stop_by = None;
        for with in &links {
            // Send the output that the last messages produced.
            while self.push_out(env, node, *with) {}
        }
        self.nodes[node].running = false;
        for with in links {
            self.drive(env, node, with, |_, machine, sink| machine.rest(sink));
        }
    }
}

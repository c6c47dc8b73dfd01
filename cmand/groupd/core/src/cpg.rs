// SPDX-License-Identifier: GPL-2.0-only
//! The cpg service: turns libcpg's requests into records, and tracks each connection's membership.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use crate::ClientId;
use crate::Effect;
use crate::Host;
use crate::NodeId;
use crate::Rejected;
use crate::Ring;
use crate::confirmation;
use crate::groups::FIRST;
use crate::groups::Group;
use crate::groups::Groups;
use crate::groups::MEMBER_LIMIT;
use crate::groups::Process;
use crate::handles::Handles;
use crate::handles::ITERATOR_LIMIT;
use crate::ipc;
use crate::ipc::DONE;
use crate::ipc::Error;
use crate::ipc::Fields;
use crate::ipc::Message;
use crate::ipc::Outcome;
use crate::rings::Transition;
use crate::stream::Outbox;
use crate::wire::NAME_LIMIT;
use crate::wire::Operation;
use crate::wire::PAYLOAD_LIMIT;
use crate::wire::Record;

const JOIN: u32 = 0;
const LEAVE: u32 = 1;
const MCAST: u32 = 2;
const MEMBERSHIP: u32 = 3;
const LOCAL_GET: u32 = 4;
const ITERATION_INITIALIZE: u32 = 5;
const ITERATION_NEXT: u32 = 6;
const ITERATION_FINALIZE: u32 = 7;
const FINALIZE: u32 = 8;
const ZC_ALLOC: u32 = 9;
const ZC_FREE: u32 = 10;
const ZC_EXECUTE: u32 = 11;
const PARTIAL_MCAST: u32 = 12;

const RING_EVENT: u32 = 13;

/// The prefix of the groups of the stock dlm_controld.
const DLM_GROUPS: &[u8] = b"dlm:";

/// The group of the sbd process that watches the membership.
const SBD_GROUP: &[u8] = b"sbd:cluster";

const STOCK_DLM: &str = "refusing the distribution's dlm_controld, because this cluster runs \
    fenced; install the package conclave, which replaces it";

/// Group members on one node. The lists of 64 such nodes fit cmand's queue for one client.
const PROCESS_LIMIT: usize = 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Joining { wants_ring: bool },
    Member,
    Leaving,
}

/// A connection's place in its one group.
#[derive(Debug)]
struct Membership {
    group: Vec<u8>,
    pid: u32,
    stage: Stage,
    is_lagging: bool,
    /// The group's count of changes when the last fragmented message began.
    changes: Option<u64>,
}

impl Membership {
    fn record<'a>(&'a self, operation: Operation<'a>) -> Record<'a> {
        Record {
            pid: self.pid,
            group: &self.group,
            operation,
        }
    }
}

type Snapshot = std::vec::IntoIter<(Vec<u8>, Process)>;

#[derive(Debug)]
pub(crate) struct Cpg {
    local: NodeId,
    groups: Groups,
    /// All connections.
    clients: BTreeSet<ClientId>,
    /// A snapshot weighs as much as it has entries.
    iterators: Handles<Snapshot, ITERATOR_LIMIT>,
    memberships: BTreeMap<ClientId, Membership>,
    /// While set, dlm_controld cannot join. It retries without a limit.
    pub(crate) excludes_dlm: bool,
    /// The cluster runs fenced, and with it Conclave's dlm_controld. The stock one would not see
    /// that daemon's lockspaces, and would start each a second time.
    pub(crate) has_own_dlm: bool,
    /// The names of the nodes that Pacemaker has confirmed as fenced.
    confirmed: Vec<String>,
}

impl Cpg {
    pub(crate) fn new(local: NodeId) -> Self {
        Self {
            local,
            groups: Groups::default(),
            clients: BTreeSet::new(),
            iterators: Handles::default(),
            memberships: BTreeMap::new(),
            excludes_dlm: false,
            has_own_dlm: false,
            confirmed: Vec::new(),
        }
    }

    pub(crate) fn has_local_members(&self) -> bool {
        !self.memberships.is_empty()
    }

    /// Whether sbd runs on any node of the ring.
    pub(crate) fn has_sbd(&self) -> bool {
        self.groups
            .iter()
            .any(|(name, _)| name.starts_with(SBD_GROUP))
    }

    pub(crate) fn serves_dlm(&self) -> bool {
        let mut memberships = self.memberships.values();
        memberships.any(|it| it.group.starts_with(DLM_GROUPS))
    }

    pub(crate) fn take_confirmed(&mut self) -> Vec<String> {
        std::mem::take(&mut self.confirmed)
    }

    pub(crate) fn connect(&mut self, client: ClientId) {
        self.clients.insert(client);
    }

    pub(crate) fn disconnect(&mut self, client: ClientId, outbox: &mut Outbox) {
        self.clients.remove(&client);
        self.iterators.disconnect(client);
        if let Some(membership) = self.memberships.remove(&client) {
            outbox.push(client, membership.record(Operation::Fail));
        }
    }

    /// This node's entries in the table, for a hello.
    pub(crate) fn local_processes(&self) -> Vec<(u32, Vec<u8>)> {
        let local = self
            .groups
            .iter()
            .filter(|(_, (node, _))| *node == self.local);
        local.map(|(name, (_, pid))| (pid, name.to_vec())).collect()
    }

    pub(crate) fn handle(
        &mut self,
        client: ClientId,
        request: Message<'_>,
        outbox: &mut Outbox,
        host: &mut dyn Host,
    ) -> Result<(), Rejected> {
        if !self.clients.contains(&client) {
            return Err(Rejected::Invalid("it sent a request after finalizing"));
        }
        let (id, outcome) = match request.u32(0)? {
            JOIN => (0, self.join(client, request, outbox, host)?),
            LEAVE => (1, self.leave(client, outbox)),
            // The library expects no response.
            MCAST => {
                return match self.send(client, request, outbox)? {
                    Err(Error::TooBig) => Err(Rejected::Invalid("it sent an oversized message")),
                    Ok(_) | Err(_) => Ok(()),
                };
            }
            MEMBERSHIP => (3, Ok(self.members(group_name(request)?))),
            LOCAL_GET => (7, Ok(Fields::new().slot(self.local.0))),
            ITERATION_INITIALIZE => {
                let snapshot = snapshot(&self.groups, request)?;
                let weight = snapshot.len();
                (9, self.iterators.open_weighing(client, weight, snapshot))
            }
            ITERATION_NEXT => {
                let snapshot = self.iterators.get(client, request.u64(16)?);
                (10, snapshot.and_then(next_entry))
            }
            ITERATION_FINALIZE => {
                let closed = self.iterators.close(client, request.u64(16)?);
                (11, closed.and(DONE))
            }
            FINALIZE => {
                self.disconnect(client, outbox);
                (12, DONE)
            }
            // libcpg ignores the status, so a refusal can show only when the buffer is sent.
            ZC_ALLOC => {
                let path = ipc::until_zero(request.bytes(24, 128)?);
                host.open_buffer(client, path);
                (0, DONE)
            }
            ZC_FREE => {
                host.close_buffer(client, request.u64(24)?);
                (0, DONE)
            }
            // Only the client itself can end its lag, so it must not wait in a call.
            ZC_EXECUTE if self.is_lagging(client) => (2, Err(Error::TryAgain)),
            PARTIAL_MCAST if self.is_lagging(client) => (18, Err(Error::TryAgain)),
            ZC_EXECUTE => {
                self.check_room(client, outbox)?;
                match host.read_buffer(client, request.u64(16)?) {
                    Some(stored) => (2, self.send(client, Message(&stored), outbox)?),
                    None => (2, Err(Error::NoResources)),
                }
            }
            PARTIAL_MCAST => (18, self.send_fragment(client, request, outbox, host)?),
            _ => (0, Err(Error::InvalidParam)),
        };
        host.respond(client, &ipc::response(id, outcome));
        Ok(())
    }

    fn join(
        &mut self,
        client: ClientId,
        request: Message<'_>,
        outbox: &mut Outbox,
        host: &mut dyn Host,
    ) -> Result<Outcome, Rejected> {
        let (group, pid) = (group_name(request)?, request.u32(152)?);
        let wants_ring = request.u32(160)? & 1 != 0;
        if !host.is_own_pid(client, pid) {
            return Ok(Err(Error::Access));
        }
        if self.has_own_dlm && group.starts_with(DLM_GROUPS) {
            host.push(Effect::Warn(STOCK_DLM.to_owned()));
            return Ok(Err(Error::Access));
        }
        if self.excludes_dlm && group.starts_with(DLM_GROUPS) {
            return Ok(Err(Error::TryAgain));
        }
        outbox.check_room(client)?;
        let is_same = |other: &Membership| other.pid == pid && other.group == group;
        let is_full = |group: &Group| group.members().len() >= MEMBER_LIMIT;
        Ok(match self.memberships.get(&client) {
            Some(own) if own.stage == Stage::Leaving => Err(Error::Busy),
            Some(_) => Err(Error::Exist),
            None if self.memberships.values().any(is_same) => Err(Error::Exist),
            None if self.memberships.len() >= PROCESS_LIMIT => Err(Error::NoResources),
            None if self.groups.get(group).is_some_and(is_full) => Err(Error::NoResources),
            None => {
                let stage = Stage::Joining { wants_ring };
                let new = Membership {
                    group: group.to_vec(),
                    pid,
                    stage,
                    is_lagging: false,
                    changes: None,
                };
                outbox.push(client, new.record(Operation::Join));
                self.memberships.insert(client, new);
                DONE
            }
        })
    }

    fn leave(&mut self, client: ClientId, outbox: &mut Outbox) -> Outcome {
        let membership = self.joined(client)?;
        membership.stage = Stage::Leaving;
        outbox.push(client, membership.record(Operation::Leave));
        DONE
    }

    fn joined(&mut self, client: ClientId) -> Result<&mut Membership, Error> {
        let membership = self.memberships.get_mut(&client);
        membership
            .filter(|own| own.stage != Stage::Leaving)
            .ok_or(Error::NotExist)
    }

    fn group_of(&self, client: ClientId) -> Option<&Group> {
        self.groups.get(&self.memberships.get(&client)?.group)
    }

    fn is_lagging(&self, client: ClientId) -> bool {
        self.memberships
            .get(&client)
            .is_some_and(|own| own.is_lagging)
    }

    fn check_room(&self, client: ClientId, outbox: &Outbox) -> Result<(), Rejected> {
        if self.group_of(client).is_some_and(Group::is_lagging) {
            return Err(Rejected::Throttled);
        }
        outbox.check_room(client)
    }

    fn send(
        &mut self,
        client: ClientId,
        request: Message<'_>,
        outbox: &mut Outbox,
    ) -> Result<Outcome, Rejected> {
        let payload = request.bytes(40, request.u32(32)? as usize)?;
        if payload.len() > PAYLOAD_LIMIT {
            return Ok(Err(Error::TooBig));
        }
        self.check_room(client, outbox)?;
        let target = self.joined(client).map(|membership| {
            outbox.push(client, membership.record(Operation::Send(payload)));
            confirmation::target(&membership.group, payload)
        });
        Ok(target.and_then(|target| {
            self.confirmed.extend(target);
            DONE
        }))
    }

    fn send_fragment(
        &mut self,
        client: ClientId,
        request: Message<'_>,
        outbox: &mut Outbox,
        host: &dyn Host,
    ) -> Result<Outcome, Rejected> {
        let (total, position) = (request.u32(32)?, request.u32(48)?);
        let payload = request.bytes(56, request.u32(40)? as usize)?;
        if payload.len() > PAYLOAD_LIMIT || total as usize > host.message_limit() {
            return Ok(Err(Error::TooBig));
        }
        self.check_room(client, outbox)?;
        let changes = self.group_of(client).map(Group::changes);
        Ok(self.joined(client).and_then(|membership| {
            if position == FIRST {
                membership.changes = changes;
            }
            // A new member has missed the first fragment, so the sender must start again.
            if membership.changes != changes {
                return Err(Error::Interrupt);
            }
            outbox.push(
                client,
                membership.record(Operation::Fragment {
                    total,
                    position,
                    payload,
                }),
            );
            DONE
        }))
    }

    fn members(&self, name: &[u8]) -> Fields {
        match self.groups.get(name) {
            Some(group) => group.addresses(Fields::new().count(group.members().len())),
            None => Fields::new().count(0),
        }
    }

    pub(crate) fn set_lagging(&mut self, client: ClientId, is_lagging: bool, outbox: &mut Outbox) {
        if let Ok(membership) = self.joined(client)
            && std::mem::replace(&mut membership.is_lagging, is_lagging) != is_lagging
        {
            outbox.push(client, membership.record(Operation::Lagging(is_lagging)));
        }
    }

    /// Applies a record. `client` is its sender, if that is on this node.
    pub(crate) fn apply(
        &mut self,
        from: NodeId,
        client: Option<ClientId>,
        record: Record<'_>,
        ring: &Ring,
        host: &mut dyn Host,
    ) {
        self.groups.apply(from, client, record, host);
        let Some(client) = client else { return };
        if record.operation == Operation::Leave {
            self.memberships.remove(&client);
        } else if record.operation == Operation::Join
            && let Some(membership) = self.memberships.get_mut(&client)
            && let Stage::Joining { wants_ring } = membership.stage
        {
            membership.stage = Stage::Member;
            if wants_ring {
                host.notify(client, &ring_event(ring), &[]);
            }
        }
    }

    pub(crate) fn install(
        &mut self,
        transition: &Transition,
        ring: &Ring,
        outbox: &mut Outbox,
        host: &mut dyn Host,
    ) {
        self.groups.install(transition, host);
        let clients: Vec<ClientId> = self.clients.iter().copied().collect();
        host.notify_all(&clients, &ring_event(ring), &[]);
        // Nodes that have just joined do not know who lags.
        for (client, membership) in self.memberships.iter().filter(|(_, own)| own.is_lagging) {
            outbox.push(*client, membership.record(Operation::Lagging(true)));
        }
    }
}

fn group_name(request: Message<'_>) -> Result<&[u8], Rejected> {
    let name = request
        .bytes(24, NAME_LIMIT)?
        .get(..request.u32(16)? as usize);
    name.ok_or(Rejected::Invalid(
        "it sent a group name of more than 128 bytes",
    ))
}

fn snapshot(groups: &Groups, request: Message<'_>) -> Result<Snapshot, Rejected> {
    const NAME_ONLY: u32 = 1;
    const ONE_GROUP: u32 = 2;
    let kind = request.u32(152)?;
    let wanted = (kind == ONE_GROUP)
        .then(|| group_name(request))
        .transpose()?;
    let shown = |process| {
        if kind == NAME_ONLY {
            (NodeId(0), 0)
        } else {
            process
        }
    };
    let entries = groups
        .iter()
        .filter(|(name, _)| wanted.is_none_or(|wanted| wanted == *name));
    let mut entries: Vec<_> = entries
        .map(|(name, process)| (name.to_vec(), shown(process)))
        .collect();
    entries.dedup();
    Ok(entries.into_iter())
}

fn next_entry(snapshot: &mut Snapshot) -> Outcome {
    let (name, (node, pid)) = snapshot.next().ok_or(Error::NoSections)?;
    Ok(Fields::new().name(&name, NAME_LIMIT).u32(node.0).u32(pid))
}

fn ring_event(ring: &Ring) -> Vec<u8> {
    Fields::new()
        .ring_id(ring)
        .node_list(&ring.members)
        .event(RING_EVENT, 0)
}

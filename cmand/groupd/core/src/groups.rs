// SPDX-License-Identifier: GPL-2.0-only
//! The replicated table of process groups, and the events that its local members receive.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use crate::ClientId;
use crate::Host;
use crate::NodeId;
use crate::ipc::Fields;
use crate::rings::Transition;
use crate::wire::NAME_LIMIT;
use crate::wire::Operation;
use crate::wire::Record;

/// libcpg copies member lists into arrays of this size without a check.
pub(crate) const MEMBER_LIMIT: usize = 128;

/// The `position` of a message's first and last fragments.
pub(crate) const FIRST: u32 = 1;
const LAST: u32 = 3;

const CONFCHG_EVENT: u32 = 4;
const DELIVER_EVENT: u32 = 5;
const FRAGMENT_EVENT: u32 = 17;

const FULL: &str = "its group already has 128 members";
const DROPPED: &str = "the new ring allows only 128 members in a group";

/// A node and a pid.
pub(crate) type Process = (NodeId, u32);

/// `cpg_reason_t`.
#[derive(Debug, Clone, Copy)]
enum Reason {
    Undefined,
    Join,
    Leave,
    NodeDown,
    NodeUp,
    ProcessDown,
}

/// Progress through a fragmented message. libcpg trusts the lengths, so they are checked here.
#[derive(Debug, Clone, Copy)]
struct Assembly {
    total: u32,
    missing: usize,
    /// The group's count of changes at the first fragment. Later members get no fragment, because
    /// libcpg may still have an unfinished buffer from their earlier membership.
    began: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Group {
    members: BTreeMap<Process, Option<Assembly>>,
    /// The connections of the members on this node, each with the count of changes at its join.
    clients: BTreeMap<Process, (ClientId, u64)>,
    lagging: BTreeSet<Process>,
    changes: u64,
}

impl Group {
    pub(crate) fn members(&self) -> impl ExactSizeIterator<Item = Process> {
        self.members.keys().copied()
    }

    /// Appends the members as `cpg_address` structures.
    pub(crate) fn addresses(&self, fields: Fields) -> Fields {
        self.members()
            .map(|process| (process, Reason::Undefined))
            .fold(fields, address)
    }

    pub(crate) fn is_lagging(&self) -> bool {
        !self.lagging.is_empty()
    }

    /// The number of configuration changes so far.
    pub(crate) fn changes(&self) -> u64 {
        self.changes
    }

    /// Applies a configuration change. Local members that leave receive it as their last event.
    fn change(
        &mut self,
        name: &[u8],
        left: &[(Process, Reason)],
        joined: &[(Process, Reason)],
        host: &mut dyn Host,
    ) {
        if left.is_empty() && joined.is_empty() {
            return;
        }
        for (process, _) in left {
            self.members.remove(process);
            self.lagging.remove(process);
        }
        self.members
            .extend(joined.iter().map(|(process, _)| (*process, None)));
        self.changes += 1;
        let fields = Fields::new()
            .name(name, NAME_LIMIT)
            .count(self.members.len());
        let fields = self.addresses(fields.count(joined.len()).count(left.len()));
        let fields = left.iter().chain(joined).copied().fold(fields, address);
        self.notify(self.changes, CONFCHG_EVENT, &fields, &[], host);
        self.clients
            .retain(|process, _| self.members.contains_key(process));
    }

    /// Notifies the local members that joined before a count of changes.
    fn notify(&self, before: u64, id: u32, fields: &Fields, payload: &[u8], host: &mut dyn Host) {
        let earlier = self.clients.values().filter(|(_, joined)| *joined < before);
        let clients: Vec<ClientId> = earlier.map(|(client, _)| *client).collect();
        host.notify_all(&clients, &fields.event(id, payload.len()), payload);
    }

    /// Accounts for a fragment; `None` if it does not continue the sender's message.
    fn assemble(
        &mut self,
        sender: Process,
        total: u32,
        position: u32,
        length: usize,
    ) -> Option<Assembly> {
        let state = self.members.get_mut(&sender)?;
        let earlier = state.take().filter(|assembly| assembly.total == total);
        let new = Assembly {
            total,
            missing: total as usize,
            began: self.changes,
        };
        let mut assembly = if position == FIRST { new } else { earlier? };
        assembly.missing = assembly.missing.checked_sub(length)?;
        *state = (assembly.missing > 0).then_some(assembly);
        (state.is_none() == (position == LAST)).then_some(assembly)
    }

    /// Applies a member's record. An error is a reason to disconnect the sender.
    fn apply(
        &mut self,
        sender: Process,
        record: Record<'_>,
        host: &mut dyn Host,
    ) -> Result<(), &'static str> {
        let (name, (node, pid)) = (record.group, sender);
        let named = || Fields::new().name(name, NAME_LIMIT);
        match record.operation {
            Operation::Leave => self.change(name, &[(sender, Reason::Leave)], &[], host),
            Operation::Fail => self.change(name, &[(sender, Reason::ProcessDown)], &[], host),
            Operation::Send(_) if self.clients.is_empty() => {}
            Operation::Send(payload) => {
                let fields = named().count(payload.len()).slot(node.0).slot(pid);
                self.notify(self.changes, DELIVER_EVENT, &fields, payload, host);
            }
            Operation::Fragment {
                total,
                position,
                payload,
            } => {
                let assembly = self
                    .assemble(sender, total, position, payload.len())
                    .ok_or("its fragments do not add up to the length of their message")?;
                let fields = named().slot(total).count(payload.len());
                let fields = fields.slot(node.0).slot(pid).slot(position);
                self.notify(assembly.began, FRAGMENT_EVENT, &fields, payload, host);
            }
            Operation::Lagging(true) => _ = self.lagging.insert(sender),
            Operation::Lagging(false) => _ = self.lagging.remove(&sender),
            Operation::Join | Operation::Kill(_) | Operation::Reload => {}
        }
        Ok(())
    }
}

fn address(fields: Fields, ((node, pid), reason): (Process, Reason)) -> Fields {
    fields.slot(node.0).slot(pid).slot(reason as u64)
}

#[derive(Debug, Default)]
pub(crate) struct Groups(BTreeMap<Vec<u8>, Group>);

impl Groups {
    pub(crate) fn get(&self, name: &[u8]) -> Option<&Group> {
        self.0.get(name)
    }

    /// All members of all groups, sorted by group.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], Process)> {
        let groups = self.0.iter();
        groups.flat_map(|(name, group)| group.members().map(|process| (&name[..], process)))
    }

    /// Applies a record. `client` is its sender, if that is on this node.
    pub(crate) fn apply(
        &mut self,
        from: NodeId,
        client: Option<ClientId>,
        record: Record<'_>,
        host: &mut dyn Host,
    ) {
        let (name, sender) = (record.group, (from, record.pid));
        let result = match self.0.get_mut(name) {
            Some(group) if group.members.contains_key(&sender) => {
                let result = group.apply(sender, record, host);
                if group.members.is_empty() {
                    self.0.remove(name);
                }
                result
            }
            _ if record.operation != Operation::Join => Ok(()),
            Some(group) if group.members.len() >= MEMBER_LIMIT => Err(FULL),
            Some(_) | None => {
                let group = self.0.entry(name.to_vec()).or_default();
                group
                    .clients
                    .extend(client.map(|client| (sender, (client, group.changes))));
                group.change(name, &[], &[(sender, Reason::Join)], host);
                Ok(())
            }
        };
        if let (Some(client), Err(reason)) = (client, result) {
            host.disconnect(client, reason);
        }
    }

    /// Moves to the table that the hellos describe: first all departures, then all arrivals.
    pub(crate) fn install(&mut self, transition: &Transition, host: &mut dyn Host) {
        let next = merge(transition);
        for (name, group) in &mut self.0 {
            let stays = |process| {
                next.get(&name[..])
                    .is_some_and(|all| all.contains(&process))
            };
            let left = group.members().filter_map(|process| {
                if transition.left.contains(&process.0) {
                    return Some((process, Reason::NodeDown));
                }
                (!stays(process)).then_some((process, Reason::ProcessDown))
            });
            let left: Vec<_> = left.collect();
            for (client, _) in left
                .iter()
                .filter_map(|(process, _)| group.clients.get(process))
            {
                host.disconnect(*client, DROPPED);
            }
            group.change(name, &left, &[], host);
        }
        for (name, processes) in next {
            let group = self.0.entry(name.to_vec()).or_default();
            let new = processes
                .into_iter()
                .filter(|process| !group.members.contains_key(process));
            let joined: Vec<_> = new.map(|process| (process, Reason::NodeUp)).collect();
            group.change(name, &[], &joined, host);
        }
        self.0.retain(|_, group| !group.members.is_empty());
    }
}

/// The members of each group. If a merge exceeds the limit, the highest node ids lose.
fn merge(transition: &Transition) -> BTreeMap<&[u8], BTreeSet<Process>> {
    let mut groups = BTreeMap::<&[u8], BTreeSet<Process>>::new();
    for (node, hello) in &transition.hellos {
        for (pid, name) in &hello.processes {
            let members = groups.entry(name).or_default();
            if members.len() < MEMBER_LIMIT {
                members.insert((*node, *pid));
            }
        }
    }
    groups
}

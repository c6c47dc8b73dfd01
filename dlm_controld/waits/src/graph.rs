// SPDX-License-Identifier: GPL-2.0-only
//! The wait-for graph: links each blocker to the waits of its owner, and finds cycles.

use std::collections::BTreeMap;

use dlm_controld_client::blockers::Blocker;
use dlm_controld_client::blockers::Process;
use dlm_controld_client::blockers::Resource;
use dlm_controld_client::blockers::Waiter;
use dlm_controld_core::NodeId;

use crate::entries::Entry;
use crate::entries::Needs;
use crate::entries::Party;
use crate::names;
use crate::names::Object;
use crate::report::Details;

/// Most blockers listed for a wait, and most waits listed for a blocker.
const EDGE_LIMIT: usize = 4;

type AllDetails = BTreeMap<NodeId, Details>;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Key<'a> {
    Process(u32),
    Thread(u32),
    /// A descendant of this command of `dlm_tool lock`, which keeps its lock.
    Under(u32),
    Lock(&'a str, u32),
}

/// The entries as waits, with their indexes as ids.
pub(crate) fn link(entries: &[Entry], details: &AllDetails) -> Vec<Waiter> {
    let mut index: BTreeMap<(NodeId, Key), Vec<usize>> = BTreeMap::new();
    for (id, entry) in entries.iter().enumerate() {
        let pid = process(entry.waiter, details).pid;
        let keys = [
            pid.map(Key::Process),
            pid.map(|_| Key::Thread(entry.waiter.thread)),
            entry
                .request
                .map(|lock| Key::Lock(entry.lockspace, lock.id)),
        ];
        let own = details.get(&entry.waiter.node);
        let commands = own.and_then(|details| details.commands.get(&entry.waiter.thread));
        let commands = commands.into_iter().flatten().map(|pid| Key::Under(*pid));
        for key in keys.into_iter().flatten().chain(commands) {
            index.entry((entry.waiter.node, key)).or_default().push(id);
        }
    }
    let mut all = Vec::new();
    for (id, entry) in entries.iter().enumerate() {
        let waiter = process(entry.waiter, details);
        let mut blockers = Vec::new();
        for &(mut party, needs) in &entry.blockers {
            let pid = process(party, details).pid;
            // A thread that waits for another thread of its process is not a deadlock.
            let is_sibling = (party.node, pid) == (waiter.node, waiter.pid);
            let key = match needs {
                Needs::Grant(lock) => Key::Lock(entry.lockspace, lock),
                Needs::Process if !is_sibling => Key::Process(pid.unwrap_or(0)),
                Needs::Process | Needs::Thread => Key::Thread(party.thread),
            };
            let nested = pid.filter(|_| needs == Needs::Process).map(Key::Under);
            let waits = nested.and_then(|key| index.get(&(party.node, key)));
            let waits = waits.or_else(|| index.get(&(party.node, key)));
            let waits: Vec<usize> = waits
                .into_iter()
                .flatten()
                .take(EDGE_LIMIT)
                .copied()
                .collect();
            let queued = matches!(needs, Needs::Grant(_));
            if queued && let Some(ahead) = waits.first() {
                party = entries[*ahead].waiter;
            }
            let (process, mode) = (process(party, details), party.mode.to_owned());
            blockers.push(Blocker {
                process,
                mode,
                queued,
                waits,
            });
        }
        // Blockers that wait themselves lead to cycles and to deeper roots.
        blockers.sort_by_key(|blocker| blocker.waits.is_empty());
        blockers.truncate(EDGE_LIMIT);
        all.push(Waiter {
            id,
            lockspace: entry.lockspace.to_owned(),
            resource: resource(entry, details),
            process: waiter,
            mode: entry.waiter.mode.to_owned(),
            granted: entry
                .request
                .and_then(|lock| Some(lock.granted?.name().to_owned())),
            age_ms: entry.age_ms,
            more_blockers: entry.blockers.len() - blockers.len(),
            blockers,
        });
    }
    all
}

fn process(Party { node, thread, .. }: Party, details: &AllDetails) -> Process {
    let known = details
        .get(&node)
        .and_then(|details| details.threads.get(&thread));
    let pid = known.map_or(thread, |(pid, _)| *pid);
    Process {
        node,
        pid: (pid != 0).then_some(pid),
        name: known.map(|(_, name)| name.clone()),
    }
}

fn resource(entry: &Entry, details: &AllDetails) -> Resource {
    let target = &entry.target;
    let nodes = details
        .get(&entry.waiter.node)
        .into_iter()
        .chain(details.values());
    let path = nodes
        .flat_map(|details| &details.paths)
        .find(|(lockspace, object, _)| {
            target.object.as_ref() == Some(object) && lockspace == entry.lockspace
        });
    Resource {
        description: target.description.clone(),
        inode: target.object.as_ref().and_then(Object::inode),
        path: path.map(|(.., path)| path.clone()),
        master: target.master,
        ..names::resource(entry.lockspace, &target.name)
    }
}

/// The strongly connected components that contain a cycle, by one search from each wait.
pub(crate) fn cycles(waits: &[Waiter]) -> Vec<Vec<usize>> {
    let search = |start: &Waiter| {
        let mut reached = vec![false; waits.len()];
        let mut open: Vec<usize> = start.depends_on().collect();
        while let Some(id) = open.pop() {
            if !std::mem::replace(&mut reached[id], true) {
                open.extend(waits[id].depends_on());
            }
        }
        reached
    };
    let reaches: Vec<Vec<bool>> = waits.iter().map(search).collect();
    let component = |id: usize| {
        let is_mutual = |other: &usize| reaches[id][*other] && reaches[*other][id];
        let members: Vec<usize> = (0..waits.len()).filter(is_mutual).collect();
        (members.first() == Some(&id)).then_some(members)
    };
    (0..waits.len())
        .filter(|id| reaches[*id][*id])
        .filter_map(component)
        .collect()
}

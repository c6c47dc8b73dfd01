// SPDX-License-Identifier: GPL-2.0-only
//! Finds contended resources in the debugfs file `LOCKSPACE_all`, one resource at a time.

use std::collections::BTreeMap;

use anyhow::bail;
use dlm_controld_core::NodeId;
use dlm_controld_core::waits::Lock;
use dlm_controld_core::waits::Mode;
use dlm_controld_core::waits::Resource;
use dlm_uapi::waits as record;

use crate::debugfs;
use crate::debugfs::Queue;

/// Most locks that are kept in memory.
const LOCK_LIMIT: usize = 65_536;

/// Adds the resources that have a waiter to `found`. `own` is the node that the lines are from, and
/// `now_ns` the time on the clock of their timestamps.
///
/// # Errors
/// A line is malformed, or there are too many locks. `found` has the resources before it.
pub fn contended(
    lines: impl Iterator<Item = String>,
    own: NodeId,
    now_ns: u64,
    found: &mut Vec<Resource>,
) -> anyhow::Result<()> {
    let mut lines = lines.filter(|line| !debugfs::is_heading(line)).peekable();
    let mut kept = 0;
    while let Some(head) = lines.find(|line| line.starts_with("rsb ")) {
        let mut locks = Vec::new();
        while let Some(line) = lines.next_if(|line| !line.starts_with("rsb ")) {
            if line.starts_with("lkb ") {
                locks.push(debugfs::lock(&line)?);
            }
            if kept + locks.len() > LOCK_LIMIT {
                bail!("too many locks on contended resources");
            }
        }
        if locks.iter().any(|lock| lock.queue != Queue::Granted) {
            kept += locks.len();
            let resource = debugfs::resource(&head)?;
            let master = node(resource.master, own);
            let convert = |lock| convert(lock, own, master == Some(own), now_ns);
            found.push(Resource {
                name: name(resource.name),
                master,
                locks: locks.iter().map(convert).collect(),
            });
        }
    }
    Ok(())
}

/// All locks of a program's lockspace, in the form of our module's netlink records. The open file
/// of a local lock is unknown, and 0. `now_ns` must have been read before `text`.
///
/// # Errors
/// A line is malformed.
pub fn records(text: &str, own: NodeId, now_ns: u64) -> anyhow::Result<Vec<record::Lock>> {
    // A listing repeats a resource if others are created during the read.
    let resources = debugfs::resources(text)?.into_iter();
    let resources = resources.map(|one| (name(one.name), (node(one.master, own), one.locks)));
    let mut records = Vec::new();
    for (name, (master, locks)) in BTreeMap::from_iter(resources) {
        records.extend(locks.iter().map(|listed| {
            let is_master = master == Some(own);
            let lock = convert(listed, own, is_master, now_ns);
            let age_ms = now_ns.saturating_sub(listed.time_ns) / 1_000_000;
            record::Lock {
                resource: record::Name::new(&name),
                master: master.map_or(0, |master| master.0),
                node: lock.node.0,
                id: lock.id,
                master_id: if is_master {
                    listed.id
                } else {
                    listed.remote_id
                },
                queue: match listed.queue {
                    Queue::None => 0,
                    Queue::Waiting => 1,
                    Queue::Granted => 2,
                    Queue::Convert => 3,
                },
                granted: lock.granted.map(|mode| mode as u8),
                requested: lock.requested.map(|mode| mode as u8),
                flags: lock.flags,
                user: true,
                orphan: false,
                busy: listed.waits_for != 0 || listed.queue == Queue::None,
                pid: lock.pid,
                age_ms: age_ms.try_into().unwrap_or(u32::MAX),
                stamp: listed.time_ns as u32,
                program: (lock.node == own).then_some(record::Program {
                    xid: listed.xid,
                    ..record::Program::default()
                }),
            }
        }));
    }
    Ok(records)
}

fn node(number: i32, own: NodeId) -> Option<NodeId> {
    match number {
        -1 => None,
        0 => Some(own),
        _ => Some(NodeId(number.cast_unsigned())),
    }
}

fn name(name: debugfs::Name) -> Vec<u8> {
    match name.name_hex {
        Some(digits) => hex::decode(digits).unwrap_or_default(),
        None => name.name.into_bytes(),
    }
}

fn convert(lock: &debugfs::Lock, own: NodeId, is_master: bool, now_ns: u64) -> Lock {
    // The other node of a lock is its owner on the master, and its master elsewhere.
    let owner = node(lock.node, own).filter(|_| is_master).unwrap_or(own);
    let is_queued = matches!(lock.queue, Queue::Convert | Queue::Waiting);
    Lock {
        node: owner,
        id: if owner == own {
            lock.id
        } else {
            lock.remote_id
        },
        pid: lock.pid,
        granted: Mode::from_number(lock.granted.0),
        // A granted lock can still show the mode of its last request.
        requested: Mode::from_number(lock.requested.0).filter(|_| lock.queue != Queue::Granted),
        flags: lock.exflags,
        age_ms: is_queued.then(|| now_ns.saturating_sub(lock.time_ns) / 1_000_000),
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Requests and callbacks of this node's locks in one lockspace: `programs/locks.c`.

use std::time::Duration;

use crate::Error;
use crate::Source;
use crate::field;
use crate::object::Object;

/// One step of a lock.
#[derive(Debug, Clone, Copy)]
pub enum LockStep {
    /// A request or conversion to this mode begins; NL is 0 and EX is 5.
    Asked(i32),
    /// The call has returned this negative errno.
    Returned(i32),
    /// A completion with this status: 0 or a negative errno.
    Completed(i32),
    /// A blocking callback: the lock is in the way of another one.
    Blocking,
}

/// One step of a lock, with its time and resource.
#[derive(Debug, Clone, Copy)]
pub struct LockEvent<'a> {
    /// When the tracepoint was passed.
    pub at: Duration,
    /// Id of the lock on this node.
    pub lock: u32,
    /// The step that the tracepoint stands for.
    pub step: LockStep,
    /// Name of the resource, 1 to 64 bytes.
    pub resource: &'a [u8],
}

/// A trace that runs until it is dropped.
#[derive(Debug)]
pub struct LockTrace {
    object: Object,
    lockspace: [u8; 4],
}

impl LockTrace {
    /// Begins to trace the lockspace with this id. Needs tracefs.
    ///
    /// # Errors
    /// The build has no BPF programs, or the kernel refuses.
    pub fn start(lockspace: u32) -> Result<Self, Error> {
        let mut object = Object::load(Source::Locks)?;
        for program in ["asked", "returned", "completed", "blocking"] {
            object.attach(program)?;
        }
        // Last, so that all four begin at the same moment.
        let lockspace = lockspace.to_ne_bytes();
        object.set("traced", &lockspace, &[0; 8])?;
        Ok(Self { object, lockspace })
    }

    /// Hands over the events since the last call, without waiting.
    ///
    /// # Errors
    /// The build has no BPF programs, or the kernel refuses.
    pub fn read(&self, mut take: impl FnMut(LockEvent<'_>)) -> Result<(), Error> {
        self.object.drain("events", |record| {
            decode(record).into_iter().for_each(&mut take)
        })
    }

    /// How many events were lost because they were not read in time.
    #[must_use]
    pub fn lost(&self) -> u64 {
        let value = self.object.get("traced", &self.lockspace);
        value
            .and_then(|value| field(&mut &value[..]))
            .map_or(0, u64::from_ne_bytes)
    }
}

fn decode(mut record: &[u8]) -> Option<LockEvent<'_>> {
    let at = Duration::from_nanos(u64::from_ne_bytes(field(&mut record)?));
    let mut number = || field(&mut record).map(u32::from_ne_bytes);
    let (kind, lock, value, len) = (number()?, number()?, number()?.cast_signed(), number()?);
    let step = match kind {
        0 => LockStep::Asked(value),
        1 => LockStep::Returned(value),
        2 => LockStep::Completed(value),
        3 => LockStep::Blocking,
        _ => return None,
    };
    let resource = record.get(..len as usize)?;
    Some(LockEvent {
        at,
        lock,
        step,
        resource,
    })
}

// SPDX-License-Identifier: GPL-2.0-only
//! The tracepoints of operations: `dlm_lock_start` and `dlm_lock_end`, `dlm_unlock_start` and
//! `dlm_unlock_end` around each, as in-tree. An operation that has to wait for a recovery begins
//! when that is over. Called with the shard's mutex held.

use super::{
    cell::LocalShard,
    Lockspace, //
};
use crate::ffi::trace::{
    self,
    Operation, //
};
use crate::lockcore::flags::LockFlags;
use crate::lockcore::lkb::LockId;
use crate::lockcore::name::{
    HashedName,
    ResourceName, //
};
use crate::lockcore::shard::Refused;

/// The arguments of an operation.
#[derive(Clone, Copy)]
pub(super) struct Asked<'a> {
    /// The resource of a new lock.
    name: &'a [u8],
    /// The lock, if there is one.
    id: Option<LockId>,
    /// `None` for an unlock or a cancel.
    mode: Option<i32>,
    flags: LockFlags,
}

impl<'a> Asked<'a> {
    /// A new lock.
    #[inline(always)]
    pub(super) fn lock(name: &'a [u8], mode: i32, flags: LockFlags) -> Self {
        Self {
            name,
            id: None,
            mode: Some(mode),
            flags,
        }
    }

    /// Another mode for a lock.
    #[inline(always)]
    pub(super) fn conversion(id: LockId, mode: i32, flags: LockFlags) -> Self {
        Self {
            name: &[],
            id: Some(id),
            mode: Some(mode),
            flags,
        }
    }

    /// The end of a lock, or of what it waits for.
    #[inline(always)]
    pub(super) fn unlock(id: LockId, flags: LockFlags) -> Self {
        Self {
            name: &[],
            id: Some(id),
            mode: None,
            flags,
        }
    }

    #[inline(always)]
    fn is_watched(&self) -> bool {
        match self.mode {
            Some(_) => trace::lock_start() || trace::lock_end(),
            None => trace::unlock_start() || trace::unlock_end(),
        }
    }
}

/// An operation whose end is to be told.
pub(super) struct Begun {
    id: LockId,
    name: ResourceName,
}

impl Lockspace {
    /// Carries out an operation, and has those told who watch.
    #[inline(always)]
    pub(super) fn traced<R>(
        &self,
        shard: &mut LocalShard,
        asked: Asked<'_>,
        operation: impl FnOnce(&mut LocalShard) -> Result<R, Refused>,
    ) -> Result<R, Refused> {
        let begun = if asked.is_watched() {
            self.begin_traced(shard, &asked)
        } else {
            None
        };
        let result = operation(shard);
        if let Some(begun) = &begun {
            let refused = result.as_ref().err().map_or(0, |refused| refused.errno());
            self.operation(begun, &asked).tell(Some(refused));
        }
        result
    }

    /// Nothing is traced for a lock that does not exist.
    #[cold]
    fn begin_traced(&self, shard: &mut LocalShard, asked: &Asked<'_>) -> Option<Begun> {
        let is_blocked = match asked.id {
            Some(id) => shard.is_blocked_for_lock(id),
            None => shard.is_blocked_for(&HashedName::new(asked.name)?),
        };
        if is_blocked {
            return None;
        }
        let begun = match asked.id {
            Some(id) => Begun {
                id,
                name: shard.resource_name(id)?,
            },
            None => Begun {
                id: shard.next_id()?,
                name: ResourceName::new(asked.name)?,
            },
        };
        self.operation(&begun, asked).tell(None);
        Some(begun)
    }

    fn operation<'a>(&self, begun: &'a Begun, asked: &Asked<'_>) -> Operation<'a> {
        Operation {
            ls_id: self.id(),
            lkid: begun.id.raw(),
            name: begun.name.as_bytes(),
            mode: asked.mode,
            flags: asked.flags.raw(),
        }
    }
}

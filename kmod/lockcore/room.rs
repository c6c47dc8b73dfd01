// SPDX-License-Identifier: GPL-2.0-only
//! Grows a large vector without waiting for memory under the mutex that guards it.
//!
//! An allocation under the mutex cannot reclaim, so one of many pages can fail for as long as the
//! page cache fills the memory. The caller whose operation was refused allocates it outside.

use crate::platform::{KVVec, Result, GFP_MAY_WAIT};

/// Up to this size in bytes, a vector grows under the mutex like any other object.
const SMALL: usize = 4096;

/// A value behind a mutex.
pub trait Guarded<S> {
    /// Calls `f` with the mutex held.
    fn with<R>(&self, f: impl FnOnce(&mut S) -> R) -> R;
}

/// Doubles the capacity of a vector that is large and full. Returns whether it was. Waits for
/// memory, without the mutex.
pub fn grow<S, T>(
    guarded: &impl Guarded<S>,
    vector: impl Fn(&mut S) -> &mut KVVec<T>,
) -> Result<bool> {
    let (len, capacity) = guarded.with(|all| (vector(all).len(), vector(all).capacity()));
    let wanted = len.saturating_mul(2);
    if len < capacity || wanted.saturating_mul(size_of::<T>()) <= SMALL {
        return Ok(false);
    }
    let larger = KVVec::with_capacity(wanted, GFP_MAY_WAIT)?;
    guarded.with(|all| {
        let vector = vector(all);
        // Another task may have been faster.
        if vector.capacity() < wanted {
            for value in core::mem::replace(vector, larger) {
                // The new capacity exceeds the old one.
                let _fits = vector.push_within_capacity(value);
            }
        }
    });
    Ok(true)
}

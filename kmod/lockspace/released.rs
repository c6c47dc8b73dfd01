// SPDX-License-Identifier: GPL-2.0-only
//! The remains of released file system lockspaces.
//!
//! A withdrawing GFS2 on Linux 6.12 or 6.14 clears its handle only after the release, and does not
//! wait for calls that have already read it. The handle must therefore stay valid until that mount
//! is gone. A later lockspace of the same name proves that, and so does unloading the module.

use kernel::{
    prelude::*,
    sync::Arc, //
};

use super::Lockspace;
use crate::ffi::global::global_mutex;
use crate::ffi::memory::{
    self,
    NoReclaim, //
};

global_mutex! {
    /// At most one for each name.
    static RELEASED: KVec<Arc<Lockspace>> = KVec::new();
    /// Makes the list usable.
    fn init;
}

/// Frees the remains when the module is unloaded.
pub(crate) struct Released(());

impl Released {
    pub(super) fn new() -> Self {
        init();
        Self(())
    }

    pub(super) fn keep(ls: &Arc<Lockspace>) {
        let _memory = NoReclaim::enter();
        RELEASED.lock().retain(|old| old.name() != ls.name());
        memory::patiently(|| Ok(RELEASED.lock().push(ls.clone(), GFP_KERNEL)?));
    }
}

impl Drop for Released {
    fn drop(&mut self) {
        *RELEASED.lock() = KVec::new();
    }
}

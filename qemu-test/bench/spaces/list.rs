// SPDX-License-Identifier: GPL-2.0-only
//! The global list of lockspaces, whose lock needs unsafe initialization.

use kernel::{
    prelude::*,
    sync::Arc, //
};

use core::sync::atomic::{
    AtomicBool,
    Ordering, //
};

use super::Space;

kernel::sync::global_lock! {
    /// The lockspaces of this node that were created here.
    // SAFETY: `init` is called once, by `init_spaces`, which the module calls first.
    pub(crate) unsafe(uninit) static SPACES: Mutex<KVec<Arc<Space>>> = KVec::new();
}

/// Makes [`SPACES`] usable. Called when the module is loaded; a second call does nothing.
pub(crate) fn init_spaces() {
    static DONE: AtomicBool = AtomicBool::new(false);
    if !DONE.swap(true, Ordering::AcqRel) {
        // SAFETY: not called before, see `DONE`.
        unsafe { SPACES.init() };
    }
}

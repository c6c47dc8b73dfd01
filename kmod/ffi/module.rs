// SPDX-License-Identifier: GPL-2.0-only
//! References to this module (`include/linux/module.h`): while one is held it stays loaded.

use core::ptr;

use kernel::{
    bindings,
    prelude::*, //
};

/// A reference to this module.
pub(crate) struct ModuleRef(());

impl ModuleRef {
    /// Takes a reference; [`ENODEV`] if the module is being unloaded.
    pub(crate) fn get() -> Result<Self> {
        let this = ptr::addr_of!(bindings::__this_module).cast_mut();
        // SAFETY: `__this_module` is this module.
        if unsafe { bindings::try_module_get(this) } {
            Ok(Self(()))
        } else {
            Err(ENODEV)
        }
    }
}

/// Waits for tasks that were preempted in this module after they had dropped its last reference.
pub(crate) fn wait_for_returns() {
    // SAFETY: The module's exit may sleep.
    unsafe { super::own::own_synchronize_rcu_tasks() };
}

impl Drop for ModuleRef {
    fn drop(&mut self) {
        let this = ptr::addr_of!(bindings::__this_module).cast_mut();
        // SAFETY: taken in `get`.
        unsafe { bindings::module_put(this) };
    }
}

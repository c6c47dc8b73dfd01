// SPDX-License-Identifier: GPL-2.0-only
//! Resetting the machine (`include/linux/reboot.h`).

use super::own;

/// Resets the machine at once, without syncing or unmounting anything.
pub(crate) fn reset() {
    // SAFETY: may be called in any context.
    unsafe { own::emergency_restart() };
}

// SPDX-License-Identifier: GPL-2.0-only
//! What the cluster knows about the driver of an armed watchdog.

use std::fmt;
use std::path::PathBuf;

/// The period of the clock of Intel's TCO timer, and so the error of its count.
const TICK_MS: u32 = 600;

/// The longest time from a feed to the reset for a device that resets at its second expiry, as
/// Intel's TCO timer does. It is also assumed for every driver that is not known.
#[must_use]
pub fn two_stage_expiry_ms(timeout_ms: u32) -> u32 {
    timeout_ms.saturating_mul(2).saturating_add(TICK_MS)
}

/// A watchdog device as it is programmed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Driver {
    /// The name that the driver reports, such as `iTCO_wdt`.
    pub identity: String,
    /// The device file.
    pub device: PathBuf,
    /// The device's timeout: the configured one, or the next longer one that the driver accepts.
    pub timeout_ms: u32,
    /// The longest time from a feed to the reset.
    pub expiry_ms: u32,
}

impl fmt::Display for Driver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} ({}), timeout {} ms, resets within {} ms",
            self.identity,
            self.device.display(),
            self.timeout_ms,
            self.expiry_ms
        )
    }
}

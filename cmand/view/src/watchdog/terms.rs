// SPDX-License-Identifier: GPL-2.0-only
//! The times under which a watchdog is armed, and the wait that follows from them.

use std::fmt;

use super::driver::two_stage_expiry_ms;

/// The times that one incarnation has armed. Survivors use the victim's terms, never their own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Terms {
    /// How long a grant allows feeding.
    pub lease_ms: u32,
    /// In a configuration, the timeout to ask of the device, in whole seconds. Once armed, the
    /// longest time from a feed to the reset: [`super::Driver::expiry_ms`].
    pub timeout_ms: u32,
    /// The longest time from the device's expiry until the node's last write has ended.
    pub reset_ms: u32,
    /// The largest rate error of any clock, including the device's.
    pub drift_percent: u8,
}

impl Terms {
    /// Tolerates an outage of about 4.5 s, and fences in 10.3 s.
    pub const DEFAULT: Self = Self {
        lease_ms: 3000,
        timeout_ms: 2000,
        reset_ms: 300,
        drift_percent: 5,
    };

    /// The time on a survivor's clock from the last possible grant until the victim is reset.
    ///
    /// The timeout counts three times. The holder can stall for up to one timeout between its
    /// check of the lease and its write. If it dies up to one timeout later, Linux feeds the device
    /// on close. The device then takes one timeout to expire.
    #[must_use]
    pub fn wait_ms(self) -> u64 {
        let nominal =
            u64::from(self.lease_ms) + 3 * u64::from(self.timeout_ms) + u64::from(self.reset_ms);
        let drift = u64::from(self.drift_percent);
        match 100_u64.saturating_sub(drift) {
            0 => u64::MAX,
            slowest => (nominal * (100 + drift)).div_ceil(slowest),
        }
    }

    /// The same terms with another timeout.
    #[must_use]
    pub fn with_timeout(self, timeout_ms: u32) -> Self {
        Self { timeout_ms, ..self }
    }

    /// The worst case of terms that were armed without regard to the driver.
    #[must_use]
    pub fn for_unknown_driver(self) -> Self {
        self.with_timeout(two_stage_expiry_ms(self.timeout_ms))
    }

    /// The interval of feeding and of disk reads.
    #[must_use]
    pub fn interval_ms(self) -> u64 {
        u64::from(self.lease_ms.min(self.timeout_ms) / 4).clamp(10, 1000)
    }
}

impl fmt::Display for Terms {
    /// The wait, as a sum.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} ms = lease {} ms + 3 x timeout {} ms + reset {} ms, with {} % clock drift",
            self.wait_ms(),
            self.lease_ms,
            self.timeout_ms,
            self.reset_ms,
            self.drift_percent
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_covers_a_slow_victim_and_a_fast_survivor() {
        for (lease_ms, timeout_ms, drift_percent, wait_ms) in [
            (3000, 2000, 5, 10_279),
            (1000, 1000, 5, 4753),
            (1000, 1000, 0, 4300),
            (1000, 1000, 100, u64::MAX),
            (u32::MAX, u32::MAX, u8::MAX, u64::MAX),
        ] {
            let terms = Terms {
                lease_ms,
                timeout_ms,
                drift_percent,
                ..Terms::DEFAULT
            };
            assert_eq!(terms.wait_ms(), wait_ms, "{terms:?}");
        }
    }
}

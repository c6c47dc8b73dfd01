// SPDX-License-Identifier: GPL-2.0-only
//! The timeouts of pass-through commands.
//!
//! When one expires, the kernel aborts the command, and may go on to reset the LUN for all nodes.
//! A site raises its disks' timeout to outlast a takeover of the array, so commands get that one.

use std::time::Duration;
use std::time::Instant;

use storage_core::COMMAND_MS;
use storage_core::disk::Error;

/// No command is sent with less time than this.
const SHORTEST: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy)]
pub(crate) enum Timeout {
    /// Each command has this many milliseconds. With 0, the kernel uses its default.
    Each(u32),
    /// All commands must have ended by then.
    Until(Instant),
}

impl Timeout {
    /// `attribute` is the disk's `queue/io_timeout`. An NVMe multipath device has none.
    pub(crate) fn of_disk(attribute: &str) -> Self {
        Self::Each(attribute.parse().unwrap_or(0))
    }

    /// A fencing waits for a victim's registration, so that has one short bound for all retries.
    pub(crate) fn of_registration() -> Self {
        Self::Until(Instant::now() + Duration::from_millis(COMMAND_MS.into()))
    }

    /// The timeout of the next command.
    pub(crate) fn next_ms(self) -> Result<u32, Error> {
        let left = match self {
            Self::Each(timeout_ms) => return Ok(timeout_ms),
            Self::Until(deadline) => deadline.saturating_duration_since(Instant::now()),
        };
        if left < SHORTEST {
            return Err(Error::Failed("the registration has timed out".to_owned()));
        }
        Ok(left.as_millis().try_into().unwrap_or(COMMAND_MS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_registration_overrides_the_disks_timeout() {
        assert_eq!(Timeout::of_disk("180000").next_ms(), Ok(180_000));
        assert_eq!(Timeout::of_disk("").next_ms(), Ok(0));
        assert!(Timeout::Until(Instant::now()).next_ms().is_err());
    }
}

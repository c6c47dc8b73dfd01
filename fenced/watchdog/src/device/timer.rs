// SPDX-License-Identifier: GPL-2.0-only
//! Programs the timeout of an open device, and clears its pretimeout.

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use watchdog_device::Watchdog;

/// The longest timeout that a configuration can have.
const TIMEOUT_S_MAX: u32 = 600;

/// The ioctls of the timer, in seconds. A driver can refuse or round a value, so only what it
/// reports afterwards counts.
pub(super) trait Timer {
    fn request_timeout(&mut self, seconds: u32) -> bool;
    fn clear_pretimeout(&mut self);
    /// The timeout and the pretimeout.
    fn read(&self) -> Result<Times>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Times {
    pub(super) timeout_s: u32,
    /// How long before the timeout the device interrupts the kernel, which may then panic.
    pub(super) pretimeout_s: u32,
}

/// Sets the shortest timeout from `least_s` on that the driver accepts.
pub(super) fn program(timer: &mut impl Timer, least_s: u32) -> Result<Times> {
    // First, because the pretimeout changes how some drivers count the timeout.
    timer.clear_pretimeout();
    for seconds in least_s..=TIMEOUT_S_MAX.max(least_s) {
        if timer.request_timeout(seconds) && timer.read()?.timeout_s >= least_s {
            break;
        }
    }
    let times = timer.read()?;
    let Times {
        timeout_s,
        pretimeout_s,
    } = times;
    ensure!(
        (least_s..=TIMEOUT_S_MAX.max(least_s)).contains(&timeout_s),
        "the driver does not accept a timeout of {least_s} s, and has {timeout_s} s; configure a \
         timeout that it supports"
    );
    // Feeds are up to a quarter of the timeout apart.
    ensure!(
        pretimeout_s <= timeout_s / 2,
        "the driver keeps a pretimeout of {pretimeout_s} s, which could panic a healthy node; \
         configure a timeout of at least twice that, or select another device"
    );
    Ok(times)
}

impl Timer for Watchdog {
    fn request_timeout(&mut self, seconds: u32) -> bool {
        self.set_timeout(seconds.cast_signed()).is_ok()
    }

    fn clear_pretimeout(&mut self) {
        let _ = self.set_pretimeout(0);
    }

    fn read(&self) -> Result<Times> {
        let timeout_s = self.get_timeout().context("cannot read the timeout")?;
        let pretimeout_s = self.get_pretimeout();
        let pretimeout_s = pretimeout_s.context("cannot read the pretimeout")?;
        Ok(Times {
            timeout_s: timeout_s.cast_unsigned(),
            pretimeout_s: pretimeout_s.cast_unsigned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The timeout that a driver sets for a requested one.
    type Rule = fn(u32) -> Option<u32>;

    struct Mock {
        times: Times,
        rule: Rule,
        clears: bool,
    }

    impl Timer for Mock {
        fn request_timeout(&mut self, seconds: u32) -> bool {
            let set = (self.rule)(seconds);
            self.times.timeout_s = set.unwrap_or(self.times.timeout_s);
            set.is_some()
        }

        fn clear_pretimeout(&mut self) {
            if self.clears {
                self.times.pretimeout_s = 0;
            }
        }

        fn read(&self) -> Result<Times> {
            Ok(self.times)
        }
    }

    /// Programs a driver that begins as hpwdt does, and returns the timeout and the pretimeout.
    fn programmed(rule: Rule, clears: bool, least_s: u32) -> Option<(u32, u32)> {
        let times = Times {
            timeout_s: 30,
            pretimeout_s: 9,
        };
        let mut mock = Mock {
            times,
            rule,
            clears,
        };
        let times = program(&mut mock, least_s).ok()?;
        Some((times.timeout_s, times.pretimeout_s))
    }

    #[test]
    fn the_timeout_is_the_shortest_that_the_driver_accepts() {
        let cases: [(Rule, u32, Option<u32>); 7] = [
            (Some, 2, Some(2)),
            (|s| (s >= 3).then_some(s), 2, Some(3)),
            (|s| (s >= 15).then_some(s), 2, Some(15)),
            (|s| Some(s.next_power_of_two()), 5, Some(8)),
            (|s| Some(s / 4 * 4), 5, Some(8)),
            (|_| None, 2, Some(30)),
            (|s| (s <= 76).then_some(s), 100, None),
        ];
        for (rule, least_s, expected) in cases {
            let timeout_s = programmed(rule, true, least_s).map(|it| it.0);
            assert_eq!(timeout_s, expected);
        }
    }

    #[test]
    fn a_pretimeout_is_cleared_or_must_leave_time_to_feed() {
        assert_eq!(programmed(Some, true, 10), Some((10, 0)));
        assert_eq!(programmed(Some, false, 10), None);
        assert_eq!(programmed(Some, false, 18), Some((18, 9)));
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Poison pills: the commands of a mailbox, and the numbers of disks that count.
//!
//! The fencing node writes a pill to a [`majority`] of the disks, waits [`crate::Terms::wait_ms`]
//! from the end of the last write, reads the disks again and calls [`judge`].

use std::fmt;

use cmand_view::BootId;

/// The most disks that a cluster can use.
pub const DISKS_MAX: usize = 3;

/// The default of `disk_timeout_s`. It is sbd's default I/O timeout.
pub const DISK_TIMEOUT_S: u32 = 3;

/// The command in a node's mailbox.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Command {
    /// The mailbox is empty.
    Clear,
    /// The node logs the message and clears it.
    Test,
    /// A pill: reset.
    Reset,
    /// A pill: sbd's request to power off. It is treated as a reset.
    Off,
    /// sbd's request to disarm. It is treated as a test, because the node may hold locks.
    Exit,
    /// A pill: crash the kernel for a dump.
    Crashdump,
    /// Neither a pill nor proof that there is none.
    Unknown(u8),
}

impl Command {
    /// Whether the node must stop at once.
    #[must_use]
    pub fn is_pill(self) -> bool {
        matches!(self, Self::Reset | Self::Off | Self::Crashdump)
    }
}

impl fmt::Display for Command {
    /// The name that sbd uses.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// The number of disks that must hold a pill: 1 of 1, 2 of 2, 2 of 3.
#[must_use]
pub fn majority(disks: usize) -> usize {
    disks / 2 + 1
}

/// The number of empty mailboxes that give a lease: 1 of 1, 1 of 2, 2 of 3.
#[must_use]
pub fn lease_quorum(disks: usize) -> usize {
    disks.div_ceil(2).max(1)
}

/// What a disk that took the pill shows after the wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Finding {
    /// The mailbox holds the very pill that was written, not a later one.
    pub intact: bool,
    /// The boot that the victim's slot named when the pill was written.
    pub boot_before: Option<BootId>,
    /// The boot that it names after the wait.
    pub boot_after: Option<BootId>,
}

/// The result of a pill after the wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// A majority of the disks held the pill throughout the wait, so they gave no lease.
    Held,
    /// The victim has armed in a later boot.
    Rebooted,
    /// Nothing is proven: write the pill and wait again.
    Lost,
}

/// Judges a pill for the victim's `boot`, from the findings of the disks that can still be read.
#[must_use]
pub fn judge(disks: usize, boot: Option<BootId>, findings: &[Finding]) -> Outcome {
    // Another boot alone proves nothing: a disk may have missed the victim's boot.
    let rebooted = |finding: &Finding| {
        boot.is_some()
            && finding.boot_before == boot
            && finding.boot_after.is_some()
            && finding.boot_after != boot
    };
    if findings.iter().filter(|finding| finding.intact).count() >= majority(disks) {
        Outcome::Held
    } else if findings.iter().any(rebooted) {
        Outcome::Rebooted
    } else {
        Outcome::Lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_and_a_pill_share_a_disk() {
        for disks in 1..=DISKS_MAX {
            assert_eq!(lease_quorum(disks) + majority(disks), disks + 1);
        }
    }

    #[test]
    fn a_cleared_pill_counts_only_if_the_victims_boot_was_replaced() {
        let [old, victim, new] = [1, 2, 3].map(|byte| Some(BootId([byte; 16])));
        let finding = |intact, boot_before, boot_after| Finding {
            intact,
            boot_before,
            boot_after,
        };
        let held = finding(true, victim, victim);
        for (boot, second, outcome) in [
            (victim, held, Outcome::Held),
            (victim, finding(false, victim, new), Outcome::Rebooted),
            (victim, finding(false, victim, victim), Outcome::Lost),
            (victim, finding(false, victim, None), Outcome::Lost),
            (victim, finding(false, old, old), Outcome::Lost),
            (victim, finding(false, old, victim), Outcome::Lost),
            (None, finding(false, None, new), Outcome::Lost),
        ] {
            assert_eq!(judge(3, boot, &[held, second]), outcome, "{second:?}");
        }
    }
}

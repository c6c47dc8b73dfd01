// SPDX-License-Identifier: GPL-2.0-only
//! Poison pills: the commands of a mailbox, and the numbers of disks that count.
//!
//! The fencing node writes a pill to a [`majority`] of the disks, waits [`crate::Terms::wait_ms`]
//! from the end of the last write, reads the disks again and calls [`judge`].

use std::fmt;

use cmand_view::BootId;

use crate::marks::Claim;
use crate::marks::Evidence;
use crate::marks::Trace;

pub use cmand_view::watchdog::DISK_TIMEOUT_S;
pub use cmand_view::watchdog::marks::DISKS_MAX;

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

    /// What a message means to the `reader`. A pill of sbd names no boot, and is meant for the one
    /// `in_slot`.
    #[must_use]
    pub fn meaning(self, named: Option<BootId>, in_slot: Option<BootId>, reader: BootId) -> Self {
        match named.or(in_slot) == Some(reader) {
            true => self,
            false => Self::Clear,
        }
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

/// How a disk has served a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Receipt {
    /// The disk had [`Evidence::Present`], and took the pill.
    Written {
        /// The victim's mark, read after the write.
        mark: u64,
    },
    /// The disk had [`Evidence::Ended`], so no pill was needed.
    Ended,
}

/// Whether the wait can begin.
#[must_use]
pub fn is_delivered(disks: usize, receipts: &[Option<Receipt>]) -> bool {
    receipts.contains(&Some(Receipt::Ended)) || receipts.iter().flatten().count() >= majority(disks)
}

/// What a disk shows after the wait.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The disk's position in [`crate::marks::Marks`].
    pub disk: usize,
    /// Its part in the delivery.
    pub receipt: Option<Receipt>,
    /// The mailbox holds the very pill that was written, not a later one.
    pub intact: bool,
    /// The victim's slot.
    pub trace: Option<Trace>,
}

impl Finding {
    fn outcome(&self, claim: &Claim) -> Outcome {
        let evidence = claim.evidence(self.disk, self.trace.as_ref());
        let (Some(Receipt::Written { mark }), Some(trace)) = (self.receipt, &self.trace) else {
            return match evidence {
                Evidence::Ended => Outcome::Rebooted,
                Evidence::Present | Evidence::Missing => Outcome::Lost,
            };
        };
        match evidence {
            Evidence::Ended => Outcome::Rebooted,
            // One mark can follow a read that preceded the pill. A second one shows that the
            // victim has read its mailbox without finding the pill.
            Evidence::Present if self.intact && trace.mark <= mark.saturating_add(1) => {
                Outcome::Held
            }
            Evidence::Present | Evidence::Missing => Outcome::Lost,
        }
    }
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

/// Judges a pill, from the findings of the disks that can still be read.
#[must_use]
pub fn judge(disks: usize, claim: &Claim, findings: &[Finding]) -> Outcome {
    let count = |outcome| {
        findings
            .iter()
            .filter(|it| it.outcome(claim) == outcome)
            .count()
    };
    if count(Outcome::Held) >= majority(disks) {
        Outcome::Held
    } else if count(Outcome::Rebooted) > 0 {
        Outcome::Rebooted
    } else {
        Outcome::Lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::marks::Marks;

    #[test]
    fn a_lease_and_a_pill_share_a_disk() {
        for disks in 1..=DISKS_MAX {
            assert_eq!(lease_quorum(disks) + majority(disks), disks + 1);
        }
    }

    #[test]
    fn a_pill_counts_if_the_victim_has_stopped_on_this_disk_or_has_rebooted() {
        let [old, boot, new] = [1, 2, 3].map(|byte| BootId([byte; 16]));
        let marks = Marks([50; _]);
        let written = Some(Receipt::Written { mark: 49 });
        let finding = |receipt, intact, boot, mark, ended: &[BootId]| Finding {
            disk: 0,
            receipt,
            intact,
            trace: Some(Trace {
                boot,
                mark,
                ended: ended.to_vec(),
            }),
        };
        let held = finding(written, true, boot, 50, &[old]);
        for (second, outcome) in [
            (held.clone(), Outcome::Held),
            (finding(written, false, boot, 50, &[]), Outcome::Lost),
            // The victim has announced a mark that is not here, or has not seen the pill.
            (finding(written, true, boot, 49, &[]), Outcome::Lost),
            (finding(written, true, boot, 51, &[]), Outcome::Lost),
            (finding(written, true, old, 50, &[]), Outcome::Lost),
            (finding(None, true, boot, 50, &[]), Outcome::Lost),
            (finding(None, false, new, 7, &[boot]), Outcome::Rebooted),
            (finding(written, false, new, 7, &[boot]), Outcome::Rebooted),
            // Another boot proves nothing unless it lists the victim's as ended.
            (finding(written, false, new, 0, &[]), Outcome::Lost),
            (finding(None, false, old, 0, &[]), Outcome::Lost),
        ] {
            let findings = [held.clone(), second];
            let judged = judge(3, &Claim { boot, marks }, &findings);
            assert_eq!(judged, outcome, "{:?}", findings[1]);
        }
    }
}

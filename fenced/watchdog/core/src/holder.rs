// SPDX-License-Identifier: GPL-2.0-only
//! Decides whether this node's watchdog is fed.
//!
//! ```text
//!   Disarmed --arm--> Standby --renew--> Leased <--> Lapsed
//!       ^----------------+------disarm------+----------+       a pill while armed: Poisoned
//! ```
//!
//! Standby lets a node wait for its cluster without being reset. The node must therefore not use
//! shared storage until its first [`Holder::renew`] has succeeded.

use std::fmt;

use cmand_view::Incarnation;
use cmand_view::Instant;

use crate::Terms;
use crate::pill;
use crate::pill::Command;

/// The state of a holder at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum Phase {
    /// The device is stopped, or fed if it cannot be stopped.
    Disarmed,
    /// The device runs, and is fed until the first lease begins.
    Standby,
    /// The device is fed under a lease.
    Leased,
    /// The lease has expired. Feeding resumes if a new one arrives before the reset.
    Lapsed,
    /// A pill has been read.
    Poisoned,
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Disarmed => "disarmed",
            Self::Standby => "armed, waiting for the first lease",
            Self::Leased => "fed under a lease",
            Self::Lapsed => "not fed: the lease has expired",
            Self::Poisoned => "not fed: a poison pill has arrived",
        })
    }
}

/// Why a request changed nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refused {
    /// The incarnation has not armed the watchdog.
    NotArmed,
    /// This incarnation has had a lease and has not disarmed.
    Bound(Incarnation),
    /// The grant is in the future, so the caller uses another clock.
    Future,
    /// The first grant has already expired, so the survivors' wait may be running.
    Expired,
    /// A pill has been read.
    Poisoned,
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotArmed => f.write_str("this incarnation has not armed the watchdog"),
            Self::Bound(incarnation) => write!(
                f,
                "the watchdog is bound to incarnation {incarnation}, which has not left the \
                 cluster; this node must be reset"
            ),
            Self::Future => f.write_str("the lease begins in the future"),
            Self::Expired => f.write_str("the first lease expired before it arrived"),
            Self::Poisoned => f.write_str("this node has received a poison pill"),
        }
    }
}

impl std::error::Error for Refused {}

#[derive(Debug, Clone)]
struct Armed {
    incarnation: Incarnation,
    terms: Terms,
    /// The newest grant of a quorum; none in standby.
    granted: Option<Instant>,
    /// For each disk, the submission of the newest read that found no pill.
    reads: Vec<Option<Instant>>,
    /// The node must be reset, so reads extend its lease no further.
    has_surrendered: bool,
}

impl Armed {
    fn deadline(&self) -> Option<Instant> {
        let reads = || self.reads.iter().flatten().copied();
        let needed = pill::lease_quorum(self.reads.len());
        let by_disks = reads().filter(|at| reads().filter(|other| other >= at).count() >= needed);
        let start = by_disks.fold(self.granted?, Instant::max);
        Some(start.after(self.terms.lease_ms.into()))
    }
}

/// The watchdog of one boot of a node. All times are on that node's clock.
#[derive(Debug, Clone, Default)]
pub struct Holder {
    armed: Option<Armed>,
    poisoned: bool,
}

impl Holder {
    /// Checks that [`Self::arm`] would succeed. Opening or configuring a device feeds it, so the
    /// shell asks first.
    ///
    /// # Errors
    /// [`Refused::Bound`], [`Refused::Poisoned`].
    pub fn check_unbound(&self) -> Result<(), Refused> {
        match &self.armed {
            _ if self.poisoned => Err(Refused::Poisoned),
            Some(armed) if armed.granted.is_some() => Err(Refused::Bound(armed.incarnation)),
            Some(_) | None => Ok(()),
        }
    }

    /// Enters standby with so many pill disks, replacing any incarnation that is in standby.
    ///
    /// # Errors
    /// As [`Self::check_unbound`].
    pub fn arm(
        &mut self,
        incarnation: Incarnation,
        terms: Terms,
        disks: usize,
    ) -> Result<(), Refused> {
        self.check_unbound()?;
        self.armed = Some(Armed {
            incarnation,
            terms,
            granted: None,
            reads: vec![None; disks],
            has_surrendered: false,
        });
        Ok(())
    }

    /// Records a lease that began at `granted`. An older grant does not shorten a lease.
    ///
    /// # Errors
    /// Any [`Refused`].
    pub fn renew(
        &mut self,
        now: Instant,
        incarnation: Incarnation,
        granted: Instant,
    ) -> Result<(), Refused> {
        let armed = self.armed_by(incarnation)?;
        if granted > now {
            return Err(Refused::Future);
        }
        if armed.granted.is_none() && granted.after(armed.terms.lease_ms.into()) <= now {
            return Err(Refused::Expired);
        }
        armed.granted = armed.granted.max(Some(granted));
        Ok(())
    }

    /// Lets the lease run out despite the disks, because cmand knows that the node must be reset.
    /// A node that never had a lease holds nothing, and is not affected.
    pub fn surrender(&mut self) {
        if let Some(armed) = &mut self.armed {
            armed.has_surrendered = armed.granted.is_some();
        }
    }

    /// Disarms. The caller guarantees that the node holds no lock and can acquire none.
    ///
    /// # Errors
    /// [`Refused::NotArmed`], [`Refused::Bound`], [`Refused::Poisoned`].
    pub fn disarm(&mut self, incarnation: Incarnation) -> Result<(), Refused> {
        self.armed_by(incarnation)?;
        self.armed = None;
        Ok(())
    }

    /// Records what a read of this node's mailbox found. The lease counts from the read's
    /// submission, because a pill may be written while the result is on its way.
    pub fn mailbox(&mut self, disk: usize, submitted: Instant, command: Command) {
        let Some(armed) = self.armed.as_mut().filter(|it| disk < it.reads.len()) else {
            return;
        };
        let start = Some(submitted).filter(|_| !armed.has_surrendered);
        match command {
            Command::Clear | Command::Test | Command::Exit => {
                armed.reads[disk] = armed.reads[disk].max(start);
            }
            Command::Reset | Command::Off | Command::Crashdump => self.poisoned = true,
            Command::Unknown(_) => {}
        }
    }

    /// Whether the device may be fed once.
    #[must_use]
    pub fn feeds(&self, now: Instant) -> bool {
        !matches!(self.phase(now), Phase::Lapsed | Phase::Poisoned)
    }

    /// Whether the device is a whole timeout late, so that the node must reset itself. Many drivers
    /// stop at the start of a reboot, which can then hang.
    #[must_use]
    pub fn is_overdue(&self, now: Instant) -> bool {
        let lease = self.deadline().zip(self.terms());
        lease.is_some_and(|(end, terms)| now >= end.after(2 * u64::from(terms.timeout_ms)))
    }

    /// The state at this time.
    #[must_use]
    pub fn phase(&self, now: Instant) -> Phase {
        match self.armed.as_ref().map(Armed::deadline) {
            _ if self.poisoned => Phase::Poisoned,
            None => Phase::Disarmed,
            Some(None) => Phase::Standby,
            Some(Some(deadline)) if now < deadline => Phase::Leased,
            Some(Some(_)) => Phase::Lapsed,
        }
    }

    /// The end of the lease from the quorum or from the disks, whichever is later.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        self.armed.as_ref()?.deadline()
    }

    /// The armed terms.
    #[must_use]
    pub fn terms(&self) -> Option<Terms> {
        self.armed.as_ref().map(|armed| armed.terms)
    }

    fn armed_by(&mut self, incarnation: Incarnation) -> Result<&mut Armed, Refused> {
        let refused = self.check_unbound().err().unwrap_or(Refused::NotArmed);
        let armed = self.armed.as_mut().filter(|_| !self.poisoned);
        armed
            .filter(|armed| armed.incarnation == incarnation)
            .ok_or(refused)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: Incarnation = Incarnation(1);
    const SECOND: Incarnation = Incarnation(2);

    /// A holder whose lease ends at 3000.
    fn leased(disks: usize) -> Holder {
        let mut holder = Holder::default();
        holder.arm(FIRST, Terms::DEFAULT, disks).unwrap();
        holder.renew(Instant(100), FIRST, Instant(0)).unwrap();
        holder
    }

    #[test]
    fn standby_ends_only_with_a_current_lease() {
        let mut holder = Holder::default();
        holder.arm(FIRST, Terms::DEFAULT, 0).unwrap();
        holder.arm(SECOND, Terms::DEFAULT, 0).unwrap();
        let now = Instant(9000);
        for (incarnation, granted, refused) in [
            (FIRST, 9000, Refused::NotArmed),
            (SECOND, 6000, Refused::Expired),
            (SECOND, 9001, Refused::Future),
        ] {
            let result = holder.renew(now, incarnation, Instant(granted));
            assert_eq!(result, Err(refused));
        }
        assert!(holder.feeds(Instant(u64::MAX)));
    }

    #[test]
    fn feeding_stops_with_the_lease_and_resumes_with_the_next() {
        let mut holder = leased(0);
        assert!(holder.feeds(Instant(2999)));
        assert!(!holder.feeds(Instant(3000)));
        assert!(!holder.is_overdue(Instant(6999)) && holder.is_overdue(Instant(7000)));
        holder.renew(Instant(3500), FIRST, Instant(3400)).unwrap();
        holder.renew(Instant(3500), FIRST, Instant(10)).unwrap();
        assert_eq!(holder.deadline(), Some(Instant(6400)));
    }

    #[test]
    fn a_later_incarnation_cannot_save_the_node() {
        let mut holder = leased(0);
        let bound = Err(Refused::Bound(FIRST));
        assert_eq!(holder.arm(SECOND, Terms::DEFAULT, 0), bound);
        assert_eq!(holder.arm(FIRST, Terms::DEFAULT, 0), bound);
        assert_eq!(holder.renew(Instant(200), SECOND, Instant(200)), bound);
        assert_eq!(holder.disarm(SECOND), bound);
        assert!(!holder.feeds(Instant(3000)));
        holder.disarm(FIRST).unwrap();
        assert_eq!(holder.arm(SECOND, Terms::DEFAULT, 0), Ok(()));
    }

    #[test]
    fn the_disks_give_a_lease_from_the_oldest_read_that_is_needed() {
        for (disks, reads, deadline) in [
            (1, &[500][..], 3500),
            (2, &[500], 3500),
            (3, &[500], 3000),
            (3, &[500, 900], 3500),
            (3, &[900, 500, 700], 3700),
        ] {
            let mut holder = leased(disks);
            for (disk, at) in reads.iter().enumerate() {
                holder.mailbox(disk, Instant(*at), Command::Clear);
                holder.mailbox(disk, Instant(2000), Command::Unknown(9));
            }
            assert_eq!(holder.deadline(), Some(Instant(deadline)), "{reads:?}");
        }
    }

    #[test]
    fn a_pill_on_one_disk_is_final() {
        let mut holder = leased(3);
        holder.mailbox(2, Instant(200), Command::Reset);
        holder.mailbox(2, Instant(300), Command::Clear);
        assert_eq!(holder.disarm(FIRST), Err(Refused::Poisoned));
        assert!(!holder.feeds(Instant(300)));
    }
}

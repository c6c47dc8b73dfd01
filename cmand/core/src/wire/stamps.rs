// SPDX-License-Identifier: GPL-2.0-only
//! The timestamps that measure round trips: u8 2, sent u32, echo option u32.
//!
//! They follow the health report and any lease fields in [`Heartbeat::later`], which earlier
//! releases skip. Times are in microseconds, and wrap.

use super::Heartbeat;
use super::Reader;
use super::Writer;

/// Distinguishes the fields from other optional ones.
const TAG: u8 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stamps {
    /// The sender's clock.
    pub(crate) sent: u32,
    /// The receiver's last `sent` on this link, plus the time since it arrived at the sender.
    pub(crate) echo: Option<u32>,
}

impl Heartbeat {
    /// `None` if the fields are missing or malformed.
    pub(crate) fn stamps(&self) -> Option<Stamps> {
        Some(self.split_stamps()?.0)
    }

    /// The bytes after the timestamps, or after the lease fields if there are none.
    pub(super) fn after_stamps(&self) -> Option<&[u8]> {
        self.split_stamps().map(|it| it.1).or(self.after_lease())
    }

    fn split_stamps(&self) -> Option<(Stamps, &[u8])> {
        let mut from = Reader(self.after_lease()?.strip_prefix(&[TAG])?);
        let (sent, echo) = (from.u32().ok()?, from.option(Reader::u32).ok()?);
        Some((Stamps { sent, echo }, from.0))
    }

    pub(crate) fn add_stamps(&mut self, stamps: Stamps) {
        if let Some(at) = self.after_lease().map(|rest| self.later.len() - rest.len()) {
            let mut out = Writer::default();
            out.u8(TAG);
            out.u32(stamps.sent);
            out.option(stamps.echo.as_ref(), |out, echo| out.u32(*echo));
            self.later.splice(at..at, out.0);
        }
    }
}

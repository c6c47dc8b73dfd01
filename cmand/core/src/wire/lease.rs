// SPDX-License-Identifier: GPL-2.0-only
//! The messages of watchdog leases. A cluster in which no node has armed sends none of them.
//!
//! ```text
//! armed  = lease_ms u32, timeout_ms u32, reset_ms u32, drift_percent u8, disks option u64
//! fields = u8 1, armed option, majority bool, unanimous bool, revoked bool
//! report = age_ms u64, option (boot 16, armed)
//! marks  = u64, u64, u64
//! ```
//! The fields follow the health report in [`Heartbeat::later`].

use cmand_view::watchdog::Armed;
use cmand_view::watchdog::Terms;
use cmand_view::watchdog::marks::Marks;

use super::Heartbeat;
use super::Malformed;
use super::Reader;
use super::Writer;
use crate::BootId;

/// The length of the health report.
const OFFSET: usize = 17;

/// Distinguishes the fields from other optional ones.
const TAG: u8 = 1;

/// The kinds of lease that a heartbeat counts towards, from the time that it echoes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Grant {
    pub(crate) majority: bool,
    pub(crate) unanimous: bool,
}

/// What a heartbeat says about leases.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct LeaseFields {
    /// The sender's watchdog.
    pub(crate) armed: Option<Armed>,
    pub(crate) grant: Grant,
    /// The sender is fencing the receiver.
    pub(crate) revoked: bool,
}

/// What a member knows about the lease of a node outside its view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseReport {
    /// No lease that this member must account for began more recently.
    pub age_ms: u64,
    /// What the node had armed when it last was a member, and in which boot.
    pub armed: Option<(BootId, Armed)>,
    /// The highest marks of that membership, if it has announced any.
    pub marks: Option<Marks>,
}

impl LeaseReport {
    pub(super) fn encode(out: &mut Writer, report: &Self) {
        out.u64(report.age_ms);
        out.option(report.armed.as_ref(), |out, (boot, armed)| {
            out.raw(&boot.0);
            encode_armed(out, armed);
        });
        report.marks.iter().for_each(|it| encode_marks(out, it));
    }

    pub(super) fn decode(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            age_ms: from.u64()?,
            armed: from.option(|from| Ok((BootId(from.array16()?), decode_armed(from)?)))?,
            marks: None,
        })
    }

    pub(super) fn decode_with_marks(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let report = from.option(Self::decode)?.ok_or(Malformed)?;
        let marks = Some(decode_marks(from)?);
        Ok(Self { marks, ..report })
    }
}

impl Heartbeat {
    /// Missing or malformed fields grant nothing.
    pub(crate) fn lease(&self) -> LeaseFields {
        match self.later.get(OFFSET..) {
            Some([TAG, rest @ ..]) => decode_fields(&mut Reader(rest)).unwrap_or_default(),
            Some(_) | None => LeaseFields::default(),
        }
    }

    /// The bytes after the health report and the lease fields; `None` if those are malformed.
    pub(super) fn after_lease(&self) -> Option<&[u8]> {
        match self.later.get(OFFSET..)? {
            [TAG, fields @ ..] => {
                let mut from = Reader(fields);
                decode_fields(&mut from).ok().map(|_| from.0)
            }
            rest => Some(rest),
        }
    }

    /// Adds the fields to a heartbeat that has a health report.
    pub(crate) fn add_lease(&mut self, fields: LeaseFields) {
        if fields == LeaseFields::default() {
            return;
        }
        let mut out = Writer::default();
        out.u8(TAG);
        out.option(fields.armed.as_ref(), encode_armed);
        out.bool(fields.grant.majority);
        out.bool(fields.grant.unanimous);
        out.bool(fields.revoked);
        self.later.splice(OFFSET..OFFSET, out.0);
    }
}

fn decode_fields(from: &mut Reader<'_>) -> Result<LeaseFields, Malformed> {
    Ok(LeaseFields {
        armed: from.option(decode_armed)?,
        grant: Grant {
            majority: from.bool()?,
            unanimous: from.bool()?,
        },
        revoked: from.bool()?,
    })
}

pub(super) fn encode_marks(out: &mut Writer, marks: &Marks) {
    marks.0.iter().for_each(|mark| out.u64(*mark));
}

pub(super) fn decode_marks(from: &mut Reader<'_>) -> Result<Marks, Malformed> {
    Ok(Marks([from.u64()?, from.u64()?, from.u64()?]))
}

fn encode_armed(out: &mut Writer, Armed { terms, disks }: &Armed) {
    out.u32(terms.lease_ms);
    out.u32(terms.timeout_ms);
    out.u32(terms.reset_ms);
    out.u8(terms.drift_percent);
    out.option(disks.as_ref(), |out, digest| out.u64(*digest));
}

fn decode_armed(from: &mut Reader<'_>) -> Result<Armed, Malformed> {
    Ok(Armed {
        terms: Terms {
            lease_ms: from.u32()?,
            timeout_ms: from.u32()?,
            reset_ms: from.u32()?,
            drift_percent: from.u8()?,
        },
        disks: from.option(Reader::u64)?,
    })
}

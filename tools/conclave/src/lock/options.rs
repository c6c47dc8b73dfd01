// SPDX-License-Identifier: MIT OR Apache-2.0
//! Modes, options, values and names.

use std::time::Duration;

use super::Owner;
use crate::Error;
use crate::Result;

/// A lock mode. Most programs need only `ProtectedRead` (shared) and `Exclusive`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Mode {
    /// NL: no access. It keeps the resource and its value block alive.
    Null,
    /// CR: read while others may write.
    ConcurrentRead,
    /// CW: write while others may write.
    ConcurrentWrite,
    /// PR: read while nobody writes.
    ProtectedRead,
    /// PW: write while others may only hold CR.
    ProtectedWrite,
    /// EX: exclude all other access.
    Exclusive,
}

impl Mode {
    /// All modes, in the order of their numbers in the DLM.
    pub const ALL: [Self; 6] = [
        Self::Null,
        Self::ConcurrentRead,
        Self::ConcurrentWrite,
        Self::ProtectedRead,
        Self::ProtectedWrite,
        Self::Exclusive,
    ];

    /// Whether both modes can be held on one resource at the same time.
    ///
    /// ```
    /// use conclave::Mode;
    ///
    /// assert!(Mode::ProtectedRead.is_compatible(Mode::ProtectedRead));
    /// assert!(!Mode::ProtectedRead.is_compatible(Mode::ConcurrentWrite));
    /// ```
    #[must_use]
    pub fn is_compatible(self, other: Self) -> bool {
        let compatible = [0b111111, 0b011111, 0b000111, 0b001011, 0b000011, 0b000001];
        compatible[self as usize] & (1 << other as u8) != 0
    }

    /// The strongest mode whose rights both modes include.
    pub(super) fn common(self, other: Self) -> Self {
        match (self, other) {
            (Self::ConcurrentWrite, Self::ProtectedRead)
            | (Self::ProtectedRead, Self::ConcurrentWrite) => Self::ConcurrentRead,
            _ => Self::ALL[(self as usize).min(other as usize)],
        }
    }

    pub(super) fn writes_value(self) -> bool {
        matches!(self, Self::ProtectedWrite | Self::Exclusive)
    }
}

/// How to request a lock. A plain [`Mode`] converts into this.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Options {
    pub(super) mode: Mode,
    pub(super) has_value: bool,
    pub(super) may_queue: bool,
    pub(super) busy_after: Option<Duration>,
    pub(super) owner: Option<Owner>,
}

impl Options {
    /// A request that waits for its turn and ignores the value block.
    #[must_use]
    pub const fn new(mode: Mode) -> Self {
        Self {
            mode,
            has_value: false,
            may_queue: true,
            busy_after: None,
            owner: None,
        }
    }

    /// Also transfers the resource's [`Value`].
    #[must_use]
    pub const fn with_value(mut self) -> Self {
        self.has_value = true;
        self
    }

    /// Fails with [`Error::WouldBlock`] instead of waiting for other locks.
    #[must_use]
    pub const fn no_queue(mut self) -> Self {
        (self.may_queue, self.busy_after) = (false, None);
        self
    }

    /// Waits this long for other locks, and then fails with [`Error::WouldBlock`].
    ///
    /// Unlike a timeout, this never refuses a free lock: when the time is over, the request still
    /// waits for the cluster's answer, and so for a running recovery.
    #[must_use]
    pub const fn busy_after(mut self, time: Duration) -> Self {
        if time.is_zero() {
            return self.no_queue();
        }
        (self.may_queue, self.busy_after) = (true, Some(time));
        self
    }

    /// Names the lock's owner for deadlock detection, in place of the calling thread.
    #[must_use]
    pub const fn owned_by(mut self, owner: Owner) -> Self {
        self.owner = Some(owner);
        self
    }
}

impl From<Mode> for Options {
    fn from(mode: Mode) -> Self {
        Self::new(mode)
    }
}

/// A resource's value block. It is held in memory, and disappears with the resource's last lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Value {
    /// The bytes that the last writer stored, padded with zeros.
    Valid([u8; Value::LEN]),
    /// A writer crashed or invalidated the value, or no current copy survived a node failure.
    Invalid,
    /// Nothing is stored. The DLM cannot distinguish this from a value of all zeros.
    Empty,
}

impl Value {
    /// The size of a value block in bytes.
    pub const LEN: usize = 32;

    /// Pads `bytes` with zeros.
    ///
    /// ```
    /// use conclave::Value;
    ///
    /// assert!(matches!(Value::new(&[7])?, Value::Valid([7, 0, ..])));
    /// assert_eq!(Value::new(&[0])?, Value::Empty);
    /// assert!(Value::new(&[7; 33]).is_err());
    /// # Ok::<(), conclave::Error>(())
    /// ```
    ///
    /// # Errors
    /// [`Error::ValueTooLong`].
    pub fn new(bytes: &[u8]) -> Result<Self> {
        let (mut block, length) = ([0; Self::LEN], bytes.len());
        let used = block.get_mut(..length);
        used.ok_or(Error::ValueTooLong { length })?
            .copy_from_slice(bytes);
        Ok(Self::of(block))
    }

    pub(super) fn of(block: [u8; Self::LEN]) -> Self {
        if block == [0; Self::LEN] {
            Self::Empty
        } else {
            Self::Valid(block)
        }
    }
}

/// Checks that a name has 1 to `max` bytes.
pub(crate) fn check_name(what: &'static str, name: &[u8], max: usize) -> Result<()> {
    let length = name.len();
    if (1..=max).contains(&length) {
        return Ok(());
    }
    let reason = format!("it has {length} bytes; use 1 to {max}");
    Err(Error::InvalidName { what, reason })
}

// SPDX-License-Identifier: MIT OR Apache-2.0
//! A library object that Python threads share, and that any of them can release.

use conclave::Error;
use conclave::Result;
use parking_lot::Mutex;

const RELEASED: Error = Error::Misuse {
    reason: "this object was released; use it inside its `with` block",
};

/// Its mutex is held only for a step, which neither waits nor needs the interpreter.
pub(crate) struct Slot<T> {
    value: Mutex<Option<T>>,
    owner: u32,
}

impl<T> Slot<T> {
    pub(crate) fn new(value: T) -> Self {
        Self {
            value: Mutex::new(Some(value)),
            owner: std::process::id(),
        }
    }

    pub(crate) fn with<R>(&self, call: impl FnOnce(&mut T) -> Result<R>) -> Result<R> {
        call(self.own()?.lock().as_mut().ok_or(RELEASED)?)
    }

    /// `None` if the object was already taken, or belongs to the parent process.
    pub(crate) fn take(&self) -> Option<T> {
        self.own().ok()?.lock().take()
    }

    /// In a forked child, the lock may be held by a thread that does not exist.
    fn own(&self) -> Result<&Mutex<Option<T>>> {
        let is_own = self.owner == std::process::id();
        is_own.then_some(&self.value).ok_or(Error::Forked)
    }
}

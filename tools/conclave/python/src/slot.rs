// SPDX-License-Identifier: MIT OR Apache-2.0
//! A library object that Python threads share, and that any of them can release.

use std::panic;

use conclave::Error;
use conclave::Result;
use parking_lot::RwLock;
use pyo3::prelude::*;
use pyo3::types::PyTuple;

const RELEASED: Error = Error::Misuse {
    reason: "this object was released; use it inside its `with` block",
};

/// The methods can block, so call them detached from the interpreter.
pub(crate) struct Slot<T> {
    /// A fair lock: a thread that waits in slices must not starve one that releases.
    value: RwLock<Option<T>>,
    owner: u32,
}

impl<T: Send + Sync> Slot<T> {
    pub(crate) fn new(value: T) -> Self {
        Self {
            value: RwLock::new(Some(value)),
            owner: std::process::id(),
        }
    }

    pub(crate) fn with<R>(&self, call: impl FnOnce(&T) -> Result<R>) -> Result<R> {
        call(self.own()?.read().as_ref().ok_or(RELEASED)?)
    }

    pub(crate) fn with_mut<R>(&self, call: impl FnOnce(&mut T) -> Result<R>) -> Result<R> {
        call(self.own()?.write().as_mut().ok_or(RELEASED)?)
    }

    /// `None` if the object was already taken, or belongs to the parent process.
    pub(crate) fn take(&self) -> Option<T> {
        self.own().ok()?.write().take()
    }

    /// Drops the object if the arguments of `__exit__` carry an exception. It does so while
    /// unwinding, because the library then treats the holder as failed.
    pub(crate) fn fail_on(&self, exception: &Bound<'_, PyTuple>) {
        if exception.iter().any(|it| !it.is_none()) {
            let unwind = panic::AssertUnwindSafe(|| {
                let _failed = self.take();
                panic::resume_unwind(Box::new(()));
            });
            exception.py().detach(|| drop(panic::catch_unwind(unwind)));
        }
    }

    /// In a forked child, the lock may be held by a thread that does not exist.
    fn own(&self) -> Result<&RwLock<Option<T>>> {
        let is_own = self.owner == std::process::id();
        is_own.then_some(&self.value).ok_or(Error::Forked)
    }
}

// SPDX-License-Identifier: MIT OR Apache-2.0
//! Catches the habits from other lock libraries with which a guard would exclude nobody.

use std::ffi::CStr;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering;

use conclave::Error;
use pyo3::exceptions::PyRuntimeWarning;
use pyo3::prelude::*;

pub(crate) struct Usage {
    /// The warning for an object that is dropped unused.
    warning: &'static CStr,
    is_used: AtomicBool,
    is_entered: AtomicBool,
    owner: u32,
}

impl Usage {
    pub(crate) fn new(warning: &'static CStr) -> Self {
        Self {
            warning,
            is_used: AtomicBool::new(false),
            is_entered: AtomicBool::new(false),
            owner: std::process::id(),
        }
    }

    pub(crate) fn note(&self) {
        self.is_used.store(true, Ordering::Relaxed);
    }

    /// Admits one `with` block. A second one would share the lock, and its end would release it.
    pub(crate) fn enter(&self) -> conclave::Result<()> {
        self.note();
        let reason = "this object serves one `with` block; use conclave.Lock, or acquire again";
        match self.is_entered.swap(true, Ordering::Relaxed) {
            true => Err(Error::Misuse { reason }),
            false => Ok(()),
        }
    }
}

impl Drop for Usage {
    fn drop(&mut self) {
        if *self.is_used.get_mut() || self.owner != std::process::id() {
            return;
        }
        Python::try_attach(|py| {
            // An object that lasts until the program ends has done its job.
            let is_ending = || py.import("sys")?.call_method0("is_finalizing")?.is_truthy();
            if PyErr::occurred(py) || is_ending().unwrap_or(true) {
                return;
            }
            if let Err(error) = PyErr::warn(py, &py.get_type::<PyRuntimeWarning>(), self.warning, 1)
            {
                error.write_unraisable(py, None);
            }
        });
    }
}

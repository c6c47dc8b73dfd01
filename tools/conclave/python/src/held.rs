// SPDX-License-Identifier: MIT OR Apache-2.0
//! One grant: its checks, its tokens and its release. `Guard`, `Leadership` and `Lock` share this.

use std::ffi::CStr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering;
use std::time::Duration;

use conclave::Error;
use conclave::Guard;
use conclave::steps;
use conclave::steps::Step;
use pyo3::exceptions::PyRuntimeWarning;
use pyo3::prelude::*;
use pyo3::types::PyTuple;

use crate::call;
use crate::call::Call;
use crate::error::Result;
use crate::slot::Slot;

/// The locks of a grant, in the order of their release. The last one is the main lock.
#[derive(Clone)]
pub(crate) struct Held(Arc<Slot<Vec<Guard>>>);

impl Held {
    pub(crate) fn new(guards: Vec<Guard>) -> Self {
        Self(Arc::new(Slot::new(guards)))
    }

    fn with<R>(&self, call: impl FnOnce(&Guard) -> conclave::Result<R>) -> conclave::Result<R> {
        self.0
            .with(|all| call(all.last().expect("a grant has a lock")))
    }

    pub(crate) fn check(&self) -> Result<()> {
        Ok(self.with(Guard::check)?)
    }

    pub(crate) fn token(&self, timeout: Option<f64>) -> Result<Call> {
        let (this, mut step) = (self.clone(), steps::token());
        Ok(Call::new(
            call::duration(timeout)?,
            move || this.with(&mut step),
            |token| Ok(token?.get()),
        ))
    }

    pub(crate) fn wait_lost(&self, timeout: Option<f64>) -> Result<Call> {
        let this = self.clone();
        Ok(Call::new(
            call::duration(timeout)?,
            move || this.with(steps::lost),
            |result| Ok(!matches!(result, Err(Error::Timeout))),
        ))
    }

    /// The grant ends now, and the call waits until the master knows. If the locks cannot be
    /// trusted, it fails instead, and the release continues in the background.
    pub(crate) fn release(&self) -> Call {
        let mut guards = self.0.take().unwrap_or_default();
        let mut checked = Some(guards.last().map_or(Ok(()), Guard::check));
        let step = move || {
            checked.take().transpose()?;
            while let Some(guard) = guards.first_mut() {
                match steps::unlock(guard)? {
                    Step::Done(()) => drop(guards.remove(0)),
                    wait => return Ok(wait),
                }
            }
            Ok(Step::Done(()))
        };
        Call::new(Duration::MAX, step, |result| {
            Ok(result.map(|()| None::<()>)?)
        })
    }

    /// Like [`Self::release`], for the arguments of `__exit__`. No error or cancellation may
    /// replace the block's exception, and a generator that is being closed cannot pause.
    pub(crate) fn exit(&self, exception: &Bound<'_, PyTuple>) -> Call {
        if exception.iter().all(|it| it.is_none()) {
            return self.release();
        }
        self.release().finish_soon(exception.py());
        Call::ready(None::<()>)
    }
}

/// A grant that belongs to one Python object, and ends with its `with` block or its last reference.
pub(crate) struct Scoped {
    pub(crate) held: Held,
    /// The warning for an object that is dropped before its release.
    warning: &'static CStr,
    is_entered: AtomicBool,
}

impl Scoped {
    pub(crate) fn new(guards: Vec<Guard>, warning: &'static CStr) -> Self {
        Self {
            held: Held::new(guards),
            warning,
            is_entered: AtomicBool::new(false),
        }
    }

    /// Admits one `with` block. A second one would share the lock, and its end would release it.
    pub(crate) fn enter(&self) -> Result<()> {
        if self.is_entered.swap(true, Ordering::Relaxed) {
            let reason = "this object serves one `with` block; use conclave.Lock, or acquire again";
            return Err(Error::Misuse { reason }.into());
        }
        // `__exit__` is not called after a failure here.
        self.held.check().inspect_err(|_| drop(self.held.0.take()))
    }
}

impl Drop for Scoped {
    fn drop(&mut self) {
        if self.held.0.take().is_none() {
            return;
        }
        Python::try_attach(|py| {
            // An object that lasts until the program ends has done its job.
            let is_ending = || py.import("sys")?.call_method0("is_finalizing")?.is_truthy();
            if PyErr::occurred(py) || is_ending().unwrap_or(true) {
                return;
            }
            let category = py.get_type::<PyRuntimeWarning>();
            if let Err(error) = PyErr::warn(py, &category, self.warning, 1) {
                error.write_unraisable(py, None);
            }
        });
    }
}

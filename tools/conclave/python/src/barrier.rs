// SPDX-License-Identifier: MIT OR Apache-2.0
//! Barriers.

use conclave::Error;
use conclave::group;
use parking_lot::Mutex;
use pyo3::prelude::*;
use pyo3::types::PyTuple;

use crate::error::Result;
use crate::slot::Slot;
use crate::wait::REPEATED;
use crate::wait::RESUMED;

/// A member of a reusable barrier.
#[pyclass(module = "conclave", frozen)]
pub(crate) struct Barrier {
    member: Slot<group::Barrier>,
    /// Held during a wait. Two threads would otherwise share one arrival.
    waiter: Mutex<()>,
}

#[pymethods]
impl Barrier {
    #[new]
    #[pyo3(signature = (name, size, timeout = None))]
    fn new(py: Python<'_>, name: &str, size: u32, timeout: Option<f64>) -> Result<Self> {
        let member = REPEATED.run(py, timeout, |it| group::Barrier::join(name, size, it))?;
        Ok(Self {
            member: Slot::new(member),
            waiter: Mutex::default(),
        })
    }

    #[pyo3(signature = (timeout = None))]
    fn wait(&self, py: Python<'_>, timeout: Option<f64>) -> Result<u64> {
        let reason = "another thread is waiting as this member; create a Barrier for each thread";
        let _waiter = self.waiter.try_lock().ok_or(Error::Misuse { reason })?;
        RESUMED.run(py, timeout, |it| {
            self.member.with_mut(|member| member.wait(it))
        })
    }

    fn leave(&self, py: Python<'_>) {
        py.detach(|| drop(self.member.take()));
    }

    fn __enter__(this: Bound<'_, Self>) -> Bound<'_, Self> {
        this
    }

    #[pyo3(signature = (*exception))]
    fn __exit__(&self, exception: &Bound<'_, PyTuple>) {
        self.member.fail_on(exception);
        self.leave(exception.py());
    }
}

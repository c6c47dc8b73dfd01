// SPDX-License-Identifier: MIT OR Apache-2.0
//! Barriers.

use std::cell::Cell;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering;

use conclave::Error;
use conclave::group;
use conclave::group::Membership;
use parking_lot::Mutex;
use pyo3::exceptions::PySystemExit;
use pyo3::prelude::*;
use pyo3::types::PyTuple;

use crate::error::Result;
use crate::slot::Slot;
use crate::wait::REPEATED;
use crate::wait::RESUMED;

/// The program is exiting because of an uncaught exception.
static HAS_CRASHED: AtomicBool = AtomicBool::new(false);

thread_local! {
    /// The same for this thread.
    static HAS_THREAD_CRASHED: Cell<bool> = const { Cell::new(false) };
}

#[pyfunction]
pub(crate) fn _note_crash(is_thread: bool) {
    match is_thread {
        true => HAS_THREAD_CRASHED.set(true),
        false => HAS_CRASHED.store(true, Ordering::Relaxed),
    }
}

/// Whether an exception is the reason that an object is being dropped.
fn is_crashing(py: Python<'_>) -> bool {
    // multiprocessing has no hook. Its runner has chosen the exit code when it drops the traceback.
    let is_failed_worker = || {
        let frame = py.import("sys")?.call_method0("_getframe")?;
        let name = frame.getattr("f_code")?.getattr("co_name")?;
        let code = || frame.getattr("f_locals")?.get_item("exitcode")?.is_truthy();
        PyResult::Ok(name.eq("_bootstrap")? && code()?)
    };
    HAS_THREAD_CRASHED.get() || PyErr::occurred(py) || is_failed_worker().unwrap_or(false)
}

/// Whether the arguments of `__exit__` carry no exception, or that of `sys.exit(0)`.
fn is_success(exception: &Bound<'_, PyTuple>) -> bool {
    let is_exit = |value: Bound<'_, PyAny>| {
        let code = value.cast::<PySystemExit>().ok()?.getattr("code").ok()?;
        Some(code.is_none() || code.extract::<i64>().is_ok_and(|code| code == 0))
    };
    exception.iter().all(|it| it.is_none()) || exception.iter().any(|it| is_exit(it) == Some(true))
}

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

    fn fail(&self, py: Python<'_>) {
        py.detach(|| self.member.take().map(Membership::fail));
    }

    fn __enter__(this: Bound<'_, Self>) -> Bound<'_, Self> {
        this
    }

    #[pyo3(signature = (*exception))]
    fn __exit__(&self, exception: &Bound<'_, PyTuple>) {
        match is_success(exception) {
            true => self.leave(exception.py()),
            false => self.fail(exception.py()),
        }
    }
}

impl Drop for Barrier {
    fn drop(&mut self) {
        if let Some(member) = self.member.take()
            && (HAS_CRASHED.load(Ordering::Relaxed)
                || Python::try_attach(is_crashing) == Some(true))
        {
            member.fail();
        }
    }
}

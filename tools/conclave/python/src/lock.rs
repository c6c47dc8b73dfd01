// SPDX-License-Identifier: MIT OR Apache-2.0
//! Lockspaces and locks.

use conclave::Options;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::PyTuple;

use crate::error::Result;
use crate::slot::Slot;
use crate::wait;
use crate::wait::REPEATED;
use crate::wait::RESUMED;

/// A lock mode.
#[pyclass(module = "conclave", frozen, eq, hash, from_py_object)]
#[pyo3(rename_all = "SCREAMING_SNAKE_CASE")]
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Mode {
    Null,
    ConcurrentRead,
    ConcurrentWrite,
    ProtectedRead,
    ProtectedWrite,
    Exclusive,
}

#[derive(FromPyObject)]
enum Name {
    #[pyo3(annotation = "str")]
    Text(String),
    #[pyo3(annotation = "bytes")]
    Bytes(PyBackedBytes),
}

/// A lockspace that this node has joined.
#[pyclass(module = "conclave", frozen)]
pub(crate) struct Lockspace(pub(crate) conclave::Lockspace);

#[pymethods]
impl Lockspace {
    #[new]
    fn new(py: Python<'_>, name: &str) -> Result<Self> {
        Ok(Self(py.detach(|| conclave::Lockspace::open(name))?))
    }

    #[pyo3(signature = (name, mode = Mode::Exclusive, *, blocking = true, timeout = None))]
    fn lock(
        &self,
        py: Python<'_>,
        name: Name,
        mode: Mode,
        blocking: bool,
        timeout: Option<f64>,
    ) -> Result<Guard> {
        let how = Options::new(conclave::Mode::ALL[mode as usize]);
        let how = if blocking { how } else { how.no_queue() };
        let request = match name {
            Name::Text(name) => self.0.request(name, how)?,
            Name::Bytes(name) => self.0.request(name, how)?,
        };
        // Python may drop the request or its guard while it holds the interpreter lock.
        let mut request = request.never_blocking();
        let guard = RESUMED.run(py, timeout, |it| request.wait(it))?;
        Ok(Guard(Slot::new(guard)))
    }
}

/// A granted lock.
#[pyclass(module = "conclave", frozen)]
pub(crate) struct Guard(Slot<conclave::Guard>);

#[pymethods]
impl Guard {
    fn check(&self, py: Python<'_>) -> Result<()> {
        Ok(py.detach(|| self.0.with(conclave::Guard::check))?)
    }

    #[pyo3(signature = (timeout = None))]
    fn token(&self, py: Python<'_>, timeout: Option<f64>) -> Result<u64> {
        let token = REPEATED.run(py, timeout, |it| self.0.with(|guard| guard.token(it)))?;
        Ok(token.get())
    }

    #[pyo3(signature = (timeout = None))]
    fn wait_lost(&self, py: Python<'_>, timeout: Option<f64>) -> Result<bool> {
        wait::is_lost(py, timeout, |it| {
            self.0.with(|guard| Ok(guard.wait_lost(it)))
        })
    }

    // `unlock` could wait for a recovery without handling signals. A drop does not wait.
    fn release(&self, py: Python<'_>) -> Result<()> {
        Ok(py.detach(|| self.0.take().map_or(Ok(()), |guard| guard.check()))?)
    }

    fn __enter__(this: Bound<'_, Self>) -> Result<Bound<'_, Self>> {
        let guard = this.get();
        // `__exit__` is not called after a failure here.
        guard
            .check(this.py())
            .inspect_err(|_| drop(guard.release(this.py())))?;
        Ok(this)
    }

    #[pyo3(signature = (*exception))]
    fn __exit__(&self, exception: &Bound<'_, PyTuple>) -> Result<()> {
        self.0.fail_on(exception);
        self.release(exception.py())
    }
}

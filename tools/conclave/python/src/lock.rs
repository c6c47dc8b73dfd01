// SPDX-License-Identifier: MIT OR Apache-2.0
//! Lockspaces and locks.

use std::num::NonZeroU64;
use std::time::Duration;

use conclave::Error;
use conclave::Options;
use conclave::Owner;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::PyTuple;

use crate::error::Failure;
use crate::error::Result;
use crate::slot::Slot;
use crate::usage::Usage;
use crate::wait;
use crate::wait::ANSWER_TIME;
use crate::wait::REPEATED;
use crate::wait::RESUMED;

#[pyfunction]
pub(crate) fn _disown_locks() -> Result<()> {
    Ok(conclave::disown_locks()?)
}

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
    #[pyo3(signature = (name, *, grace = 0.0))]
    fn new(py: Python<'_>, name: &str, grace: f64) -> Result<Self> {
        let grace = wait::duration(grace)?;
        Ok(Self(py.detach(|| {
            conclave::Lockspace::open_with_grace(name, grace)
        })?))
    }

    /// Wait for a lock, by default an exclusive one, and return it for one use. See also Lock.
    ///
    /// With blocking=False, raise WouldBlock instead of waiting for other holders.
    #[pyo3(signature = (
        name, mode = Mode::Exclusive, *, blocking = true, timeout = None, owner = None
    ))]
    fn lock(
        &self,
        py: Python<'_>,
        name: Name,
        mode: Mode,
        blocking: bool,
        timeout: Option<f64>,
        owner: Option<NonZeroU64>,
    ) -> Result<Guard> {
        timeout.map(wait::duration).transpose()?;
        let short = timeout.filter(|timeout| *timeout < ANSWER_TIME);
        let request = self._request(
            py,
            name,
            mode,
            if blocking { short } else { Some(0.0) },
            owner,
        )?;
        let timeout = timeout.map(|timeout| timeout.max(ANSWER_TIME));
        match request.wait_for(py, timeout) {
            Err(Failure::Library(Error::WouldBlock)) if blocking => Err(Error::Timeout.into()),
            result => result,
        }
    }

    fn _request(
        &self,
        py: Python<'_>,
        name: Name,
        mode: Mode,
        patience: Option<f64>,
        owner: Option<NonZeroU64>,
    ) -> Result<Request> {
        let owner = owner.map_or_else(|| default_owner(py), Owner::new);
        let how = Options::new(conclave::Mode::ALL[mode as usize]).owned_by(owner);
        let patience = patience.map(wait::duration).transpose()?;
        let how = patience.map_or(how, |time| how.busy_after(time));
        let request = match name {
            Name::Text(name) => self.0.request(name, how)?,
            Name::Bytes(name) => self.0.request(name, how)?,
        };
        // Python may drop the request or its guard while it holds the interpreter lock.
        Ok(Request(Slot::new(request.never_blocking())))
    }
}

/// The calling thread, unless it only locks on behalf of a task, as in `asyncio.to_thread`.
fn default_owner(py: Python<'_>) -> Owner {
    let name = || {
        let thread = py.import("threading")?.call_method0("current_thread")?;
        thread.getattr("name")?.extract::<String>()
    };
    match name().is_ok_and(|name| name.starts_with("asyncio_")) {
        true => Owner::unique(),
        false => Owner::current_thread(),
    }
}

/// A request of `Lock`.
#[pyclass(module = "conclave", name = "_Request", frozen)]
pub(crate) struct Request(Slot<conclave::Request>);

#[pymethods]
impl Request {
    fn wait(&self, py: Python<'_>) -> Result<Guard> {
        self.wait_for(py, None)
    }

    fn poll(&self) -> Result<Option<Guard>> {
        match self
            .0
            .with_mut(|request| request.wait(Some(Duration::ZERO)))
        {
            Err(Error::Timeout) => Ok(None),
            result => Ok(Some(Guard::new(result?))),
        }
    }

    fn cancel(&self) {
        self.0.take();
    }
}

impl Request {
    fn wait_for(&self, py: Python<'_>, timeout: Option<f64>) -> Result<Guard> {
        let guard = RESUMED.run(py, timeout, |it| {
            self.0.with_mut(|request| request.wait(it))
        });
        guard.map(Guard::new)
    }
}

/// A granted lock.
#[pyclass(module = "conclave", frozen)]
pub(crate) struct Guard {
    guard: Slot<conclave::Guard>,
    usage: Usage,
}

impl Guard {
    fn new(guard: conclave::Guard) -> Self {
        let warning = c"a lock was released because its guard was dropped unused; use `with`";
        Self {
            guard: Slot::new(guard),
            usage: Usage::new(warning),
        }
    }

    fn used(&self) -> &Slot<conclave::Guard> {
        self.usage.note();
        &self.guard
    }
}

#[pymethods]
impl Guard {
    fn check(&self, py: Python<'_>) -> Result<()> {
        Ok(py.detach(|| self.used().with(conclave::Guard::check))?)
    }

    #[pyo3(signature = (timeout = None))]
    fn token(&self, py: Python<'_>, timeout: Option<f64>) -> Result<u64> {
        let token = REPEATED.run(py, timeout, |it| self.used().with(|guard| guard.token(it)))?;
        Ok(token.get())
    }

    #[pyo3(signature = (timeout = None))]
    fn wait_lost(&self, py: Python<'_>, timeout: Option<f64>) -> Result<bool> {
        wait::is_lost(py, timeout, |it| {
            self.used().with(|guard| Ok(guard.wait_lost(it)))
        })
    }

    // `unlock` could wait for a recovery without handling signals. A drop does not wait.
    fn release(&self, py: Python<'_>) -> Result<()> {
        Ok(py.detach(|| self.used().take().map_or(Ok(()), |guard| guard.check()))?)
    }

    fn __enter__(this: Bound<'_, Self>) -> Result<Bound<'_, Self>> {
        let guard = this.get();
        guard.usage.enter()?;
        // `__exit__` is not called after a failure here.
        guard
            .check(this.py())
            .inspect_err(|_| drop(guard.release(this.py())))?;
        Ok(this)
    }

    #[pyo3(signature = (*exception))]
    fn __exit__(&self, exception: &Bound<'_, PyTuple>) -> Result<()> {
        self.used().fail_on(exception);
        self.release(exception.py())
    }
}

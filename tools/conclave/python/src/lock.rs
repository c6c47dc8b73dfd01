// SPDX-License-Identifier: MIT OR Apache-2.0
//! The reusable `Lock`.

use std::num::NonZeroU64;
use std::sync::Arc;

use conclave::Error;
use conclave::steps::Step;
use parking_lot::Mutex;
use pyo3::exceptions::PyValueError;
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::PyDict;
use pyo3::types::PyTuple;

use crate::acquisition::Acquisition;
use crate::acquisition::Acquisitions;
use crate::call;
use crate::call::Call;
use crate::call::Reply;
use crate::error::Result;
use crate::error::Timeout;
use crate::held::Held;
use crate::lockspace::Lockspace;
use crate::lockspace::Mode;
use crate::lockspace::Name;
use crate::lockspace::Wanted;

/// `CO_COROUTINE | CO_ASYNC_GENERATOR`.
const IS_ASYNC: u32 = 0x80 | 0x200;

struct Settings {
    lockspace: Py<Lockspace>,
    wanted: Wanted,
    timeout: Option<f64>,
}

/// A cluster lock that is acquired by `with` or `async with`, like threading.Lock.
#[pyclass(module = "conclave", frozen, subclass, dict, weakref)]
pub(crate) struct Lock {
    /// `__init__` sets them, because a subclass may have other arguments.
    settings: Mutex<Option<Arc<Settings>>>,
    all: Arc<Acquisitions>,
    /// The object of `with lock as held` is a copy of the lock that is bound to this acquisition.
    bound: Mutex<Option<Arc<Acquisition>>>,
}

#[pymethods]
impl Lock {
    #[new]
    #[pyo3(signature = (*_arguments, **_keywords), text_signature = "(*args, **kwargs)")]
    fn new(_arguments: &Bound<'_, PyTuple>, _keywords: Option<&Bound<'_, PyDict>>) -> Result<Self> {
        Ok(Self {
            settings: Mutex::default(),
            all: Acquisitions::new(_arguments.py())?,
            bound: Mutex::default(),
        })
    }

    #[pyo3(signature = (lockspace, name, mode = Mode::Exclusive, *, timeout = None, owner = None))]
    fn __init__(
        &self,
        lockspace: Py<Lockspace>,
        name: Name,
        mode: Mode,
        timeout: Option<f64>,
        owner: Option<u64>,
    ) {
        *self.settings.lock() = Some(Arc::new(Settings {
            lockspace,
            wanted: Wanted::new(name, mode, owner.and_then(NonZeroU64::new)),
            timeout,
        }));
    }

    /// Wait for the lock. Return False only if another holder is in the way.
    #[pyo3(signature = (blocking = true, timeout = None))]
    fn acquire(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = is_true)] blocking: bool,
        timeout: Option<f64>,
    ) -> Reply {
        self.attempt(py, blocking, timeout)?.block(py)
    }

    /// Like acquire(). Cancelling it withdraws the request.
    #[pyo3(signature = (blocking = true, timeout = None))]
    fn acquire_async(
        &self,
        py: Python<'_>,
        #[pyo3(from_py_with = is_true)] blocking: bool,
        timeout: Option<f64>,
    ) -> Reply {
        self.attempt(py, blocking, timeout)?.coroutine(py)
    }

    /// Release the lock. Raise NoQuorum or LockLost if it could not be trusted any more.
    fn release(&self, py: Python<'_>) -> Reply {
        self.end(py, None, false)?.release().block(py)
    }

    fn release_async(&self, py: Python<'_>) -> Reply {
        self.end(py, None, false)?.release().coroutine(py)
    }

    /// Whether a thread or task has acquired this object.
    fn locked(&self) -> bool {
        self.all.is_locked()
    }

    /// Raise NoQuorum, LockLost, Forked or Misuse unless the lock can be trusted now.
    fn check(&self, py: Python<'_>) -> Result<()> {
        self.held(py)?.check()
    }

    /// Get a fencing token for an exclusive lock. Each call returns a greater one.
    #[pyo3(signature = (timeout = None))]
    fn token(&self, py: Python<'_>, timeout: Option<f64>) -> Reply {
        self.held(py)?.token(timeout)?.block(py)
    }

    #[pyo3(signature = (timeout = None))]
    fn token_async(&self, py: Python<'_>, timeout: Option<f64>) -> Reply {
        self.held(py)?.token(timeout)?.coroutine(py)
    }

    /// Return True as soon as check() would raise, or False at the timeout.
    #[pyo3(signature = (timeout = None))]
    fn wait_lost(&self, py: Python<'_>, timeout: Option<f64>) -> Reply {
        self.loss(py, timeout)?.block(py)
    }

    #[pyo3(signature = (timeout = None))]
    fn wait_lost_async(&self, py: Python<'_>, timeout: Option<f64>) -> Reply {
        self.loss(py, timeout)?.coroutine(py)
    }

    fn __enter__(this: &Bound<'_, Self>) -> Reply {
        Self::enter(this, false)?.block(this.py())
    }

    #[pyo3(signature = (*exception))]
    fn __exit__(&self, exception: &Bound<'_, PyTuple>) -> Reply {
        self.exit(exception)?.block(exception.py())
    }

    fn __aenter__(this: &Bound<'_, Self>) -> Reply {
        Self::enter(this, true)?.awaitable(this.py())
    }

    #[pyo3(signature = (*exception))]
    fn __aexit__(&self, exception: &Bound<'_, PyTuple>) -> Reply {
        self.exit(exception)?.awaitable(exception.py())
    }

    fn __eq__(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.all, &other.all)
    }

    fn __hash__(&self) -> usize {
        Arc::as_ptr(&self.all).addr()
    }

    fn __repr__(&self) -> String {
        let state = if self.locked() { "locked" } else { "unlocked" };
        let name = self.settings().map(|it| it.name()).unwrap_or_default();
        let address = self.__hash__();
        format!("<{state} conclave.Lock object {name:?} at {address:#x}>")
    }
}

impl Lock {
    fn settings(&self) -> Result<Arc<Settings>> {
        let reason = "the lock is not initialized; call Lock.__init__ in its subclass";
        Ok(self
            .settings
            .lock()
            .clone()
            .ok_or(Error::Misuse { reason })?)
    }

    fn attempt(&self, py: Python<'_>, is_blocking: bool, timeout: Option<f64>) -> Result<Call> {
        if !is_blocking && timeout.is_some_and(|it| it != -1.0) {
            let reason = "a call that does not block cannot have a timeout";
            return Err(PyValueError::new_err(reason).into());
        }
        let timeout = if is_blocking { timeout } else { Some(0.0) };
        self.request(py, Acquisition::new(), false, timeout, Ok)
    }

    fn enter(this: &Bound<'_, Self>, is_async: bool) -> Result<Call> {
        let (py, lock) = (this.py(), this.get());
        let settings = lock.settings()?;
        if lock.locked() {
            lock.refuse_nesting(py, is_async)?;
        }
        let acquisition = Acquisition::new();
        let entered = Self::bind(this, &acquisition)?;
        let timeout = settings.timeout;
        lock.request(py, acquisition, true, timeout, move |is_granted| {
            if is_granted {
                return Ok(entered);
            }
            let (name, timeout) = (settings.name(), timeout.unwrap_or_default());
            let reason = format!("the lock {name:?} is still in use after {timeout} s");
            Err(Timeout::new_err(reason).into())
        })
    }

    /// A subclass cannot be copied, and stays unbound.
    fn bind(this: &Bound<'_, Self>, acquisition: &Arc<Acquisition>) -> Result<Py<Self>> {
        if !this.is_exact_instance_of::<Self>() {
            return Ok(this.clone().unbind());
        }
        let copy = Self {
            settings: Mutex::new(Some(this.get().settings()?)),
            all: this.get().all.clone(),
            bound: Mutex::new(Some(acquisition.clone())),
        };
        let (copy, attributes) = (Bound::new(this.py(), copy)?, intern!(this.py(), "__dict__"));
        copy.setattr(attributes, this.getattr(attributes)?)?;
        Ok(copy.unbind())
    }

    /// `reply` learns whether the lock was granted, and must not fail if it was.
    fn request<R: for<'py> IntoPyObject<'py>>(
        &self,
        py: Python<'_>,
        acquisition: Arc<Acquisition>,
        is_block: bool,
        timeout: Option<f64>,
        reply: impl FnOnce(bool) -> Result<R> + Send + 'static,
    ) -> Result<Call> {
        let (settings, patience) = (self.settings()?, timeout.filter(|it| *it != -1.0));
        let (lockspace, wanted) = (settings.lockspace.get().own(py)?, settings.wanted.clone());
        let mut request = wanted.request(py, lockspace, call::duration(patience)?)?;
        let step = move || match request()? {
            Step::Done(guard) => guard.check().map(|()| Step::Done(guard)),
            wait => Ok(wait),
        };
        // A bound copy that is acquired again is an ordinary lock.
        let _unbound = self.bound.lock().take();
        let pending = self.all.begin(py, acquisition)?;
        Ok(Call::new(call::duration(None)?, step, move |result| {
            let guard = match result {
                Err(Error::WouldBlock) => return reply(false),
                result => result?,
            };
            let frame = || Python::attach(|py| calling_frame(py).map(|it| it.map(Bound::unbind)));
            pending.grant(guard, if is_block { frame()? } else { None });
            reply(true)
        }))
    }

    /// A block whose frame is among the callers cannot end while they wait. A task waits alone, so
    /// only its own frames count.
    fn refuse_nesting(&self, py: Python<'_>, is_async: bool) -> Result<()> {
        let mut frame = calling_frame(py)?;
        while let Some(caller) = frame {
            let code = caller.getattr(intern!(py, "f_code"))?;
            if is_async && code.getattr(intern!(py, "co_flags"))?.extract::<u32>()? & IS_ASYNC == 0
            {
                break;
            }
            if self.all.is_inside(&caller) {
                let reason =
                    "the caller is inside a `with` block of this lock, which is not reentrant";
                return Err(Error::Misuse { reason }.into());
            }
            frame = Some(caller.getattr(intern!(py, "f_back"))?).filter(|it| !it.is_none());
        }
        Ok(())
    }

    fn exit(&self, exception: &Bound<'_, PyTuple>) -> Result<Call> {
        // An audit hook can raise here, which must not keep the lock.
        let frame = calling_frame(exception.py());
        let block = frame.as_ref().ok().and_then(Option::as_ref);
        let release = self.end(exception.py(), block, true)?.exit(exception);
        Ok(frame.map(|_| release)?)
    }

    fn end(&self, py: Python<'_>, block: Option<&Bound<'_, PyAny>>, is_exit: bool) -> Result<Held> {
        let bound = self.bound.lock().clone();
        let acquisition = bound.map_or_else(|| self.all.to_release(py, block), Ok)?;
        self.all.end(&acquisition, is_exit)
    }

    fn held(&self, py: Python<'_>) -> Result<Held> {
        let bound = self.bound.lock().clone();
        bound.map_or_else(|| self.all.in_use(py), Ok)?.held()
    }

    fn loss(&self, py: Python<'_>, timeout: Option<f64>) -> Result<Call> {
        (self.held(py)).map_or_else(|_| Ok(Call::ready(true)), |it| it.wait_lost(timeout))
    }
}

impl Settings {
    fn name(&self) -> String {
        String::from_utf8_lossy(&self.wanted.name).into_owned()
    }
}

fn is_true(value: &Bound<'_, PyAny>) -> PyResult<bool> {
    value.is_truthy()
}

/// `None` in a thread that runs no Python code.
fn calling_frame(py: Python<'_>) -> PyResult<Option<Bound<'_, PyAny>>> {
    static GET: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
    match GET.import(py, "sys", "_getframe")?.call0() {
        Err(error) if error.is_instance_of::<PyValueError>(py) => Ok(None),
        frame => frame.map(Some),
    }
}

// SPDX-License-Identifier: MIT OR Apache-2.0
//! The task, thread or generator that has called. `_caller.py` tells the first two apart.

use std::num::NonZeroU64;

use pyo3::exceptions::PyValueError;
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::PyWeakrefReference;

/// `CO_GENERATOR | CO_ASYNC_GENERATOR`.
const IS_GENERATOR: u32 = 0x20 | 0x200;

/// One object for as long as its caller exists.
pub(crate) type Identity = Py<PyWeakrefReference>;

pub(crate) struct Caller {
    pub(crate) identity: Identity,
    /// For deadlock detection.
    pub(crate) owner: NonZeroU64,
    /// It is a thread that may run unrelated jobs.
    pub(crate) may_be_pooled: bool,
    /// Python's identifier of its thread or greenlet, or `None` for a task.
    pub(crate) thread: Option<u64>,
}

impl Caller {
    /// This runs Python code, so a signal handler can raise in it.
    pub(crate) fn current(py: Python<'_>) -> PyResult<Self> {
        static CURRENT: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
        let current = CURRENT.import(py, "conclave._caller", "current")?;
        let (identity, owner, may_be_pooled, thread) = current.call0()?.extract()?;
        Ok(Self {
            identity,
            owner,
            may_be_pooled,
            thread,
        })
    }
}

/// Whether the call comes from the `__exit__` of this lock's subclass, and so ends a block.
pub(crate) fn is_in_exit(lock: &Bound<'_, PyAny>) -> PyResult<bool> {
    static TEST: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
    let test = TEST.import(lock.py(), "conclave._caller", "is_in_exit")?;
    test.call1((lock,))?.extract()
}

/// The address of a generator's frame. It stays the same if the generator changes threads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Generator(usize);

impl Generator {
    /// `None` unless the calling code is a generator.
    pub(crate) fn current(py: Python<'_>) -> PyResult<Option<Self>> {
        static GET: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
        let frame = match GET.import(py, "sys", "_getframe")?.call0() {
            // The thread runs no Python code.
            Err(error) if error.is_instance_of::<PyValueError>(py) => return Ok(None),
            frame => frame?,
        };
        let code = frame.getattr(intern!(py, "f_code"))?;
        let flags: u32 = code.getattr(intern!(py, "co_flags"))?.extract()?;
        Ok((flags & IS_GENERATOR != 0).then(|| Self(frame.as_ptr().addr())))
    }
}

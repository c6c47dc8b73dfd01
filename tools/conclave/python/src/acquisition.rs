// SPDX-License-Identifier: MIT OR Apache-2.0
//! The acquisitions of one `Lock`, and which of them a caller means.
//!
//! Each request is recorded in the caller's `contextvars` context, which its child tasks inherit.
//! The record outlasts the release, so a former holder never reaches the next holder's grant. A
//! `with` block is also known by its frame, which stays the same if a generator changes threads.
//!
//! The mutexes here are locked only with the interpreter, and no Python code runs meanwhile.

use std::sync::Arc;
use std::sync::Weak;

use conclave::Error;
use parking_lot::Mutex;
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;

use crate::error::Result;
use crate::held::Held;

const NOT_HELD: Error = Error::Misuse {
    reason: "the lock is not held here; use the object of `with lock as held` inside its block",
};

/// The context variables of dropped locks. A context never forgets a variable, so they are reused.
static SPARE: Mutex<Vec<Py<PyAny>>> = Mutex::new(Vec::new());

/// The frame that runs a `with` statement.
type Frame = Py<PyAny>;

enum State {
    Requested,
    Granted(Held, Option<Frame>),
    /// It was released inside its `with` block, which has not ended yet.
    ReleasedEarly,
    Ended,
}

/// One request, from the call until its failure or release.
pub(crate) struct Acquisition {
    state: Mutex<State>,
    pid: u32,
}

impl Acquisition {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(State::Requested),
            pid: std::process::id(),
        })
    }

    pub(crate) fn held(&self) -> Result<Held> {
        match &*self.state.lock() {
            State::Granted(held, _) => Ok(held.clone()),
            State::Requested | State::ReleasedEarly | State::Ended => Err(NOT_HELD.into()),
        }
    }

    fn is(&self, test: impl FnOnce(&State) -> bool) -> bool {
        test(&self.state.lock())
    }

    fn is_granted(&self) -> bool {
        self.is(|it| matches!(it, State::Granted(..)))
    }

    fn is_own(&self) -> bool {
        self.pid == std::process::id()
    }

    fn is_block_of(&self, frame: &Bound<'_, PyAny>) -> bool {
        self.is(|it| matches!(it, State::Granted(_, Some(own)) if own.is(frame)))
    }
}

/// An acquisition that is waiting. It ends on drop, unless it was granted.
pub(crate) struct Pending {
    all: Arc<Acquisitions>,
    acquisition: Arc<Acquisition>,
}

impl Pending {
    pub(crate) fn grant(self, guard: conclave::Guard, block: Option<Frame>) {
        *self.acquisition.state.lock() = State::Granted(Held::new(vec![guard]), block);
        self.all.granted.lock().push(self.acquisition.clone());
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        let mut state = self.acquisition.state.lock();
        if matches!(*state, State::Requested) {
            *state = State::Ended;
        }
    }
}

/// The value of a lock's context variable: the latest request, after those that were still open.
#[pyclass(module = "conclave", name = "_Record", frozen)]
struct Record {
    lock: Weak<Acquisitions>,
    requests: Vec<Arc<Acquisition>>,
}

pub(crate) struct Acquisitions {
    /// A shared mode can have several. A forked child also finds those of its parent here.
    granted: Mutex<Vec<Arc<Acquisition>>>,
    variable: Option<Py<PyAny>>,
}

impl Acquisitions {
    pub(crate) fn new(py: Python<'_>) -> PyResult<Arc<Self>> {
        static CLASS: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
        let class = CLASS.import(py, "contextvars", "ContextVar")?;
        let spare = SPARE.lock().pop();
        let new = || class.call1(("conclave.Lock",)).map(Bound::unbind);
        Ok(Arc::new(Self {
            granted: Mutex::default(),
            variable: Some(spare.map_or_else(new, Ok)?),
        }))
    }

    /// Records a request as the caller's.
    pub(crate) fn begin(
        self: &Arc<Self>,
        py: Python<'_>,
        acquisition: Arc<Acquisition>,
    ) -> PyResult<Pending> {
        let mut requests = self.recorded(py)?;
        requests.retain(|it| it.is(|it| matches!(it, State::Requested | State::Granted(..))));
        requests.push(acquisition.clone());
        let (lock, all) = (Arc::downgrade(self), self.clone());
        let pending = Pending { all, acquisition };
        let record = Record { lock, requests };
        (self.variable(py)).call_method1(intern!(py, "set"), (record,))?;
        Ok(pending)
    }

    /// Whether this process holds the lock.
    pub(crate) fn is_locked(&self) -> bool {
        self.granted.lock().iter().any(|it| it.is_own())
    }

    /// Whether `frame` is inside a `with` block of this process.
    pub(crate) fn is_inside(&self, frame: &Bound<'_, PyAny>) -> bool {
        let is_match = |it: &Arc<Acquisition>| it.is_block_of(frame) && it.is_own();
        self.granted.lock().iter().any(is_match)
    }

    /// The acquisition for a check or a token. Only a caller that has never made a request, such as
    /// a helper thread, gets one that is not its own.
    pub(crate) fn in_use(self: &Arc<Self>, py: Python<'_>) -> Result<Arc<Acquisition>> {
        match self.recorded(py)? {
            none if none.is_empty() => self.only(),
            own => Ok(own
                .into_iter()
                .rfind(|it| it.is_granted())
                .ok_or(NOT_HELD)?),
        }
    }

    /// The acquisition to release. As with `threading.Lock`, it may be that of another caller.
    pub(crate) fn to_release(
        self: &Arc<Self>,
        py: Python<'_>,
        block: Option<&Bound<'_, PyAny>>,
    ) -> Result<Arc<Acquisition>> {
        let of_block = |frame| {
            let granted = self.granted.lock();
            granted.iter().rfind(|it| it.is_block_of(frame)).cloned()
        };
        if let Some(acquisition) = block.and_then(of_block) {
            return Ok(acquisition);
        }
        let is_open = |it: &State| matches!(it, State::Granted(..) | State::ReleasedEarly);
        let own = self.recorded(py)?.into_iter().rfind(|it| it.is(is_open));
        own.map_or_else(|| self.only(), Ok)
    }

    /// Takes the grant from an acquisition. `is_exit` tells whether its `with` block ends.
    pub(crate) fn end(&self, acquisition: &Arc<Acquisition>, is_exit: bool) -> Result<Held> {
        let mut state = acquisition.state.lock();
        let is_inside = matches!(*state, State::Granted(_, Some(_)) | State::ReleasedEarly);
        let next = match is_inside && !is_exit {
            true => State::ReleasedEarly,
            false => State::Ended,
        };
        let old = std::mem::replace(&mut *state, next);
        drop(state);
        (self.granted.lock()).retain(|it| !Arc::ptr_eq(it, acquisition));
        match old {
            State::Granted(held, _) => Ok(held),
            State::Requested | State::ReleasedEarly | State::Ended => Err(NOT_HELD.into()),
        }
    }

    /// The only grant of this process, or else one that it has inherited.
    fn only(&self) -> Result<Arc<Acquisition>> {
        let granted = self.granted.lock();
        let mut own = granted.iter().filter(|it| it.is_own());
        let only = own.next().or(granted.first());
        Ok(only
            .filter(|_| own.next().is_none())
            .ok_or(NOT_HELD)?
            .clone())
    }

    fn recorded(self: &Arc<Self>, py: Python<'_>) -> PyResult<Vec<Arc<Acquisition>>> {
        let value = (self.variable(py)).call_method1(intern!(py, "get"), (py.None(),))?;
        let record = value.cast::<Record>().ok().map(Bound::get);
        let record = record.filter(|it| it.lock.as_ptr() == Arc::as_ptr(self));
        Ok(record.map(|it| it.requests.clone()).unwrap_or_default())
    }

    fn variable<'py>(&self, py: Python<'py>) -> &Bound<'py, PyAny> {
        self.variable.as_ref().expect("only drop takes it").bind(py)
    }
}

impl Drop for Acquisitions {
    fn drop(&mut self) {
        // An acquired lock stays held even if the program has no reference to it.
        self.granted.get_mut().drain(..).for_each(std::mem::forget);
        SPARE.lock().extend(self.variable.take());
    }
}

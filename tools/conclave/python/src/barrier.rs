// SPDX-License-Identifier: MIT OR Apache-2.0
//! Barriers.

use std::cell::Cell;
use std::cell::RefCell;
use std::sync::Arc;
use std::sync::Weak;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering;
use std::thread::ThreadId;
use std::time::Instant;

use conclave::Error;
use conclave::group;
use conclave::group::Membership;
use conclave::steps;
use parking_lot::Mutex;
use pyo3::exceptions::PySystemExit;
use pyo3::prelude::*;
use pyo3::types::PyTuple;

use crate::call;
use crate::call::ANSWER_TIME;
use crate::call::Call;
use crate::call::Reply;
use crate::error::Result;
use crate::slot::Slot;

/// The program is exiting because of an uncaught exception.
static HAS_CRASHED: AtomicBool = AtomicBool::new(false);

thread_local! {
    /// The same for this thread.
    static HAS_THREAD_CRASHED: Cell<bool> = const { Cell::new(false) };

    /// The members that this thread has used. Other threads may still refer to them when it dies.
    static USED: RefCell<Vec<Weak<Member>>> = const { RefCell::new(Vec::new()) };
}

struct Member {
    slot: Slot<group::Barrier>,
    /// The thread that has created it, or last waited on it.
    user: Mutex<ThreadId>,
    is_waiting: AtomicBool,
}

/// The only wait of a member. Two would share one arrival.
struct Turn(Arc<Member>);

impl Turn {
    fn take(member: &Arc<Member>) -> conclave::Result<Self> {
        if member.is_waiting.swap(true, Ordering::Relaxed) {
            let reason =
                "another thread or task is waiting as this member; create a Barrier for each";
            return Err(Error::Misuse { reason });
        }
        *member.user.lock() = std::thread::current().id();
        note_use(member);
        Ok(Self(member.clone()))
    }

    fn step(&self) -> conclave::Result<steps::Step<u64>> {
        self.0.slot.with(steps::barrier)
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.0.is_waiting.store(false, Ordering::Relaxed);
    }
}

fn note_use(member: &Arc<Member>) {
    let member = Arc::downgrade(member);
    USED.with_borrow_mut(|used| {
        used.retain(|it| it.strong_count() > 0 && !it.ptr_eq(&member));
        used.push(member);
    });
}

#[pyfunction]
pub(crate) fn _note_crash(py: Python<'_>, is_thread: bool) {
    if !is_thread {
        return HAS_CRASHED.store(true, Ordering::Relaxed);
    }
    HAS_THREAD_CRASHED.set(true);
    let this = std::thread::current().id();
    for member in USED.take().iter().filter_map(Weak::upgrade) {
        if *member.user.lock() == this {
            py.detach(|| member.slot.take().map(Membership::fail));
        }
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
pub(crate) struct Barrier(Arc<Member>);

#[pymethods]
impl Barrier {
    #[new]
    #[pyo3(signature = (name, size, timeout = None))]
    fn new(py: Python<'_>, name: &str, size: u32, timeout: Option<f64>) -> Result<Self> {
        let (start, timeout) = (Instant::now(), call::duration(timeout)?);
        let member = loop {
            let left = timeout.saturating_sub(start.elapsed());
            match py.detach(|| group::Barrier::join(name, size, Some(left.min(ANSWER_TIME)))) {
                Err(Error::Timeout) if left > ANSWER_TIME => py.check_signals()?,
                result => break result?,
            }
        };
        let member = Arc::new(Member {
            slot: Slot::new(member),
            user: Mutex::new(std::thread::current().id()),
            is_waiting: AtomicBool::new(false),
        });
        note_use(&member);
        Ok(Self(member))
    }

    #[pyo3(signature = (timeout = None))]
    fn wait(&self, py: Python<'_>, timeout: Option<f64>) -> Reply {
        self.arrive(timeout)?.block(py)
    }

    #[pyo3(signature = (timeout = None))]
    fn wait_async(&self, py: Python<'_>, timeout: Option<f64>) -> Reply {
        self.arrive(timeout)?.awaitable(py)
    }

    fn leave(&self, py: Python<'_>) {
        py.detach(|| drop(self.0.slot.take()));
    }

    fn fail(&self, py: Python<'_>) {
        py.detach(|| self.0.slot.take().map(Membership::fail));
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

    fn __aenter__(this: Py<Self>, py: Python<'_>) -> Reply {
        Call::ready(this).awaitable(py)
    }

    #[pyo3(signature = (*exception))]
    fn __aexit__(&self, exception: &Bound<'_, PyTuple>) -> Reply {
        self.__exit__(exception);
        Call::ready(false).awaitable(exception.py())
    }
}

impl Barrier {
    fn arrive(&self, timeout: Option<f64>) -> Result<Call> {
        let (timeout, turn) = (call::duration(timeout)?, Turn::take(&self.0)?);
        let step = move || turn.step();
        Ok(Call::new(timeout, step, |round| Ok(round?)))
    }
}

impl Drop for Barrier {
    fn drop(&mut self) {
        if let Some(member) = self.0.slot.take()
            && (HAS_CRASHED.load(Ordering::Relaxed)
                || Python::try_attach(is_crashing) == Some(true))
        {
            member.fail();
        }
    }
}

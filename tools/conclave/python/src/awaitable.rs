// SPDX-License-Identifier: MIT OR Apache-2.0
//! How an asyncio task waits for a call. `_waits.py` has the event loop's side.

use std::cell::RefCell;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::os::fd::RawFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use conclave::steps::Wake;
use parking_lot::Mutex;
use pyo3::PyTraverseError;
use pyo3::PyVisit;
use pyo3::exceptions::PyRuntimeError;
use pyo3::exceptions::PyStopIteration;
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::PyTuple;

use crate::call::Call;
use crate::call::Finish;
use crate::call::Progress;
use crate::call::Reply;
use crate::call::waits;

/// A pause that is longer than this needs no timer.
const ENDLESS: Duration = Duration::from_secs(1 << 32);

impl Call {
    /// No Python code runs between its end and its caller.
    pub(crate) fn awaitable(self, py: Python<'_>) -> Reply {
        let running = Running {
            call: self,
            wake: None,
            finish: None,
        };
        let awaitable = Awaitable {
            running: Py::new(py, Waiter(Mutex::new(Some(running))))?,
            pause: Mutex::new(None),
        };
        Ok(Py::new(py, awaitable)?.into_any())
    }
}

/// A call with the methods of a coroutine.
#[pyclass(module = "conclave", name = "_Awaitable", frozen)]
struct Awaitable {
    running: Py<Waiter>,
    /// The generator of the current pause.
    pause: Mutex<Option<Py<PyAny>>>,
}

#[pymethods]
impl Awaitable {
    fn __await__(this: Py<Self>) -> Py<Self> {
        this
    }

    fn __iter__(this: Py<Self>) -> Py<Self> {
        this
    }

    fn __next__(&self, py: Python<'_>) -> Reply {
        let future = self.resume(py);
        if future.is_err() {
            self.running.get().take();
        }
        future
    }

    fn send(&self, value: &Bound<'_, PyAny>) -> Reply {
        self.__next__(value.py())
    }

    #[pyo3(signature = (kind, *rest))]
    fn throw(&self, kind: Bound<'_, PyAny>, rest: &Bound<'_, PyTuple>) -> Reply {
        self.close(kind.py())?;
        let value = rest.iter().next().filter(|value| !value.is_none());
        Err(PyErr::from_value(value.unwrap_or(kind)))
    }

    fn close(&self, py: Python<'_>) -> PyResult<()> {
        // The call keeps its descriptor open until the event loop has let go of it.
        let _running = self.running.get().take();
        self.end_pause(py)
    }

    // A task that is abandoned with its event loop is collected, which withdraws its request.
    fn __traverse__(&self, visit: PyVisit<'_>) -> Result<(), PyTraverseError> {
        self.pause.try_lock().map_or(Ok(()), |it| visit.call(&*it))
    }
}

impl Awaitable {
    /// Returns the future to wait for, or raises `StopIteration` with the result.
    fn resume(&self, py: Python<'_>) -> Reply {
        self.end_pause(py)?;
        let waiter = self.running.get();
        let ended = || PyRuntimeError::new_err("this call was already awaited");
        let mut running = waiter.take().ok_or_else(ended)?;
        let found = running.finish.take().map(Progress::Done);
        let (wake, left) = match found.unwrap_or_else(|| running.call.step(py)) {
            Progress::Done(finish) => return Err(PyStopIteration::new_err((finish(py)?,))),
            Progress::Wait(wake, left) => (wake, left),
        };
        let (descriptor, pause) = match &wake {
            Wake::Readable(file) => (Some(file.as_fd().as_raw_fd()), left),
            Wake::Rung(bell) => match Doorbell::with(|it| (bell.has_rung(&it.waker), it.fd()))? {
                (true, _) => (None, Duration::ZERO),
                (false, doorbell) => (Some(doorbell), left),
            },
            Wake::After(pause) => (None, left.min(*pause)),
        };
        let is_doorbell = matches!(wake, Wake::Rung(_));
        running.wake = Some(wake);
        *waiter.0.lock() = Some(running);
        let seconds = (pause < ENDLESS).then_some(pause.as_secs_f64());
        let arguments = (&self.running, descriptor, is_doorbell, seconds);
        let pause = waits(py)?.call_method1(intern!(py, "pause_task"), arguments)?;
        let future = pause.call_method0(intern!(py, "__next__"))?;
        *self.pause.lock() = Some(pause.unbind());
        Ok(future.unbind())
    }

    fn end_pause(&self, py: Python<'_>) -> PyResult<()> {
        let pause = self.pause.lock().take();
        pause.map_or(Ok(()), |it| {
            it.call_method0(py, intern!(py, "close")).map(drop)
        })
    }
}

struct Running {
    call: Call,
    /// What the task waits for. This keeps the descriptor open.
    wake: Option<Wake>,
    /// The result that a recheck has found.
    finish: Option<Finish>,
}

/// The event loop's view of a call. It is empty during a step, and after the end.
#[pyclass(module = "conclave", name = "_Waiter", frozen)]
struct Waiter(Mutex<Option<Running>>);

impl Waiter {
    fn take(&self) -> Option<Running> {
        self.0.lock().take()
    }
}

#[pymethods]
impl Waiter {
    /// Whether the doorbell was rung for this call.
    fn has_rung(&self) -> PyResult<bool> {
        match self.0.lock().as_ref().and_then(|it| it.wake.as_ref()) {
            Some(Wake::Rung(bell)) => Doorbell::with(|it| bell.has_rung(&it.waker)),
            Some(_) | None => Ok(true),
        }
    }

    /// Looks for what no descriptor reports, and returns whether the task must wake up. A request
    /// that only waits for its turn is skipped, unless `is_thorough`.
    fn recheck(&self, py: Python<'_>, is_thorough: bool) -> bool {
        if !is_thorough && (self.0.lock().as_ref()).is_some_and(|it| it.call.is_queued()) {
            return false;
        }
        let Some(mut running) = self.take() else {
            return true;
        };
        let is_unchanged = running.finish.is_none()
            && match running.call.step(py) {
                Progress::Wait(new, _) => running.wake.as_ref().is_some_and(|it| is_same(it, &new)),
                Progress::Done(finish) => {
                    running.finish = Some(finish);
                    false
                }
            };
        *self.0.lock() = Some(running);
        !is_unchanged
    }
}

fn is_same(old: &Wake, new: &Wake) -> bool {
    match (old, new) {
        (Wake::Readable(old), Wake::Readable(new)) => Arc::ptr_eq(old, new),
        (Wake::Rung(old), Wake::Rung(new)) => Arc::ptr_eq(old, new),
        (Wake::After(_), Wake::After(_)) => true,
        _ => false,
    }
}

/// Wakes this thread's event loop for the locks that have no descriptor of their own.
struct Doorbell {
    reader: UnixStream,
    waker: Waker,
    pid: u32,
}

struct Button(UnixStream);

impl std::task::Wake for Button {
    fn wake(self: Arc<Self>) {
        // A full socket is readable already.
        let _ = (&self.0).write(&[0]);
    }
}

impl Doorbell {
    fn with<T>(call: impl FnOnce(&Self) -> T) -> PyResult<T> {
        thread_local!(static OWN: RefCell<Option<Doorbell>> = const { RefCell::new(None) });
        OWN.with_borrow_mut(|own| {
            own.take_if(|it| it.pid != std::process::id());
            Ok(call(match own {
                Some(doorbell) => doorbell,
                none => none.insert(Self::new()?),
            }))
        })
    }

    fn new() -> std::io::Result<Self> {
        let (reader, writer) = UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        writer.set_nonblocking(true)?;
        Ok(Self {
            reader,
            waker: Arc::new(Button(writer)).into(),
            pid: std::process::id(),
        })
    }

    fn fd(&self) -> RawFd {
        self.reader.as_raw_fd()
    }
}

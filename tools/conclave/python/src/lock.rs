// SPDX-License-Identifier: MIT OR Apache-2.0
//! The reusable `Lock`.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use conclave::Error;
use conclave::steps::Step;
use parking_lot::Mutex;
use pyo3::exceptions::PyValueError;
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::IntoPyDict;
use pyo3::types::PyCFunction;
use pyo3::types::PyDict;
use pyo3::types::PyTuple;

use crate::acquisition::Acquisitions;
use crate::acquisition::Block;
use crate::acquisition::InUse;
use crate::acquisition::Selector;
use crate::acquisition::Serial;
use crate::call;
use crate::call::Call;
use crate::call::Reply;
use crate::caller;
use crate::caller::Caller;
use crate::caller::Generator;
use crate::error::Failure;
use crate::error::Result;
use crate::error::Timeout;
use crate::held::Held;
use crate::lockspace::Lockspace;
use crate::lockspace::Mode;
use crate::lockspace::Name;
use crate::lockspace::Wanted;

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
    bound: Arc<Mutex<Option<Serial>>>,
}

/// The argument of `__new__` that makes a copy of a lock.
#[pyclass(frozen)]
struct CopyOf(Arc<Acquisitions>);

#[pymethods]
impl Lock {
    #[new]
    #[pyo3(signature = (*arguments, **_keywords), text_signature = "(*args, **kwargs)")]
    fn new(arguments: &Bound<'_, PyTuple>, _keywords: Option<&Bound<'_, PyDict>>) -> Self {
        let original = arguments
            .iter()
            .find_map(|it| it.cast_into::<CopyOf>().ok());
        Self {
            settings: Mutex::default(),
            all: original.map(|it| it.get().0.clone()).unwrap_or_default(),
            bound: Arc::default(),
        }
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
        self.attempt(py, blocking, timeout)?.awaitable(py)
    }

    /// Release the lock. Raise NoQuorum or LockLost if it could not be trusted any more.
    fn release(this: &Bound<'_, Self>) -> Reply {
        Self::take(this)?.release().block(this.py())
    }

    fn release_async(this: &Bound<'_, Self>) -> Reply {
        Self::take(this)?.release().awaitable(this.py())
    }

    /// Whether a thread or task has acquired this object.
    fn locked(&self) -> bool {
        self.all.is_locked()
    }

    /// Raise NoQuorum, LockLost, Forked or Misuse unless the lock can be trusted now.
    fn check(&self, py: Python<'_>) -> Result<()> {
        self.in_use(py)?.held.check()
    }

    /// Get a fencing token for an exclusive lock. Each call returns a greater one.
    #[pyo3(signature = (timeout = None))]
    fn token(&self, py: Python<'_>, timeout: Option<f64>) -> Reply {
        self.next_token(py, timeout)?.block(py)
    }

    #[pyo3(signature = (timeout = None))]
    fn token_async(&self, py: Python<'_>, timeout: Option<f64>) -> Reply {
        self.next_token(py, timeout)?.awaitable(py)
    }

    /// Return True as soon as check() would raise, or False at the timeout.
    #[pyo3(signature = (timeout = None))]
    fn wait_lost(&self, py: Python<'_>, timeout: Option<f64>) -> Reply {
        self.loss(py, timeout)?.block(py)
    }

    #[pyo3(signature = (timeout = None))]
    fn wait_lost_async(&self, py: Python<'_>, timeout: Option<f64>) -> Reply {
        self.loss(py, timeout)?.awaitable(py)
    }

    fn __enter__(this: &Bound<'_, Self>) -> Reply {
        match Self::enter_through(this, "acquire")? {
            Some((is_granted, finish)) => finish.call1(this.py(), (is_granted,)),
            None => Self::enter(this)?.block(this.py()),
        }
    }

    #[pyo3(signature = (*exception))]
    fn __exit__(&self, exception: &Bound<'_, PyTuple>) -> Reply {
        self.exit(exception)?.block(exception.py())
    }

    fn __aenter__(this: &Bound<'_, Self>) -> Reply {
        match Self::enter_through(this, "acquire_async")? {
            Some(steps) => Ok(call::waits(this.py())?
                .call_method1("then", steps)?
                .unbind()),
            None => Self::enter(this)?.awaitable(this.py()),
        }
    }

    #[pyo3(signature = (*exception))]
    fn __aexit__(this: &Bound<'_, Self>, exception: &Bound<'_, PyTuple>) -> Reply {
        if has_exit_for_both_forms(this)? {
            this.call_method1("__exit__", exception)?;
            return Call::ready(None::<()>).awaitable(this.py());
        }
        this.get().exit(exception)?.awaitable(this.py())
    }

    fn __copy__(this: &Bound<'_, Self>) -> Result<Py<Self>> {
        Self::bind(this, *this.get().bound.lock())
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
        self.request(py, Caller::current(py)?, None, timeout, Ok)
    }

    /// The caller and the block of a `with`.
    fn begin_block(&self, py: Python<'_>) -> Result<(Caller, Block)> {
        let caller = Caller::current(py)?;
        if self.all.is_held_by(&caller) {
            let reason = "this thread or task already holds the lock, which is not reentrant";
            return Err(Error::Misuse { reason }.into());
        }
        let (serial, generator) = (Serial::next(), Generator::current(py)?);
        Ok((caller, Block { serial, generator }))
    }

    fn enter(this: &Bound<'_, Self>) -> Result<Call> {
        let (py, lock) = (this.py(), this.get());
        let (settings, (caller, block)) = (lock.settings()?, lock.begin_block(py)?);
        let (entered, timeout) = (Self::bind(this, Some(block.serial))?, settings.timeout);
        lock.request(py, caller, Some(block), timeout, move |is_granted| {
            settings.require(is_granted).map(|()| entered)
        })
    }

    /// Calls `method` if it is replaced. Also returns the function that takes its result.
    fn enter_through(
        this: &Bound<'_, Self>,
        method: &str,
    ) -> Result<Option<(Py<PyAny>, Py<PyCFunction>)>> {
        let py = this.py();
        if !is_replaced(this, method)? {
            return Ok(None);
        }
        let (settings, (caller, block)) = (this.get().settings()?, this.get().begin_block(py)?);
        let keywords = [("timeout", settings.timeout)].into_py_dict(py)?;
        let lock = Self::bind(this, Some(block.serial))?;
        let finish = PyCFunction::new_closure(py, None, None, move |result, _| -> Result<_> {
            let is_reported = result.get_item(0)?.is_truthy()?;
            let caller = caller.identity.clone_ref(result.py());
            if lock.get().all.open_block(caller, block, is_reported) {
                return Ok(lock.clone_ref(result.py()));
            }
            settings.require(is_reported)?;
            let reason = "the overriding acquire has not acquired the lock; note that `with` does \
                          not call release";
            Err(Error::Misuse { reason }.into())
        })?;
        let result = this.call_method(method, (), Some(&keywords))?;
        Ok(Some((result.unbind(), finish.unbind())))
    }

    /// A copy with the same class and the same attributes, or else the lock itself.
    fn bind(this: &Bound<'_, Self>, serial: Option<Serial>) -> Result<Py<Self>> {
        let (py, lock, class) = (this.py(), this.get(), this.get_type());
        let base = py.get_type::<Self>();
        if !can_copy(this)? {
            return Ok(this.clone().unbind());
        }
        let copy = base.call_method1(intern!(py, "__new__"), (class, CopyOf(lock.all.clone())))?;
        let name = intern!(py, "__dict__");
        base.call_method1(
            intern!(py, "__setattr__"),
            (&copy, name, this.getattr(name)?),
        )?;
        let copy = copy.cast_into::<Self>().map_err(PyErr::from)?;
        *copy.get().settings.lock() = Some(lock.settings()?);
        *copy.get().bound.lock() = serial;
        Ok(copy.unbind())
    }

    /// `reply` learns whether the lock was granted, and must not fail if it was.
    fn request<R: for<'py> IntoPyObject<'py>>(
        &self,
        py: Python<'_>,
        caller: Caller,
        block: Option<Block>,
        timeout: Option<f64>,
        reply: impl FnOnce(bool) -> Result<R> + Send + 'static,
    ) -> Result<Call> {
        let (settings, busy_after) = (self.settings()?, timeout.filter(|it| *it != -1.0));
        let (lockspace, busy_after) = (
            settings.lockspace.get().own(py)?,
            call::duration(busy_after)?,
        );
        let mut request = settings
            .wanted
            .clone()
            .request(&caller, lockspace, busy_after);
        let step = move || match request()? {
            Step::Done(guard) => guard.check().map(|()| Step::Done(guard)),
            wait => Ok(wait),
        };
        let (all, bound) = (self.all.clone(), self.bound.clone());
        let call = Call::new(Duration::MAX, step, move |result| {
            let held = match result {
                Err(Error::WouldBlock) => return reply(false),
                result => Held::new(vec![result?]),
            };
            let resumed = all.grant(held, caller, block);
            // A bound copy that is acquired outside its block is an ordinary lock.
            bound.lock().take_if(|it| Some(*it) != resumed);
            reply(true)
        });
        Ok(call.queued_for(busy_after))
    }

    fn exit(&self, exception: &Bound<'_, PyTuple>) -> Result<Call> {
        // A signal handler or an audit hook can raise in these, which must not keep the lock.
        let (generator, caller) = (
            Generator::current(exception.py()),
            Caller::current(exception.py()),
        );
        let who = Selector::Releaser(*generator.as_ref().unwrap_or(&None), caller.as_ref().ok());
        let release = self.all.take(&who, true).map(|held| held.exit(exception));
        generator.and(caller)?;
        release
    }

    fn take(this: &Bound<'_, Self>) -> Result<Held> {
        let (lock, caller) = (this.get(), Caller::current(this.py()));
        let is_exit = match this.is_exact_instance_of::<Self>() {
            true => Ok(false),
            false => caller::is_in_exit(this),
        };
        let bound = lock.bound.lock().map(Selector::Bound);
        let who = bound.unwrap_or(Selector::Releaser(None, caller.as_ref().ok()));
        let held = lock.all.take(&who, matches!(is_exit, Ok(true)));
        (caller.and(is_exit)).inspect_err(|_| drop(held.as_ref().map(Held::release)))?;
        held
    }

    fn in_use(&self, py: Python<'_>) -> Result<InUse> {
        let caller = Caller::current(py)?;
        let bound = self.bound.lock().map(Selector::Bound);
        self.all.in_use(&bound.unwrap_or(Selector::User(&caller)))
    }

    fn next_token(&self, py: Python<'_>, timeout: Option<f64>) -> Result<Call> {
        let in_use = self.in_use(py)?;
        if in_use.is_of_other_block {
            // A call that is late for its own block would get the next holder's token.
            let reason = "the lock is held by the `with` block of another thread or task; take \
                          the token from the object of `with lock as held`";
            return Err(Error::Misuse { reason }.into());
        }
        in_use.held.token(timeout)
    }

    fn loss(&self, py: Python<'_>, timeout: Option<f64>) -> Result<Call> {
        match self.in_use(py) {
            Err(Failure::Library(_)) => Ok(Call::ready(true)),
            in_use => in_use?.held.wait_lost(timeout),
        }
    }
}

impl Settings {
    fn name(&self) -> String {
        String::from_utf8_lossy(&self.wanted.name).into_owned()
    }

    /// Raises `Timeout` for a `with` that did not get the lock.
    fn require(&self, is_granted: bool) -> Result<()> {
        if is_granted {
            return Ok(());
        }
        let (name, timeout) = (self.name(), self.timeout.unwrap_or_default());
        let reason = format!("the lock {name:?} is still in use after {timeout} s");
        Err(Timeout::new_err(reason).into())
    }
}

/// Whether a subclass, or a patch of the class or of the object, has replaced a method of `Lock`.
fn is_replaced(lock: &Bound<'_, Lock>, method: &str) -> PyResult<bool> {
    static ORIGINALS: PyOnceLock<Py<PyDict>> = PyOnceLock::new();
    let py = lock.py();
    let originals = ORIGINALS.import(py, "conclave", "_LOCK_METHODS")?;
    let original = originals.as_any().get_item(method)?;
    let is_replaced_in_class = !lock.get_type().getattr(method)?.is(original);
    Ok(is_replaced_in_class || lock.getattr(intern!(py, "__dict__"))?.contains(method)?)
}

/// Whether `async with` must call the `__exit__` of a subclass. It must not if the subclass has an
/// `__aexit__`, or if `__exit__` may depend on an `__enter__` that has no async counterpart.
fn has_exit_for_both_forms(lock: &Bound<'_, Lock>) -> PyResult<bool> {
    if !is_replaced(lock, "__exit__")? || is_replaced(lock, "__aexit__")? {
        return Ok(false);
    }
    Ok(!is_replaced(lock, "__enter__")? || is_replaced(lock, "__aenter__")?)
}

/// A copy would not share the values of `__slots__`, and would run `__del__` too early.
fn can_copy(lock: &Bound<'_, Lock>) -> PyResult<bool> {
    let (class, base) = (lock.get_type(), lock.py().get_type::<Lock>());
    if class.is(&base) {
        return Ok(true);
    }
    let size = intern!(class.py(), "__basicsize__");
    let has_slots = class.getattr(size)?.ne(base.getattr(size)?)?;
    Ok(!has_slots && !class.hasattr(intern!(class.py(), "__del__"))?)
}

fn is_true(value: &Bound<'_, PyAny>) -> PyResult<bool> {
    value.is_truthy()
}

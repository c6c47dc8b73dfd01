// SPDX-License-Identifier: GPL-2.0-only
//! Mutexes and spinlocks that contain their data (`include/linux/mutex.h`, `spinlock.h`).

use core::cell::UnsafeCell;
use core::marker::PhantomData;
use core::ops::{Deref, DerefMut};

use bindings::lock_class_key;

use crate::prelude::*;
use crate::types::Opaque;

/// A lockdep class. Each place in the source that creates a lock has its own.
pub struct LockClass {
    /// Ends with a NUL.
    name: &'static str,
    key: Opaque<lock_class_key>,
}

// SAFETY: Only lockdep accesses the key, under its own lock.
unsafe impl Sync for LockClass {}

impl LockClass {
    /// A class for a static. `name` ends with a NUL.
    pub const fn new(name: &'static str) -> Self {
        assert!(matches!(name.as_bytes(), [.., 0]));
        let key = Opaque::zeroed();
        Self { name, key }
    }

    pub(crate) fn name(&self) -> *const c_char {
        self.name.as_ptr()
    }

    pub(crate) fn key(&self) -> *mut lock_class_key {
        self.key.get()
    }
}

/// A new static [`LockClass`].
#[macro_export]
macro_rules! lock_class {
    ($name:expr) => {{
        static CLASS: $crate::sync::LockClass = $crate::sync::LockClass::new(concat!($name, "\0"));
        &CLASS
    }};
}

/// The C functions of one kind of lock.
///
/// # Safety
///
/// After `INIT`, at most one task may be between `LOCK` or a successful `TRY_LOCK`, and `UNLOCK`.
pub unsafe trait RawLock {
    const INIT: unsafe extern "C" fn(*mut Self, *const c_char, *mut lock_class_key);
    const LOCK: unsafe extern "C" fn(*mut Self);
    const TRY_LOCK: unsafe extern "C" fn(*mut Self) -> bool;
    const UNLOCK: unsafe extern "C" fn(*mut Self);
}

// SAFETY: A mutex has at most one owner.
unsafe impl RawLock for bindings::mutex {
    const INIT: unsafe extern "C" fn(*mut Self, *const c_char, *mut lock_class_key) =
        bindings::rt_init_mutex;
    const LOCK: unsafe extern "C" fn(*mut Self) = bindings::rt_lock_mutex;
    const TRY_LOCK: unsafe extern "C" fn(*mut Self) -> bool = bindings::rt_try_mutex;
    const UNLOCK: unsafe extern "C" fn(*mut Self) = bindings::mutex_unlock;
}

// SAFETY: A spinlock has at most one owner.
unsafe impl RawLock for bindings::spinlock_t {
    const INIT: unsafe extern "C" fn(*mut Self, *const c_char, *mut lock_class_key) =
        bindings::rt_init_spinlock;
    const LOCK: unsafe extern "C" fn(*mut Self) = bindings::rt_lock_spinlock;
    const TRY_LOCK: unsafe extern "C" fn(*mut Self) -> bool = bindings::rt_try_spinlock;
    const UNLOCK: unsafe extern "C" fn(*mut Self) = bindings::rt_unlock_spinlock;
}

/// A value and the initialized lock that guards it.
#[pin_data]
#[repr(C)]
pub struct Lock<T, R> {
    #[pin]
    raw: Opaque<R>,
    value: UnsafeCell<T>,
}

/// A lock whose waiters sleep.
pub type Mutex<T> = Lock<T, bindings::mutex>;

/// A lock whose waiters spin. It leaves interrupts enabled.
pub type SpinLock<T> = Lock<T, bindings::spinlock_t>;

/// A locked [`Mutex`].
pub type MutexGuard<'a, T> = Guard<'a, T, bindings::mutex>;

// SAFETY: The lock owns its `T`, and an unlocked C lock belongs to no task.
unsafe impl<T: Send, R> Send for Lock<T, R> {}
// SAFETY: One task at a time accesses the `T`.
unsafe impl<T: Send, R> Sync for Lock<T, R> {}

impl<T, R: RawLock> Lock<T, R> {
    /// An unlocked lock.
    pub fn new(value: T, class: &'static LockClass) -> impl PinInit<Self> {
        pin_init!(Self {
            raw <- Opaque::ffi_init(|slot| {
                // SAFETY: `slot` is valid for writes, and the class is static.
                unsafe { R::INIT(slot, class.name(), class.key()) }
            }),
            value: UnsafeCell::new(value),
        })
    }

    /// Waits for the lock.
    pub fn lock(&self) -> Guard<'_, T, R> {
        // SAFETY: The lock is initialized and pinned.
        unsafe { R::LOCK(self.raw.get()) };
        Guard(self, PhantomData)
    }

    /// Takes the lock if it is free.
    pub fn try_lock(&self) -> Option<Guard<'_, T, R>> {
        // SAFETY: The lock is initialized and pinned.
        unsafe { R::TRY_LOCK(self.raw.get()) }.then(|| Guard(self, PhantomData))
    }
}

/// A lock that the calling task holds; not `Send`.
#[must_use]
pub struct Guard<'a, T, R: RawLock>(&'a Lock<T, R>, PhantomData<*mut ()>);

impl<T, R: RawLock> Guard<'_, T, R> {
    /// Releases the lock while `action` runs.
    pub(super) fn unlocked<U>(&mut self, action: impl FnOnce() -> U) -> U {
        // SAFETY: This task holds the lock. The guard is borrowed until the lock is held again.
        unsafe { R::UNLOCK(self.0.raw.get()) };
        let result = action();
        core::mem::forget(self.0.lock());
        result
    }
}

impl<T, R: RawLock> Deref for Guard<'_, T, R> {
    type Target = T;

    fn deref(&self) -> &T {
        // SAFETY: This task holds the lock.
        unsafe { &*self.0.value.get() }
    }
}

impl<T, R: RawLock> DerefMut for Guard<'_, T, R> {
    fn deref_mut(&mut self) -> &mut T {
        // SAFETY: This task holds the lock, and the only guard is borrowed exclusively.
        unsafe { &mut *self.0.value.get() }
    }
}

impl<T, R: RawLock> Drop for Guard<'_, T, R> {
    fn drop(&mut self) {
        // SAFETY: This task holds the lock.
        unsafe { R::UNLOCK(self.0.raw.get()) };
    }
}

/// A mutex in a static.
pub struct GlobalMutex<T>(Mutex<T>, &'static LockClass);

impl<T> GlobalMutex<T> {
    /// An uninitialized mutex.
    ///
    /// # Safety
    ///
    /// [`GlobalMutex::init`] must be called before any other use.
    pub const unsafe fn new(value: T, class: &'static LockClass) -> Self {
        let raw = Opaque::zeroed();
        let value = UnsafeCell::new(value);
        Self(Lock { raw, value }, class)
    }

    /// Initializes the mutex.
    ///
    /// # Safety
    ///
    /// Must be called only once.
    pub unsafe fn init(&'static self) {
        // SAFETY: The mutex is static and not in use yet, and the class is static.
        unsafe { bindings::rt_init_mutex(self.0.raw.get(), self.1.name(), self.1.key()) };
    }
}

impl<T> Deref for GlobalMutex<T> {
    type Target = Mutex<T>;

    fn deref(&self) -> &Mutex<T> {
        &self.0
    }
}

/// A [`Mutex`] with a lockdep class of its own.
#[macro_export]
macro_rules! new_mutex {
    ($value:expr, $name:literal) => {
        $crate::sync::Mutex::new($value, $crate::lock_class!($name))
    };
}

/// A [`SpinLock`] with a lockdep class of its own.
#[macro_export]
macro_rules! new_spinlock {
    ($value:expr, $name:literal) => {
        $crate::sync::SpinLock::new($value, $crate::lock_class!($name))
    };
}

/// Declares a [`GlobalMutex`].
#[macro_export]
macro_rules! global_lock {
    (
        $(#[$meta:meta])*
        $vis:vis unsafe(uninit) static $name:ident: Mutex<$type:ty> = $value:expr;
    ) => {
        $(#[$meta])*
        $vis static $name: $crate::sync::GlobalMutex<$type> = {
            let value: $type = $value;
            let class = $crate::lock_class!(stringify!($name));
            // SAFETY: With `unsafe(uninit)`, the caller promises to call `init` first.
            unsafe { $crate::sync::GlobalMutex::new(value, class) }
        };
    };
}

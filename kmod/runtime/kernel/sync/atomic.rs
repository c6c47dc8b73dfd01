// SPDX-License-Identifier: GPL-2.0-only
//! Atomic variables with the orderings of the kernel's memory model. C never accesses them.

use core::cell::UnsafeCell;
use core::sync::atomic::{self, Ordering};

/// The orderings by their names in the kernel.
pub mod ordering {
    pub use core::sync::atomic::Ordering::{Acquire, Relaxed, Release, SeqCst as Full};
}

/// An atomic `bool` or integer.
pub struct Atomic<T>(UnsafeCell<T>);

// SAFETY: Every access through a shared reference is atomic.
unsafe impl<T: Send> Sync for Atomic<T> {}

impl<T> Atomic<T> {
    /// A variable with its first value.
    pub const fn new(value: T) -> Self {
        Self(UnsafeCell::new(value))
    }
}

/// Runs a read-modify-write operation. Unlike `SeqCst`, `Full` is a barrier on both sides of it.
#[inline(always)]
fn modify<T>(order: Ordering, operation: impl FnOnce() -> T) -> T {
    let barrier = || {
        if order == ordering::Full {
            atomic::fence(Ordering::SeqCst);
        }
    };
    barrier();
    let result = operation();
    barrier();
    result
}

macro_rules! accesses {
    ($($type:ty: $core:ident),*) => {$(
        impl Atomic<$type> {
            #[inline]
            fn core(&self) -> &atomic::$core {
                const { assert!(align_of::<$type>() == align_of::<atomic::$core>()) };
                // SAFETY: The cell is aligned, and is accessed only through this function.
                unsafe { atomic::$core::from_ptr(self.0.get()) }
            }

            /// Reads the value.
            #[inline]
            pub fn load(&self, order: Ordering) -> $type {
                self.core().load(order)
            }

            /// Writes the value.
            #[inline]
            pub fn store(&self, value: $type, order: Ordering) {
                self.core().store(value, order);
            }

            /// Writes the value, and returns the previous one.
            #[inline]
            pub fn xchg(&self, value: $type, order: Ordering) -> $type {
                modify(order, || self.core().swap(value, order))
            }
        }
    )*};
}

macro_rules! sums {
    ($($type:ty),*) => {$(
        impl Atomic<$type> {
            /// Adds with wrap-around, and returns the previous value.
            #[inline]
            pub fn fetch_add(&self, value: $type, order: Ordering) -> $type {
                modify(order, || self.core().fetch_add(value, order))
            }

            /// Adds with wrap-around.
            #[inline]
            pub fn add(&self, value: $type, order: Ordering) {
                self.fetch_add(value, order);
            }
        }
    )*};
}

accesses!(bool: AtomicBool, i32: AtomicI32, i64: AtomicI64, u32: AtomicU32, u64: AtomicU64);
sums!(i32, i64, u32, u64);

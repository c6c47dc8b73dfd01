// SPDX-License-Identifier: GPL-2.0-only
//! Work items inside an [`Arc`] (`include/linux/workqueue.h`). A queued item owns one reference.

use core::marker::PhantomData;

use crate::prelude::*;
use crate::sync::{Arc, LockClass};
use crate::types::Opaque;

/// The function of work item number `ID` of a type.
pub trait WorkItem<const ID: u64 = 0> {
    /// Always `Arc<Self>`.
    type Pointer;

    /// Runs in a worker.
    fn run(this: Self::Pointer);
}

/// A type with a [`Work`] field.
///
/// # Safety
///
/// `Self` must have a `Work<Self, ID>` at `OFFSET`.
pub unsafe trait HasWork<const ID: u64 = 0> {
    /// The offset of the field.
    const OFFSET: usize;
}

/// An initialized `struct work_struct` that runs item `ID` of `T`.
#[pin_data]
#[repr(transparent)]
pub struct Work<T, const ID: u64 = 0> {
    #[pin]
    raw: Opaque<bindings::work_struct>,
    owner: PhantomData<fn(T) -> T>,
}

// SAFETY: A work item belongs to no task.
unsafe impl<T, const ID: u64> Send for Work<T, ID> {}
// SAFETY: queue_work() may be called concurrently on one item.
unsafe impl<T, const ID: u64> Sync for Work<T, ID> {}

impl<T: HasWork<ID> + WorkItem<ID, Pointer = Arc<T>>, const ID: u64> Work<T, ID> {
    /// An idle item.
    pub fn new(class: &'static LockClass) -> impl PinInit<Self> {
        pin_init!(Self {
            raw <- Opaque::ffi_init(|slot| {
                // SAFETY: `slot` is valid for writes, and the class is static.
                unsafe { bindings::rt_work_init(slot, Some(Self::run), class.name(), class.key()) }
            }),
            owner: PhantomData,
        })
    }

    /// # Safety
    ///
    /// Must be called once for each successful [`Queue::enqueue`] of `work`.
    unsafe extern "C" fn run(work: *mut bindings::work_struct) {
        let owner = work.wrapping_byte_sub(T::OFFSET).cast();
        // SAFETY: `enqueue` leaked a reference to the `T` around `work`.
        T::run(unsafe { Arc::from_raw(owner) });
    }
}

/// A pointer that can be queued as item `ID`.
pub trait Queueable<const ID: u64>: Sized {
    /// See [`Queue::enqueue`].
    fn enqueue(self, queue: &Queue) -> Result<(), Self>;
}

impl<T: HasWork<ID> + Send + Sync + 'static, const ID: u64> Queueable<ID> for Arc<T> {
    fn enqueue(self, queue: &Queue) -> Result<(), Self> {
        let work = Arc::as_ptr(&self).wrapping_byte_add(T::OFFSET).cast_mut();
        // SAFETY: The queue is alive, and `work` is an initialized item. If it is queued, the
        // reference that is leaked below keeps it alive until it runs.
        if !unsafe { bindings::queue_work(queue.0.get(), work.cast()) } {
            return Err(self);
        }
        core::mem::forget(self);
        Ok(())
    }
}

/// A live `struct workqueue_struct`.
#[repr(transparent)]
pub struct Queue(Opaque<bindings::workqueue_struct>);

// SAFETY: A work queue does its own locking.
unsafe impl Sync for Queue {}

impl Queue {
    /// Borrows a queue.
    ///
    /// # Safety
    ///
    /// `queue` must point to a work queue that is not destroyed before `'a` ends.
    pub unsafe fn from_raw<'a>(queue: *const bindings::workqueue_struct) -> &'a Self {
        // SAFETY: `Queue` is transparent, and the caller keeps the queue alive.
        unsafe { &*queue.cast() }
    }

    /// Queues an item. Returns the pointer if the item is already pending.
    pub fn enqueue<P: Queueable<ID>, const ID: u64>(&self, item: P) -> Result<(), P> {
        item.enqueue(self)
    }
}

/// A [`Work`] with a lockdep class of its own.
#[macro_export]
macro_rules! new_work {
    ($name:literal) => {
        $crate::workqueue::Work::new($crate::lock_class!($name))
    };
}

/// Implements [`HasWork`].
#[macro_export]
macro_rules! impl_has_work {
    (impl HasWork<Self $(, $id:literal)?> for $type:ty { self.$field:ident }) => {
        // SAFETY: `typed_offset!` checks the type of the field.
        unsafe impl $crate::workqueue::HasWork<$($id)?> for $type {
            const OFFSET: usize =
                $crate::typed_offset!($field as $crate::workqueue::Work<Self $(, $id)?>);
        }
    };
}

// SPDX-License-Identifier: GPL-2.0-only
//! An intrusive FIFO queue of reference-counted items. Queueing allocates nothing.

use core::cell::Cell;
use core::marker::PhantomData;
use core::mem::ManuallyDrop;
use core::ops::Deref;
use core::ptr;
use core::sync::atomic::{AtomicBool, Ordering};

use crate::init::PinInit;
use crate::pin_init;
use crate::sync::Arc;
pub use crate::{impl_list_arc_safe, impl_list_item};

/// The link of an item.
pub struct ListLinks {
    next: Cell<*const ()>,
}

// SAFETY: Outside a list, the link has no meaning.
unsafe impl Send for ListLinks {}
// SAFETY: Only the list that owns the item's `ListArc` accesses the link.
unsafe impl Sync for ListLinks {}

impl ListLinks {
    /// The link of an item that is in no list.
    pub fn new() -> impl PinInit<Self> {
        pin_init!(Self {
            next: Cell::new(ptr::null()),
        })
    }
}

/// Records whether an item has a [`ListArc`].
pub struct AtomicTracker {
    is_taken: AtomicBool,
}

impl AtomicTracker {
    /// The tracker of an item that has none.
    pub fn new() -> impl PinInit<Self> {
        pin_init!(Self {
            is_taken: AtomicBool::new(false),
        })
    }
}

/// An item with a tracker.
///
/// # Safety
///
/// `tracker` must always return the same field of `self`.
pub unsafe trait TryNewListArc {
    /// The tracker.
    fn tracker(&self) -> &AtomicTracker;
}

/// An item with a link.
///
/// # Safety
///
/// `links` must always return the same field of `self`.
pub unsafe trait ListItem: TryNewListArc {
    /// The link.
    fn links(&self) -> &ListLinks;
}

/// The only reference to an item that may put it into a list.
pub struct ListArc<T: ListItem>(Arc<T>);

impl<T: ListItem> ListArc<T> {
    /// Fails if the item already has a `ListArc`, for example in a list.
    pub fn try_from_arc(item: Arc<T>) -> Result<Self, Arc<T>> {
        match item.tracker().is_taken.swap(true, Ordering::Acquire) {
            true => Err(item),
            false => Ok(Self(item)),
        }
    }

    /// Gives up the right to queue the item.
    pub fn into_arc(self) -> Arc<T> {
        self.release();
        // SAFETY: `leak` passes on the reference of `self`.
        unsafe { Arc::from_raw(self.leak()) }
    }

    fn release(&self) {
        self.tracker().is_taken.store(false, Ordering::Release);
    }

    fn leak(self) -> *const T {
        Arc::as_ptr(&ManuallyDrop::new(self).0)
    }
}

impl<T: ListItem> Deref for ListArc<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: ListItem> Drop for ListArc<T> {
    fn drop(&mut self) {
        self.release();
    }
}

/// The queue.
///
/// # Invariants
///
/// `head` starts a null-terminated chain of leaked [`ListArc`]s, which the list owns. If the chain
/// is not empty, `tail` is its last item.
pub struct List<T: ListItem> {
    head: *const T,
    tail: *const T,
    items: PhantomData<ListArc<T>>,
}

// SAFETY: The list owns `Arc<T>`s, which are `Send` under these bounds.
unsafe impl<T: ListItem + Send + Sync> Send for List<T> {}

impl<T: ListItem> List<T> {
    /// An empty list.
    pub const fn new() -> Self {
        Self {
            head: ptr::null(),
            tail: ptr::null(),
            items: PhantomData,
        }
    }

    /// Whether the list has no items.
    pub fn is_empty(&self) -> bool {
        self.head.is_null()
    }

    /// Appends an item.
    pub fn push_back(&mut self, item: ListArc<T>) {
        item.links().next.set(ptr::null());
        let item = item.leak();
        if self.is_empty() {
            self.head = item;
        } else {
            // SAFETY: The list is not empty, so it owns a reference to `tail`.
            unsafe { &*self.tail }.links().next.set(item.cast());
        }
        self.tail = item;
    }

    /// Removes the first item.
    pub fn pop_front(&mut self) -> Option<ListArc<T>> {
        if self.is_empty() {
            return None;
        }
        // SAFETY: The list owns a reference to `head`, and unlinks the item below.
        let item = ListArc(unsafe { Arc::from_raw(self.head) });
        self.head = item.links().next.get().cast();
        Some(item)
    }
}

impl<T: ListItem> Default for List<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T: ListItem> Drop for List<T> {
    fn drop(&mut self) {
        while self.pop_front().is_some() {}
    }
}

/// Implements [`TryNewListArc`], which must be in scope.
#[macro_export]
macro_rules! impl_list_arc_safe {
    (impl ListArcSafe<0> for $type:ty { tracked_by $field:ident: $tracker:ty; }) => {
        // SAFETY: The method returns a fixed field of `self`.
        unsafe impl TryNewListArc for $type {
            fn tracker(&self) -> &$tracker {
                let _ = $crate::typed_offset!($field as $tracker);
                &self.$field
            }
        }
    };
}

/// Implements [`ListItem`].
#[macro_export]
macro_rules! impl_list_item {
    (impl ListItem<0> for $type:ty { using ListLinks { self.$field:ident }; }) => {
        // SAFETY: The method returns a fixed field of `self`.
        unsafe impl $crate::list::ListItem for $type {
            fn links(&self) -> &$crate::list::ListLinks {
                let _ = $crate::typed_offset!($field as $crate::list::ListLinks);
                &self.$field
            }
        }
    };
}

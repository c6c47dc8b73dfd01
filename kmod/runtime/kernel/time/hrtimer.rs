// SPDX-License-Identifier: GPL-2.0-only
//! Relative one-shot timers on the monotonic clock, inside an [`Arc`] (`include/linux/hrtimer.h`).

use core::marker::PhantomData;

use super::{Delta, Monotonic};
use crate::prelude::*;
use crate::sync::{Arc, ArcBorrow};
use crate::types::Opaque;

/// The mode of a timer whose expiry is given as a span on the clock `C`.
pub struct RelativeMode<C>(C);

/// The result of a callback.
pub enum HrTimerRestart {
    /// The timer stops.
    NoRestart,
}

/// An argument of callbacks that has no use here.
pub struct HrTimerCallbackContext<'a, T>(PhantomData<&'a T>);

/// The function of a timer.
pub trait HrTimerCallback: Sized {
    /// Always `Arc<Self>`.
    type Pointer<'a>;

    /// Runs in an interrupt.
    fn run(this: ArcBorrow<'_, Self>, context: HrTimerCallbackContext<'_, Self>) -> HrTimerRestart;
}

/// A type with a [`HrTimer`] field.
///
/// # Safety
///
/// `Self` must have a `HrTimer<Self>` at `OFFSET`.
pub unsafe trait HasHrTimer<Mode = RelativeMode<Monotonic>>: Send + Sync + 'static {
    /// The offset of the field.
    const OFFSET: usize;
}

/// An initialized `struct hrtimer` that runs the callback of `T`.
#[pin_data]
#[repr(transparent)]
pub struct HrTimer<T> {
    #[pin]
    raw: Opaque<bindings::hrtimer>,
    owner: PhantomData<fn(T) -> T>,
}

// SAFETY: A timer belongs to no task.
unsafe impl<T> Send for HrTimer<T> {}
// SAFETY: Starting and cancelling take the lock of the timer's base.
unsafe impl<T> Sync for HrTimer<T> {}

impl<T: HasHrTimer + HrTimerCallback> HrTimer<T> {
    /// A stopped timer.
    pub fn new() -> impl PinInit<Self> {
        pin_init!(Self {
            raw <- Opaque::ffi_init(|slot| {
                // SAFETY: `slot` is valid for writes.
                unsafe { bindings::rt_timer_init(slot, Some(Self::run)) }
            }),
            owner: PhantomData,
        })
    }

    /// # Safety
    ///
    /// `timer` must have been started by [`HrTimerPointer::start`], and must be expiring.
    unsafe extern "C" fn run(timer: *mut bindings::hrtimer) -> bindings::hrtimer_restart {
        let owner = timer.wrapping_byte_sub(T::OFFSET).cast();
        // SAFETY: The handle owns a reference, and waits for this callback before it drops that.
        let owner = unsafe { ArcBorrow::from_raw(owner) };
        let HrTimerRestart::NoRestart = T::run(owner, HrTimerCallbackContext(PhantomData));
        bindings::hrtimer_restart_HRTIMER_NORESTART
    }
}

/// A pointer whose timer can be started.
pub trait HrTimerPointer<T: HasHrTimer> {
    /// Starts or restarts the timer.
    fn start(self, after: Delta) -> ArcHrTimerHandle<T>;
}

impl<T: HasHrTimer> HrTimerPointer<T> for Arc<T> {
    fn start(self, after: Delta) -> ArcHrTimerHandle<T> {
        let handle = ArcHrTimerHandle(self);
        // SAFETY: The timer is initialized, and the handle keeps it alive until it is cancelled.
        unsafe { bindings::rt_timer_start(handle.timer(), after.as_nanos()) };
        handle
    }
}

/// A started timer.
pub trait HrTimerHandle {
    /// Stops the timer, and waits for a running callback. Returns whether the timer was active.
    fn cancel(&mut self) -> bool;
}

/// Keeps the owner of a started timer alive, and cancels the timer when dropped.
pub struct ArcHrTimerHandle<T: HasHrTimer>(Arc<T>);

impl<T: HasHrTimer> ArcHrTimerHandle<T> {
    fn timer(&self) -> *mut bindings::hrtimer {
        let owner = Arc::as_ptr(&self.0).cast_mut();
        owner.wrapping_byte_add(T::OFFSET).cast()
    }
}

impl<T: HasHrTimer> HrTimerHandle for ArcHrTimerHandle<T> {
    fn cancel(&mut self) -> bool {
        // SAFETY: The timer is initialized, and the handle keeps it alive.
        unsafe { bindings::hrtimer_cancel(self.timer()) != 0 }
    }
}

impl<T: HasHrTimer> Drop for ArcHrTimerHandle<T> {
    fn drop(&mut self) {
        self.cancel();
    }
}

/// Implements [`HasHrTimer`].
#[macro_export]
macro_rules! impl_has_hr_timer {
    (impl HasHrTimer<Self> for $type:ty { mode: $mode:ty, field: self.$field:ident }) => {
        // SAFETY: `typed_offset!` checks the type of the field.
        unsafe impl $crate::time::hrtimer::HasHrTimer<$mode> for $type {
            const OFFSET: usize =
                $crate::typed_offset!($field as $crate::time::hrtimer::HrTimer<Self>);
        }
    };
}

// SPDX-License-Identifier: GPL-2.0-only
//! Reference counts, locks, condition variables and atomics.

mod arc;
pub mod atomic;
mod condvar;
mod lock;
pub mod poll;
pub mod rcu;
mod set_once;

pub use self::arc::{Arc, ArcBorrow};
pub use self::condvar::{CondVar, CondVarTimeoutResult};
pub use self::lock::{GlobalMutex, Guard, Lock, LockClass, Mutex, MutexGuard, SpinLock};
pub use self::set_once::SetOnce;
pub use crate::global_lock;

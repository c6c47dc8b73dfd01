// SPDX-License-Identifier: GPL-2.0-only
//! The containers of the module's own runtime, built in user space for tests.

pub mod bindings;
#[cfg(test)]
mod tests;

#[path = "../kernel"]
mod shared {
    pub mod alloc;
    pub mod error;
    pub mod init;
    pub mod list;
    pub mod rbtree;
    pub mod str;
    pub mod types;

    /// The parts that need no scheduler.
    pub mod sync {
        mod arc;
        mod set_once;

        pub use self::arc::{Arc, ArcBorrow};
        pub use self::set_once::SetOnce;
    }
}

pub use shared::*;

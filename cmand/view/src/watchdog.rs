// SPDX-License-Identifier: GPL-2.0-only
//! The data of watchdog fencing that cmand carries between nodes.

mod disk;
mod driver;
mod lease;
pub mod marks;
mod terms;

pub use disk::DISK_TIMEOUT_S;
pub use disk::Disk;
pub use driver::Driver;
pub use driver::two_stage_expiry_ms;
pub use lease::Armed;
pub use lease::Lease;
pub use terms::Terms;

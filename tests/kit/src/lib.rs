// SPDX-License-Identifier: GPL-2.0-only
//! The deterministic parts that the simulators share.

mod group;
mod network;
mod queue;
mod random;

pub use group::{Delivery, Group, Order};
pub use network::Network;
pub use queue::{Queue, Slot};
pub use random::Random;

// SPDX-License-Identifier: GPL-2.0-only
//! The services: state machines on top of views and ordered messages.

pub(crate) mod absence;
#[cfg(feature = "serde")]
pub mod changes;
pub(crate) mod expulsion;
pub(crate) mod grants;
pub(crate) mod lease;
pub(crate) mod local_groups;
pub(crate) mod offers;
pub(crate) mod reconfig;
#[cfg(test)]
mod tests;
pub mod tokens;
pub(crate) mod victims;

// SPDX-License-Identifier: MIT OR Apache-2.0
//! Cluster locks and group services.
//!
//! A lock has no lease that could expire under its holder: a failed node is fenced before its locks
//! are granted again. Run `dlm_tool join apps` on each node, and then:
//!
//! ```no_run
//! use conclave::Lockspace;
//! use conclave::Mode;
//!
//! let guard = Lockspace::open("apps")?.lock("report", Mode::Exclusive, None)?;
//! println!("locked with token {}", guard.token(None)?);
//! drop(guard);
//! # Ok::<(), conclave::Error>(())
//! ```
//!
//! Start at [`Lockspace`], [`Election`] or [`group`]. A timeout of `None` waits indefinitely. The
//! feature `tokio` adds the `*_async` methods. `conclave-local run PROGRAM` runs a program without
//! a cluster.

mod election;
mod error;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
pub mod group;
mod lock;
mod paths;
mod quorum;
#[doc(hidden)]
pub mod steps;
mod token;
mod wait;

pub use election::Campaign;
pub use election::Election;
pub use election::Leader;
pub use election::Leadership;
pub use error::Error;
pub use error::Result;
pub use lock::Guard;
pub use lock::Lockspace;
pub use lock::Mode;
pub use lock::Options;
pub use lock::Owner;
pub use lock::Request;
pub use lock::Value;
pub use lock::disown_locks;
pub use quorum::QuorumWatch;
pub use token::Token;

/// Compiles the manual's examples.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/programming.md")]
struct Manual;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

// SPDX-License-Identifier: MIT OR Apache-2.0
//! Cluster locks and group services.

mod error;
mod paths;
mod quorum;
mod token;

pub use error::Error;
pub use error::Result;
pub use quorum::QuorumWatch;
pub use token::Token;

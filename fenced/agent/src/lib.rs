// SPDX-License-Identifier: GPL-2.0-only
//! Runs fence agents, parses their metadata, and turns the configuration into a fencing plan.
//!
//! Agents use the standard fence-agents protocol: the action and the options are `name=value`
//! lines on standard input, never arguments. Exit status 0 is success, 2 from `status` means that
//! the node is off, and anything else is a failure.
//!
//! [`run`] runs one agent, and [`Metadata`] lists its actions and options. A [`Method`] is one way
//! to fence a node, and a [`Course`] is the sequence of methods that one fencing operation tries.
//! [`Plan`] builds and validates the methods of all nodes.
//!
//! # Invariants
//! 1. A run ends when the agent's main process exits. Any processes that it started are killed.
//! 2. Secrets are passed only on the agent's standard input or, for its helpers, in its
//!    environment. They are scrubbed from its output.
//! 3. All power supplies of a node are off at the same time before it counts as fenced. The caller
//!    switches them on again.
//!
//! `fenced-core` decides which nodes are fenced and when, and which step runs next. `cmand-config`
//! parses the configuration.

mod course;
mod group;
mod helper;
mod input;
mod kind;
mod metadata;
mod method;
mod plan;
mod reservation;
mod run;
mod secrets;
mod stock;
mod target;
mod validation;

pub use course::Course;
pub use course::Level;
pub use course::Progress;
pub use course::Purpose;
pub use fence_device::Complaint;
pub use fence_device::RESERVATION;
pub use fence_device::SecretsError as PlanError;
pub use fence_device::Severity;
pub use fence_device::find;
pub use fence_device::search_path;
pub use fenced_core::Outcome;
pub use fenced_core::sequence::End;
pub use fenced_core::sequence::Role;
pub use helper::Helpers;
pub use helper::become_helper_if_asked;
pub use kind::Kind;
pub use metadata::Metadata;
pub use metadata::MetadataError;
pub use metadata::Parameter;
pub use method::Delay;
pub use method::Method;
pub use method::Step;
pub use plan::Check;
pub use plan::Device;
pub use plan::Plan;
pub use plan::Question;
pub use run::AgentCall;
pub use run::metadata;
pub use run::run;
pub use secrets::Source;

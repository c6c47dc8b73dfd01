// SPDX-License-Identifier: GPL-2.0-only
//! The JSON results of `status`, `join` and `leave`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;

/// The state of the DLM on this node.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
pub(crate) enum NodeStatus<'a> {
    /// Conclave's dlm_controld is running.
    Daemon {
        #[serde(flatten)]
        status: &'a dlm_controld_client::Status,
        /// DLM connections to the other nodes; empty with the in-tree module.
        wire: &'a [dlm_client::Node],
        /// How Conclave's module was built: `rust-for-linux` or `own-runtime`.
        #[serde(skip_serializing_if = "Option::is_none")]
        module_build: Option<String>,
        /// Lock read-ahead, for the lockspaces that have made a guess.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        read_ahead: BTreeMap<String, dlm_client::ReadAhead>,
        /// Health warnings from cmand.
        troubles: &'a [String],
    },
    /// The stock dlm_controld controls Conclave's module.
    Module {
        /// The state of the module.
        module: &'a dlm_client::Status,
        /// DLM connections to the other nodes.
        wire: &'a [dlm_client::Node],
        /// How the module was built: `rust-for-linux` or `own-runtime`.
        #[serde(skip_serializing_if = "Option::is_none")]
        module_build: Option<String>,
        /// Lock read-ahead, for the lockspaces that have made a guess.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        read_ahead: BTreeMap<String, dlm_client::ReadAhead>,
    },
}

/// A lockspace that this node has joined.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Joined<'a> {
    /// Name of the lockspace.
    pub(crate) lockspace: &'a str,
    /// Minor number of its device.
    pub(crate) minor: usize,
}

/// A lockspace that this node has left.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Left<'a> {
    /// Name of the lockspace.
    pub(crate) lockspace: &'a str,
}

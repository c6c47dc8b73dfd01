// SPDX-License-Identifier: GPL-2.0-only
//! The errors and warnings that `verify` finds on a node.

use schemars::JsonSchema;
use serde::Deserialize;
use serde::Serialize;

/// Something to correct.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Problem {
    /// Name of the node that has found it.
    node: String,
    /// Whether it keeps the cluster from being verified.
    pub(super) is_error: bool,
    /// What is wrong. It can quote a fence agent, so escape it.
    pub(super) message: String,
}

impl std::fmt::Display for Problem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let label = if self.is_error { "error" } else { "warning" };
        let line = cluster_cli::one_line(&format!("{}: {}", self.node, self.message));
        write!(f, "{label}: {line}")
    }
}

/// Collects the problems of one node.
#[derive(Debug)]
pub(super) struct Problems {
    node: String,
    all: Vec<Problem>,
}

impl Problems {
    pub(super) fn new(node: &str) -> Self {
        Self {
            node: node.to_owned(),
            all: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, is_error: bool, message: impl ToString) {
        let (node, message) = (self.node.clone(), message.to_string());
        let problem = Problem {
            node,
            is_error,
            message,
        };
        if !self.all.contains(&problem) {
            self.all.push(problem);
        }
    }

    pub(super) fn error(&mut self, message: impl ToString) {
        self.add(true, message);
    }

    pub(super) fn warning(&mut self, message: impl ToString) {
        self.add(false, message);
    }

    pub(super) fn has(&self, message: &str) -> bool {
        self.all.iter().any(|it| it.message == message)
    }

    pub(super) fn error_count(&self) -> usize {
        self.all.iter().filter(|it| it.is_error).count()
    }

    pub(super) fn into_vec(self) -> Vec<Problem> {
        self.all
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Errors and warnings about the fencing in a configuration.

/// A problem with how nodes are fenced, and its remedy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Complaint {
    /// Line of the configuration file, from 1; 0 if it is about no line.
    pub line: usize,
    /// The problem and its remedy, without secrets.
    pub message: String,
    /// The consequence.
    pub severity: Severity,
}

/// The consequence of a [`Complaint`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// A method cannot work.
    Error,
    /// Two nodes have the same call. The agent works, but on the wrong machine or on both.
    SharedCall,
    /// Fencing works with a restriction that the operator may have accepted.
    Warning,
}

impl Complaint {
    /// A complaint of [`Severity::Error`].
    #[must_use]
    pub fn error(line: usize, message: String) -> Self {
        Self {
            line,
            message,
            severity: Severity::Error,
        }
    }

    /// A complaint of [`Severity::Warning`].
    #[must_use]
    pub fn warning(line: usize, message: String) -> Self {
        Self {
            line,
            message,
            severity: Severity::Warning,
        }
    }

    /// The error for an agent that cannot be used, at the line of its first device.
    #[must_use]
    pub fn unusable_agent(line: usize, agent: &str, error: &str) -> Self {
        let remedy = "install it, or correct the device's agent setting";
        Self::error(line, format!("agent {agent}: {error}; {remedy}"))
    }

    /// Whether a candidate configuration is refused for it.
    #[must_use]
    pub fn refuses(&self) -> bool {
        self.severity != Severity::Warning
    }
}

impl std::fmt::Display for Complaint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { line, message, .. } = self;
        match line {
            0 => write!(f, "{message}"),
            line => write!(f, "line {line}: {message}"),
        }
    }
}

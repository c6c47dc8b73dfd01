// SPDX-License-Identifier: GPL-2.0-only
//! The one type of finding: of `health`, `verify`, `config check` and the procedures.
//!
//! Programs decide by the check and the subject. The message is only for people.

use cmand_client::health::Topic;
use schemars::JsonSchema;
use serde::Deserialize;
use serde::Serialize;

use super::Check;

/// A failed check. One check can fail several times, for example once for each link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// The check.
    #[serde(flatten)]
    pub check: Check,
    /// What to do about it.
    #[serde(default)]
    pub remedy: String,
    /// What is wrong. It can quote a fence agent, so escape it.
    pub message: String,
    /// The name of the other member that reports the problem; absent for this node's findings.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<String>,
    /// What the finding is about; absent if that is the reporting node or the whole cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<Subject>,
    /// The topic under which the other members learn of it, unless they find it themselves.
    #[serde(skip)]
    pub(super) topic: Option<Topic>,
}

/// What a finding is about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    /// A node, by name.
    Node(String),
    /// A link, by number.
    Link(u8),
    /// A fence device, by name.
    Device(String),
    /// A lockspace, by name.
    Lockspace(String),
    /// The reporting node's watchdog driver.
    WatchdogDriver,
    /// The reporting node's files, as opposed to its running daemons.
    Files,
}

impl Check {
    /// A failure of this check.
    #[must_use]
    pub fn fails(self, message: impl ToString) -> Finding {
        Finding {
            check: self,
            remedy: self.remedy.to_owned(),
            message: message.to_string(),
            peer: None,
            subject: None,
            topic: self.shared_as.first().copied(),
        }
    }
}

impl Finding {
    /// Replaces the check's general remedy.
    #[must_use]
    pub fn with_remedy(self, remedy: impl ToString) -> Self {
        Self {
            remedy: remedy.to_string(),
            ..self
        }
    }

    /// Keeps it from the other members, who find it themselves.
    pub(super) fn found_by_all(self) -> Self {
        Self {
            topic: None,
            ..self
        }
    }

    /// Shares it under another of its check's topics, which has its own remedy.
    pub(super) fn shared_as(self, topic: Topic) -> Self {
        Self {
            topic: Some(topic),
            ..self
        }
    }

    /// Makes it the finding of another member, where its remedy applies.
    pub(super) fn reported_by(self, peer: &str) -> Self {
        Self {
            remedy: format!("on {peer}, {}", self.remedy),
            message: format!("{peer} reports: {}", self.message),
            peer: Some(peer.to_owned()),
            topic: None,
            ..self
        }
    }

    /// The message as the reporting node shows it.
    pub(super) fn original_message(&self) -> &str {
        let prefix = self.peer.as_ref().map(|peer| format!("{peer} reports: "));
        let rest = prefix.and_then(|prefix| self.message.strip_prefix(&prefix));
        rest.unwrap_or(&self.message)
    }

    /// Sets the subject.
    #[must_use]
    pub fn about(self, subject: Subject) -> Self {
        Self {
            subject: Some(subject),
            ..self
        }
    }

    /// Sets the subject to a node.
    #[must_use]
    pub fn about_node(self, name: &str) -> Self {
        self.about(Subject::Node(name.to_owned()))
    }
}

impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Finding {}

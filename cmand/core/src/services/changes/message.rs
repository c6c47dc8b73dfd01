// SPDX-License-Identifier: GPL-2.0-only
//! The JSON messages that members broadcast in total order.

use crate::agreement;
use crate::rotation;

#[derive(serde::Serialize, serde::Deserialize)]
#[serde(untagged)]
pub(super) enum Message {
    /// [`agreement::Word::Present`] with a further field.
    Present { present: Presentation },
    /// About the configuration.
    Config(agreement::Word),
    /// About the cluster's key.
    Key { key: rotation::Word },
}

/// A member's file.
#[derive(serde::Serialize, serde::Deserialize)]
pub(super) struct Presentation {
    pub(super) text: String,
    /// See [`crate::precedence::Presented::is_tentative`].
    #[serde(default)]
    pub(super) tentative: bool,
}

impl Message {
    pub(super) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("strings and numbers can be written as JSON")
    }
}

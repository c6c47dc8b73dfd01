// SPDX-License-Identifier: GPL-2.0-only
//! The JSON messages that members broadcast in total order.

use crate::agreement;
use crate::rotation;

#[derive(serde::Serialize, serde::Deserialize)]
#[serde(untagged)]
pub(super) enum Message {
    /// [`agreement::Word::Present`] with a field that release 0.1.0 neither sends nor reads.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_presentation_is_understood_across_releases() {
        let text = "file".to_owned();
        let old = agreement::Word::Present { text: text.clone() };
        let bytes = serde_json::to_vec(&old).unwrap();
        let Ok(Message::Present { mut present }) = serde_json::from_slice(&bytes) else {
            panic!("no presentation")
        };
        assert!(!present.tentative && present.text == text);
        present.tentative = true;
        let new = Message::Present { present }.encode();
        assert_eq!(old, serde_json::from_slice(&new).unwrap());
    }
}

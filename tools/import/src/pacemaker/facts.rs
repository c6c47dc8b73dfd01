// SPDX-License-Identifier: GPL-2.0-only
//! What a cluster that leaves fencing to Pacemaker must know about its CIB.

use super::properties;
use super::survey;
use crate::remarks::Remarks;

/// The settings of a CIB that can make a cluster unsafe without corosync.
#[derive(Debug, Default)]
pub struct CibFacts {
    /// `no-quorum-policy` in lower case, if it is set.
    pub quorum_policy: Option<String>,
    /// Whether a resource runs dlm_controld.
    pub has_controld: bool,
}

impl CibFacts {
    /// Reads a CIB. Returns `None` if it is malformed.
    #[must_use]
    pub fn read(cib: &[u8]) -> Option<Self> {
        let root = super::parse(cib).ok()?;
        let configuration = root.named("configuration").next()?;
        let settings = properties::pairs(configuration, &mut Remarks::default()).settings;
        let policy = settings.get("no-quorum-policy");
        let primitives = survey::primitives(configuration);
        Some(Self {
            quorum_policy: policy.map(|item| item.peek().to_ascii_lowercase()),
            has_controld: primitives.into_iter().any(survey::is_controld),
        })
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Says which nodes a report covers.

use std::collections::BTreeMap;

use dlm_controld_client::blockers::Source;
use dlm_controld_core::NodeId;

/// The names of the configured nodes.
pub type Names = BTreeMap<NodeId, String>;

/// Why a node's answer is missing.
pub type Missing = BTreeMap<NodeId, &'static str>;

/// `problems` returns `None` for a node that has not answered.
pub fn sources(
    names: &Names,
    missing: &Missing,
    problems: impl Fn(NodeId) -> Option<Vec<String>>,
) -> Vec<Source> {
    let source = |(node, name): (&NodeId, &String)| {
        let reported = problems(*node);
        let mut problems = Vec::from_iter(missing.get(node).map(ToString::to_string));
        problems.extend(reported.iter().flatten().cloned());
        problems.dedup();
        Source {
            node: *node,
            name: name.clone(),
            answered: reported.is_some(),
            problems,
        }
    };
    names.iter().map(source).collect()
}

// SPDX-License-Identifier: GPL-2.0-only
//! The failed operator tests of each node.
//!
//! A device can have a different address or plug for each node, so neither its periodic check nor
//! a test of another node shows that such a failure is repaired.

use std::collections::BTreeMap;

use fenced_client::Answer;
use fenced_client::Tested;
use fenced_core::NodeId;

#[derive(Debug, Default)]
pub(crate) struct FailedTests(BTreeMap<NodeId, Vec<Tested>>);

impl FailedTests {
    /// Replaces the results for a node.
    pub(crate) fn record(&mut self, node: NodeId, tests: &[Tested]) {
        let failed = tests.iter().filter(|it| it.answer == Answer::Failed);
        self.0.insert(node, failed.cloned().collect());
    }

    /// Returns the error of a test of this device that has not passed since.
    pub(crate) fn check(&self, device: &str) -> Result<(), String> {
        let failed = self.0.values().flatten().find(|it| it.device == device);
        failed.map_or(Ok(()), |it| Err(it.failure.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_test_of_the_same_node_clears_a_failure() {
        let test = |answer| Tested {
            method: "power".into(),
            device: "pdu".into(),
            agent: "fence_apc".into(),
            action: "status".into(),
            answer,
            failure: "no such plug".into(),
            took_ms: 1,
        };
        let mut failed = FailedTests::default();
        failed.record(NodeId(2), &[test(Answer::On), test(Answer::Failed)]);
        failed.record(NodeId(3), &[test(Answer::On)]);
        assert_eq!(failed.check("pdu"), Err("no such plug".into()));
        assert_eq!(failed.check("bmc"), Ok(()));
        failed.record(NodeId(2), &[test(Answer::On)]);
        assert_eq!(failed.check("pdu"), Ok(()));
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! The rows that depend on what the simulator does not have: kinds of devices, and modules.

use std::collections::BTreeMap;

use cmand_client::NodeId;

use crate::report::FenceKind;
use crate::report::Method;
use crate::report::Report;
use crate::verify::table::Outcome;
use crate::verify::table::SingleFailure;
use crate::verify::table::Table;

/// The outcomes for n1, its power and link 0. Each method has its means, address and answer.
fn outcomes(
    methods: &[(Option<FenceKind>, &str, Option<bool>)],
    keys: &str,
) -> [Option<Outcome>; 3] {
    let node = |id| {
        format!(
            "[[node]]\nid = {id}\nname = 'n{id}'\naddress = '10.0.0.{id}'\nring1_addr = '10.0.1.{id}'\n"
        )
    };
    let config = &cmand_config::parse(&format!(
        "[cluster]\nname = 'a'\n{}{keys}",
        [1, 2, 3].map(node).concat()
    ))
    .unwrap();
    let methods = methods.iter().map(|&(means, place, answers)| Method {
        name: place.into(),
        kind: means,
        answers,
        took_ms: 0,
        asks_early: false,
        delay_ms: 0,
        limit_ms: 0,
        devices: [place.into()].into(),
        steps: Vec::new(),
    });
    let reports = &[1, 2, 3]
        .map(|id| {
            (
                NodeId(id),
                Report {
                    methods: [(NodeId(1), methods.clone().collect())].into(),
                    ..Report::default()
                },
            )
        })
        .into();
    let rows = Table {
        config,
        reports,
        stopped: &[],
        broken_links: &[],
        proofs: &BTreeMap::new(),
    }
    .rows();
    [
        SingleFailure::Node(NodeId(1)),
        SingleFailure::Power(NodeId(1)),
        SingleFailure::Link(0),
    ]
    .map(|kind| Some(rows.iter().find(|it| it.kind == kind)?.outcome))
}

#[test]
fn only_an_answering_device_that_outlives_the_failure_counts() {
    let [yes, no, unknown] = [Outcome::Continue, Outcome::Wait, Outcome::Unknown].map(Some);
    let power = |place, answers| (Some(FenceKind::Power), place, answers);
    let bmc = power("bmc", Some(true));
    assert_eq!(outcomes(&[bmc, bmc], ""), [yes, no, yes]);
    assert_eq!(
        outcomes(&[bmc, power("pdu", Some(true))], "wire = 'in-tree'"),
        [yes, yes, no]
    );
    assert_eq!(
        outcomes(&[bmc, power("pdu", Some(false))], ""),
        [yes, no, yes]
    );
    assert_eq!(outcomes(&[power("bmc", None)], ""), [unknown, no, yes]);
    assert_eq!(
        outcomes(&[(None, "kdump", Some(true))], ""),
        [no, None, yes]
    );
}

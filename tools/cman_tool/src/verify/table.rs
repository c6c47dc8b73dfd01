// SPDX-License-Identifier: GPL-2.0-only
//! What the failure of each node, each link and the witness would cause, as a pure function.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::io::Write;
use std::time::Duration;

use cmand_client::NodeId;
use cmand_config::Config;
use cmand_config::Node;
use cmand_quorum::Survival;
use cmand_quorum::Ties;
use schemars::JsonSchema;
use serde::Serialize;

use super::node::Report;

/// The effect of one failure.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Row {
    /// What fails: `node NAME`, `link NUMBER` or `witness`.
    failure: String,
    /// Whether the cluster continues.
    survived: bool,
    /// Whether the configuration has the redundancy to survive it. A single link has none.
    promised: bool,
    /// Milliseconds until the cluster reacts, at most. A fence agent's own time follows.
    after_ms: u64,
    /// What happens.
    effect: String,
}

impl Row {
    pub(super) fn is_as_promised(&self) -> bool {
        self.survived || !self.promised
    }
}

/// `reports` lacks the nodes that could not be checked, and the stopped ones of a running cluster.
pub(super) fn rows(
    config: &Config,
    reports: &BTreeMap<u32, Report>,
    broken_links: &[u8],
) -> Vec<Row> {
    let members = Vec::from_iter(reports.keys().copied().map(NodeId));
    let margins = config.margins(&members, |it| reports[&it.0].reaches_witness);
    let mut rows = Vec::new();
    for (id, survival) in margins.losses {
        rows.extend(
            config
                .node(id.0)
                .map(|node| of_node(config, node, survival, reports)),
        );
    }
    let links = BTreeSet::from_iter(config.nodes.iter().flat_map(Node::addresses).map(|it| it.0));
    if config.nodes.len() > 1 {
        rows.extend(
            links
                .iter()
                .map(|link| of_link(config, *link, &links, broken_links)),
        );
    }
    if config.quorum.witness.is_some() {
        rows.push(Row {
            failure: "witness".to_owned(),
            survived: true,
            promised: true,
            after_ms: 0,
            effect: "nothing changes; a tie would wait until it is back".to_owned(),
        });
    }
    rows
}

fn of_node(
    config: &Config,
    node: &Node,
    survival: Option<Survival>,
    reports: &BTreeMap<u32, Report>,
) -> Row {
    let can_fence = |(id, it): (&u32, &Report)| *id != node.id && it.can_fence.contains(&node.id);
    let watchdog = config
        .watchdog
        .as_ref()
        .zip(reports[&node.id].watchdog_wait_ms);
    let mut after_ms = u64::from(config.cluster.detection_ms);
    let fencing = if !config.fence.enabled {
        Some("other software must fence it".to_owned())
    } else if reports.iter().any(can_fence) {
        after_ms += u64::from(config.fence.post_fail_delay_ms);
        Some("its fence device fences it".to_owned())
    } else {
        watchdog.map(|(it, wait_ms)| {
            after_ms += wait_ms;
            format!("{} fencing resets it", it.method())
        })
    };
    if survival == Some(Survival::AfterFencing) {
        let turns = reports.values().filter_map(|it| it.turn_ms.get(&node.id));
        after_ms += turns.max().unwrap_or(&0);
    }
    let effect = match (survival, &fencing) {
        (None, _) => "the cluster loses quorum, and stops".to_owned(),
        (Some(_), None) => "it cannot be fenced, so its locks stay blocked".to_owned(),
        (Some(Survival::AtOnce), Some(how)) => format!("{how}; the others continue"),
        (Some(Survival::AfterFencing), Some(how)) => {
            format!("{how}; then the other node continues")
        }
        (Some(Survival::WithWitness), Some(how)) => {
            format!("the witness lets the others continue; {how}")
        }
    };
    Row {
        failure: format!("node {}", node.name),
        survived: survival.is_some() && fencing.is_some(),
        promised: config.nodes.len() > 1,
        after_ms,
        effect,
    }
}

fn of_link(config: &Config, link: u8, links: &BTreeSet<u8>, broken: &[u8]) -> Row {
    let is_complete = |link: &u8| {
        config
            .nodes
            .iter()
            .all(|it| it.addresses().any(|it| it.0 == *link))
    };
    let others = Vec::from_iter(links.iter().filter(|it| **it != link && is_complete(it)));
    let spare = others.iter().find(|it| !broken.contains(it));
    let resets = config
        .watchdog
        .as_ref()
        .is_some_and(|it| it.disks.is_empty());
    let effect = match (spare, config.quorum_rule().ties) {
        (Some(spare), _) => format!("traffic moves to link {spare}"),
        (None, Ties::Fencing) => "one node fences the other, if it reaches the device".to_owned(),
        (None, Ties::Witness(_) | Ties::Breaker(_)) if config.nodes.len() == 2 => {
            "one node continues, and fences the other".to_owned()
        }
        (None, _) if resets => "every node without quorum is reset by its watchdog".to_owned(),
        (None, _) => "the nodes without quorum wait until it returns".to_owned(),
    };
    Row {
        failure: format!("link {link}"),
        survived: spare.is_some(),
        promised: !others.is_empty(),
        after_ms: config.cluster.detection_ms.into(),
        effect,
    }
}

pub(super) fn render(out: &mut impl Write, rows: &[Row]) -> std::io::Result<()> {
    let width = rows
        .iter()
        .map(|it| it.failure.len())
        .fold("Failure".len(), usize::max);
    writeln!(out, "{:width$}  Survived   After  Effect", "Failure")?;
    for Row {
        failure,
        survived,
        promised,
        after_ms,
        effect,
    } in rows
    {
        let survived = match (survived, promised) {
            (true, _) => "yes",
            (false, true) => "NO",
            (false, false) => "no spare",
        };
        let seconds = Duration::from_millis(*after_ms).as_secs_f64();
        writeln!(
            out,
            "{failure:width$}  {survived:8} {seconds:5.1} s  {effect}"
        )?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two links, and nodes that can each fence the listed ones.
    fn table(can_fence: &[&[u32]], broken: &[u8]) -> String {
        let mut text = "[cluster]\nname = 'a'\n".to_owned();
        for id in 1..=3 {
            text += &format!(
                "[[node]]\nid = {id}\nname = 'n{id}'\naddress = '192.0.2.{id}'\n\
                 ring1_addr = '198.51.100.{id}'\n"
            );
        }
        let report = |it: &&[u32]| Report {
            can_fence: it.to_vec(),
            ..Report::default()
        };
        let reports = (1..).zip(can_fence.iter().map(report)).collect();
        let mut out = Vec::new();
        render(
            &mut out,
            &rows(&cmand_config::parse(&text).unwrap(), &reports, broken),
        )
        .unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn a_failure_is_survived_with_quorum_fencing_and_a_working_link() {
        assert_eq!(
            table(&[&[2], &[1], &[]], &[1]),
            "Failure  Survived   After  Effect\n\
             node n1  yes        1.0 s  its fence device fences it; the others continue\n\
             node n2  yes        1.0 s  its fence device fences it; the others continue\n\
             node n3  NO         1.0 s  it cannot be fenced, so its locks stay blocked\n\
             link 0   NO         1.0 s  the nodes without quorum wait until it returns\n\
             link 1   yes        1.0 s  traffic moves to link 0\n"
        );
        assert!(table(&[&[2], &[1]], &[]).contains("node n1  NO         1.0 s  the cluster loses"));
    }
}

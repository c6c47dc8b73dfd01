// SPDX-License-Identifier: GPL-2.0-only
//! Turns what cmand says into text for people; knows no socket.

use std::io::Write;

use cmand_client::Membership;
use cmand_client::Node;
use cmand_client::Status;
use cmand_client::Witness;
use cmand_client::WitnessState;

/// Width of a time in the listing of nodes, `YYYY-MM-DD HH:MM:SS`.
const TIME_WIDTH: usize = 19;

/// The fields of `cman_tool status`, one a line, as scripts for cman read them.
pub(crate) fn status(out: &mut impl Write, status: &Status) -> std::io::Result<()> {
    let membership = match status.membership {
        Membership::Joining => "Joining",
        Membership::Member => "Cluster-Member",
        Membership::Leaving => "Leaving",
        Membership::Expelled => "Expelled",
    };
    let is_member = if status.membership == Membership::Member {
        "Yes"
    } else {
        "No"
    };
    let blocked = if status.quorate {
        ""
    } else {
        " Activity blocked"
    };
    writeln!(out, "Version: {}", status.version)?;
    // An inquorate view keeps unreachable members, whose protocol is unknown and counts as 1.
    if status.quorate && status.protocol < status.protocol_max {
        let (used, known) = (status.protocol, status.protocol_max);
        writeln!(
            out,
            "Protocol: {used} ({known} when all members are upgraded)"
        )?;
    }
    writeln!(out, "Config Version: {}", status.config_version)?;
    writeln!(out, "Cluster Name: {}", status.cluster)?;
    if !status.key.is_empty() {
        writeln!(out, "Key: {}", status.key)?;
    }
    writeln!(out, "Cluster Member: {is_member}")?;
    writeln!(out, "Cluster Generation: {}", status.view)?;
    writeln!(out, "Membership state: {membership}")?;
    writeln!(out, "Nodes: {}", status.members)?;
    writeln!(out, "Expected votes: {}", status.expected_votes)?;
    writeln!(out, "Total votes: {}", status.total_votes)?;
    writeln!(out, "Node votes: {}", status.node_votes)?;
    writeln!(out, "Quorum: {}{blocked}", status.quorum)?;
    witness(out, status.witness.as_ref())?;
    if let Some(driver) = &status.watchdog {
        writeln!(out, "Watchdog: {driver}")?;
    }
    if let Some(window) = &status.maintenance {
        writeln!(out, "Maintenance: {window}")?;
    }
    if !status.reason.is_empty() {
        writeln!(out, "Blocked because: {}", status.reason)?;
    }
    for foreign in &status.foreign {
        writeln!(out, "Not admitted: {foreign}")?;
    }
    for trouble in &status.troubles {
        writeln!(out, "Warning: {trouble}")?;
    }
    writeln!(out, "Active subsystems: {}", status.clients.len())?;
    writeln!(out, "Groups: {}", status.groups.join(" "))?;
    writeln!(out, "Node name: {}", status.name)?;
    writeln!(out, "Node ID: {}", status.node)?;
    let addresses = match status.addresses.as_slice() {
        [] => status.address.clone(),
        addresses => addresses.join(" "),
    };
    writeln!(out, "Node addresses: {addresses}")
}

/// The line about the witness, if there is one.
pub(crate) fn witness(out: &mut impl Write, witness: Option<&Witness>) -> std::io::Result<()> {
    let Some(Witness { address, state, .. }) = witness else {
        return Ok(());
    };
    let state = match state {
        WitnessState::Unknown => "unknown",
        WitnessState::Ready => "ready",
        WitnessState::Unreachable => "unreachable",
        WitnessState::Unusable => "unusable",
    };
    writeln!(out, "Witness: {address} {state}")
}

/// Explains the consequences of an accepted configuration.
pub(crate) fn accepted(out: &mut impl Write, beside: &[String]) -> std::io::Result<()> {
    writeln!(
        out,
        "configuration accepted: this node may bootstrap the cluster with it"
    )?;
    for foreign in beside {
        writeln!(
            out,
            "ignoring a node with a mismatched configuration: {foreign}"
        )?;
    }
    Ok(())
}

/// The listing of `cman_tool nodes`: a header, then one line per node.
pub(crate) fn nodes(
    out: &mut impl Write,
    nodes: &[Node],
    addresses: bool,
    time: &dyn Fn(u64) -> String,
) -> std::io::Result<()> {
    writeln!(out, "Node  Sts   Inc   Joined               Name")?;
    for node in nodes {
        let state = if node.member { 'M' } else { 'X' };
        let joined = node.joined_at.map(time).unwrap_or_default();
        writeln!(
            out,
            "{:>4}   {state}  {:>5}   {joined:TIME_WIDTH$}  {}",
            node.node.0, node.joined_view, node.name
        )?;
        if addresses {
            writeln!(out, "       Addresses: {} ", addresses_of(node).join(" "))?;
        }
    }
    Ok(())
}

/// The addresses of a node on all links.
pub(crate) fn addresses_of(node: &Node) -> Vec<&str> {
    let links = node.links.iter().map(|link| link.address.as_str());
    match links.collect::<Vec<&str>>() {
        links if links.is_empty() => vec![&node.address],
        links => links,
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use cmand_client::Incarnation;
    use cmand_client::Link;
    use cmand_client::LinkState;
    use cmand_client::NodeId;

    pub(crate) fn member() -> Status {
        Status {
            version: "0.5.0".into(),
            protocol: 1,
            protocol_max: 1,
            config_version: 7,
            cluster: "alpha".into(),
            key: "91bc03de".into(),
            node: NodeId(1),
            name: "n1".into(),
            address: "192.0.2.11".into(),
            addresses: vec!["192.0.2.11".into(), "2001:db8::11".into()],
            membership: Membership::Member,
            view: 148,
            members: 3,
            expected_votes: 3,
            total_votes: 3,
            node_votes: 1,
            quorum: 2,
            quorate: true,
            reason: String::new(),
            groups: vec!["dlm:controld".into(), "fence:default".into()],
            clients: vec!["fenced".into(), "dlm_controld".into()],
            foreign: Vec::new(),
            troubles: Vec::new(),
            longest_pause_ms: 3,
            maintenance: None,
            uninformed: Vec::new(),
            witness: None,
            watchdog: None,
            counters: [("sent".to_owned(), 7)].into(),
        }
    }

    fn alone() -> Status {
        Status {
            total_votes: 1,
            quorate: false,
            reason: "2 of 3 votes needed, 1 reachable: n2 has left, n3 unreachable for 1.3 s"
                .into(),
            foreign: vec!["n3 has a different configuration: the node addresses differ".into()],
            troubles: vec!["the lock wire to n2 is dead".into()],
            ..member()
        }
    }

    pub(crate) fn node(id: u32, joined_view: u64) -> Node {
        let member = joined_view != 0;
        Node {
            node: NodeId(id),
            name: format!("n{id}"),
            address: format!("192.0.2.1{id}"),
            votes: 1,
            member,
            heard: member,
            expelled: false,
            silent_ms: member.then_some(40),
            longest_silent_ms: if member { 170 } else { 0 },
            incarnation: member.then_some(Incarnation(7)),
            joined_view,
            joined_at: member.then_some(1_800_000_000),
            links: vec![Link {
                link: 0,
                address: format!("192.0.2.1{id}"),
                state: if member {
                    LinkState::Up
                } else {
                    LinkState::Down
                },
                used: true,
                silent_ms: member.then_some(40),
            }],
        }
    }

    fn text(render: impl FnOnce(&mut Vec<u8>) -> std::io::Result<()>) -> String {
        let mut out = Vec::new();
        render(&mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn status_is_as_under_review() {
        let got = text(|out| status(out, &member()));
        assert_eq!(got, include_str!("../fixtures/status.txt"));
        let got = text(|out| status(out, &alone()));
        assert_eq!(got, include_str!("../fixtures/status-alone.txt"));
    }

    #[test]
    fn only_a_quorate_node_reports_an_unfinished_upgrade() {
        for mut node in [member(), alone()] {
            node.protocol_max = 2;
            let got = text(|out| status(out, &node));
            assert_eq!(got.contains("Protocol: 1"), node.quorate, "{got}");
        }
    }

    #[test]
    fn nodes_are_as_under_review() {
        let list = [node(1, 140), node(2, 144), node(3, 0)];
        let time = |_| "2027-01-15 08:00:00".to_owned();
        let got = text(|out| nodes(out, &list, true, &time));
        assert_eq!(got, include_str!("../fixtures/nodes.txt"));
        let short = text(|out| nodes(out, &list, false, &time));
        assert_eq!(short.lines().count(), 4);
    }

    #[test]
    fn json_is_as_under_review() {
        let got = serde_json::to_string_pretty(&alone()).unwrap();
        assert_eq!(
            got,
            include_str!("../fixtures/status-alone.json").trim_end()
        );
        let got = serde_json::to_string_pretty(&[node(1, 140), node(3, 0)]).unwrap();
        assert_eq!(got, include_str!("../fixtures/nodes.json").trim_end());
    }
}

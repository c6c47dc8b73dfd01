// SPDX-License-Identifier: GPL-2.0-only
//! What the web page and `cman_tool top` show, as a pure function of an [`Observation`].
//!
//! All text is free of control characters and bounded in length. It can still contain markup.

mod sections;
pub mod storage;
mod text;

use cmand_client::LinkState;

use crate::daemon::Cause;
use crate::daemon::Unavailable;
use crate::health;
use crate::health::Finding;
use crate::health::Severity;
use crate::monitor::Observation;
use crate::monitor::Waits;
use crate::snapshot::Cmand;
use crate::snapshot::Snapshot;

pub use sections::Row;
pub use sections::Section;
pub use text::Text;
pub use text::Tone;

/// The cluster as one node sees it.
#[derive(Debug)]
pub struct Overview {
    /// The cluster's name.
    pub cluster: Text,
    /// The observing node and its view.
    pub origin: Text,
    /// Health, quorum, members and fencing at a glance.
    pub tiles: [Tile; 4],
    /// All configured nodes; empty if cmand does not answer.
    pub nodes: Vec<Node>,
    /// Storage, health, nodes, fencing, lockspaces, blockers and the timeline.
    pub sections: [Section; 7],
}

/// One headline.
#[derive(Debug)]
pub struct Tile {
    /// Its subject.
    pub label: &'static str,
    /// How good the state is.
    pub tone: Tone,
    /// The state in a word or two.
    pub value: Text,
    /// The figures behind it.
    pub detail: Text,
}

/// A node in the picture.
#[derive(Debug)]
pub struct Node {
    /// Its id in the configuration.
    pub id: u32,
    /// Its name.
    pub name: Text,
    /// Whether it is the observing node.
    pub is_local: bool,
    /// How good its state is.
    pub tone: Tone,
    /// Its state, such as `member`.
    pub state: &'static str,
    /// The links to it from the observing node, each with a description.
    pub links: Vec<(Tone, String)>,
}

impl Overview {
    /// `waits` is `None` while the report is being collected.
    #[must_use]
    pub fn new(observation: &Observation, waits: Option<&Waits>) -> Self {
        let snapshot = &observation.snapshot;
        let findings = health::merged(&health::check(snapshot), snapshot.node_name());
        let nodes = nodes(snapshot);
        let (cluster, origin) = match &snapshot.cmand {
            Ok(Cmand { status, .. }) => (
                status.cluster.as_str(),
                format!("seen from {}, view {}", status.name, status.view),
            ),
            Err(error) => ("Conclave", error.message.clone()),
        };
        let rows = nodes.iter().map(row);
        Self {
            cluster: Text::new(cluster),
            origin: Text::new(&origin),
            tiles: [
                tile("Health", Ok(summary(&findings))),
                tile("Quorum", snapshot.cmand.as_ref().map(quorum)),
                tile("Members", snapshot.cmand.as_ref().map(members)),
                tile("Fencing", fencing(snapshot)),
            ],
            sections: [
                storage::table(snapshot),
                sections::health(&findings),
                sections::nodes(snapshot, rows.collect()),
                sections::fencing(snapshot),
                sections::lockspaces(observation),
                sections::blockers(waits),
                sections::timeline(snapshot),
            ],
            nodes,
        }
    }
}

/// The tone, value and detail of a tile.
type Headline = (Tone, String, String);

fn tile(label: &'static str, headline: Result<Headline, &Unavailable>) -> Tile {
    let unknown = |error: &Unavailable| (Tone::Plain, "Unknown".into(), error.message.clone());
    let (tone, value, detail) = headline.unwrap_or_else(unknown);
    Tile {
        label,
        tone,
        value: Text::new(&value),
        detail: Text::new(&detail),
    }
}

fn summary(findings: &[Finding]) -> Headline {
    let severity = health::severity(findings);
    let value = match severity {
        Severity::Ok => "OK",
        Severity::Warning => "Warning",
        Severity::Critical => "Critical",
    };
    (
        severity.into(),
        value.into(),
        text::count(findings.len(), "problem"),
    )
}

fn quorum(Cmand { status, .. }: &Cmand) -> Headline {
    let (total, expected, needed) = (status.total_votes, status.expected_votes, status.quorum);
    let mut detail = format!("{total} of {expected} votes, {needed} needed");
    if let Some(witness) = &status.witness {
        detail += &format!("; witness {:?}", witness.state).to_lowercase();
    }
    match status.quorate {
        true => (Tone::Good, "Quorate".into(), detail),
        false => (Tone::Bad, "Inquorate".into(), detail),
    }
}

fn members(cmand: &Cmand) -> Headline {
    let all = cmand.nodes.len();
    let up = cmand
        .nodes
        .iter()
        .filter(|it| it.member && it.heard)
        .count();
    let margin = cmand.status.quorate.then_some(&cmand.health);
    let detail = margin.map(|it| format!("can lose {}", text::count(it.losses_survived, "node")));
    let tone = if up == all { Tone::Good } else { Tone::Warn };
    (tone, format!("{up} of {all}"), detail.unwrap_or_default())
}

fn fencing(snapshot: &Snapshot) -> Result<Headline, &Unavailable> {
    let health = snapshot.cmand.as_ref().ok().map(|cmand| &cmand.health);
    let fenced = match &snapshot.fenced {
        Err(it) if it.cause != Cause::Hung && health.is_some_and(|it| !it.fencing_enabled) => {
            return Ok((Tone::Plain, "Disabled".into(), String::new()));
        }
        fenced => fenced.as_ref()?,
    };
    let names = Vec::from_iter(fenced.victims().map(|it| it.name.as_str()));
    Ok(match names.is_empty() {
        true => (Tone::Good, "Idle".into(), "no victims".into()),
        false => (Tone::Bad, "Pending".into(), names.join(", ")),
    })
}

/// All configured nodes; none if cmand does not answer.
#[must_use]
pub fn nodes(snapshot: &Snapshot) -> Vec<Node> {
    let Ok(cmand) = &snapshot.cmand else {
        return Vec::new();
    };
    let nodes = cmand.nodes.iter();
    nodes.map(|one| node(snapshot, cmand, one)).collect()
}

fn node(snapshot: &Snapshot, cmand: &Cmand, node: &cmand_client::Node) -> Node {
    let mut victims = snapshot.fenced.iter().flat_map(|it| it.victims());
    let (tone, state) = match (node.member, node.heard) {
        _ if victims.any(|it| it.node == node.node) => (Tone::Bad, "to be fenced"),
        _ if node.expelled => (Tone::Bad, "expelled"),
        (true, true) => (Tone::Good, "member"),
        (false, true) => (Tone::Warn, "not a member"),
        (_, false) => (Tone::Bad, "unreachable"),
    };
    let link = |link: &cmand_client::Link| {
        let (tone, state) = match link.state {
            LinkState::Own => return None,
            LinkState::Up => (Tone::Good, "up"),
            LinkState::Unsteady => (Tone::Warn, "unsteady"),
            LinkState::Mute => (Tone::Bad, "outbound only"),
            LinkState::Deaf => (Tone::Bad, "inbound only"),
            LinkState::Down => (Tone::Bad, "down"),
        };
        let mut times = cmand.round_trips.iter().filter(|_| tone != Tone::Bad);
        let times = times.find(|it| (it.node, it.link) == (node.node, link.link));
        let time = times.and_then(|it| it.round_trips.smoothed_us);
        let time = time.map_or_else(String::new, |us| format!(" {:.2} ms", us as f64 / 1e3));
        Some((tone, format!("{}: {state}{time}", link.link)))
    };
    Node {
        id: node.node.0,
        name: Text::new(&node.name),
        is_local: node.node == cmand.status.node,
        tone,
        state,
        links: node.links.iter().filter_map(link).collect(),
    }
}

fn row(node: &Node) -> Row {
    let links = Vec::from_iter(node.links.iter().map(|it| it.1.as_str())).join(", ");
    let links = if node.is_local { "this node" } else { &links };
    let is_degraded = node.tone == Tone::Good && node.links.iter().any(|it| it.0 != Tone::Good);
    let tone = if is_degraded { Tone::Warn } else { node.tone };
    Row::new(tone, [&node.name, &node.id.to_string(), node.state, links])
}

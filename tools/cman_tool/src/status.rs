// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool status` and `node list`: the storage, its health, the members, and what to do.
//!
//! Scripts for cman search the fields that follow for words such as `Quorum` and `Nodes`, so no
//! label of the summary contains one.

use std::io;

use anyhow::Result;
use cluster_cli::Cell;
use cluster_cli::Colour;
use cluster_cli::Screen;
use cluster_cli::Table;
use cluster_cli::one_line;
use cluster_observe::Snapshot;
use cluster_observe::health;
use cluster_observe::health::Check;
use cluster_observe::health::Finding;
use cluster_observe::health::Subject;
use cluster_observe::overview;
use cluster_observe::overview::Tone;
use cluster_observe::snapshot::Cmand;
use cluster_rt::stand_in;

use crate::cmand;
use crate::health::paint_severity;
use crate::options::Options;
use crate::options::show;
use crate::render;

/// The summary has this many problems at most. The first is usually the cause of the others.
const PROBLEMS_MAX: usize = 3;

pub(crate) fn run(options: &Options) -> Result<u8> {
    show(options, &cmand::status(options)?, |out, status| {
        // The stand-in has no other daemons, and no health.
        if stand_in::directory().is_none() {
            summary(out, &options.snapshot())?;
        }
        render::status(out, status)
    })
}

pub(crate) fn list_nodes(options: &Options) -> Result<u8> {
    show(options, &cmand::nodes(options)?, |out, _| {
        node_table(out, &options.snapshot())
    })
}

/// Writes the lines above the fields, unless cmand has stopped answering.
pub(crate) fn summary(out: &mut impl Screen, snapshot: &Snapshot) -> io::Result<()> {
    let Ok(cmand) = &snapshot.cmand else {
        return Ok(());
    };
    let mut storage = Table::default();
    for (place, row) in overview::storage::rows(snapshot).iter().enumerate() {
        let label = if place == 0 { "Storage:" } else { "" };
        let [point, what, nodes, wait] = std::array::from_fn(|at| &*row.cells[at]);
        let wait = Cell::painted(colour(row.tone), wait);
        storage.push([label.into(), point.into(), what.into(), nodes.into(), wait]);
    }
    storage.write(out)?;
    let findings = health::merged(&health::check(snapshot), snapshot.node_name());
    write!(out, "Health:   ")?;
    paint_severity(out, health::severity(&findings))?;
    writeln!(out, " - {}", margin(cmand))?;

    let nodes = overview::nodes(snapshot);
    let (members, missing): (Vec<_>, Vec<_>) =
        nodes.iter().partition(|node| node.tone == Tone::Good);
    let members = Vec::from_iter(members.into_iter().map(name));
    if members.is_empty() {
        writeln!(out, "Members:  none")?;
    } else {
        writeln!(out, "Members:  {}", members.join(", "))?;
    }
    for alike in missing.chunk_by(|one, other| one.state == other.state) {
        let names = Vec::from_iter(alike.iter().copied().map(name)).join(", ");
        writeln!(out, "Missing:  {names}: {}", alike[0].state)?;
    }
    if let Some(awaited) = awaited(cmand, &findings) {
        writeln!(out, "Waiting:  for {}", one_line(&awaited))?;
    }

    let shown = &findings[..findings.len().min(PROBLEMS_MAX)];
    for alike in shown.chunk_by(|one, other| one.remedy == other.remedy) {
        for finding in alike {
            writeln!(out, "Problem:  {}", one_line(&finding.message))?;
        }
        writeln!(out, "  Next:   {}", one_line(&alike[0].remedy))?;
    }
    if findings.len() > PROBLEMS_MAX {
        let count = findings.len();
        writeln!(out, "`cman_tool health` shows all {count} problems.")?;
    }
    writeln!(out)
}

fn colour(tone: Tone) -> Colour {
    match tone {
        Tone::Good => Colour::Green,
        Tone::Plain | Tone::Warn => Colour::Yellow,
        Tone::Bad => Colour::Red,
    }
}

fn name(node: &overview::Node) -> String {
    if node.is_local {
        format!("{} (this node)", &*node.name)
    } else {
        node.name.to_string()
    }
}

fn margin(Cmand { status, health, .. }: &Cmand) -> String {
    let cluster = &status.cluster;
    if !status.quorate {
        return format!("this node of {cluster} is inquorate");
    }
    let margin = match health.losses_survived {
        0 => "with no node to spare".to_owned(),
        1 => "with 1 node to spare".to_owned(),
        count => format!("with {count} nodes to spare"),
    };
    format!("{cluster} is quorate, {margin}")
}

/// What must happen before locks are granted again.
fn awaited(cmand: &Cmand, findings: &[Finding]) -> Option<String> {
    let subjects = |check: Check| {
        let failed = findings.iter().filter(|finding| finding.check == check);
        let names = failed.filter_map(|finding| match &finding.subject {
            Some(Subject::Node(name) | Subject::Lockspace(name)) => Some(name.as_str()),
            Some(_) | None => None,
        });
        let names = Vec::from_iter(names).join(", ");
        (!names.is_empty()).then_some(names)
    };
    let is_paused = |node: &&cmand_client::Node| node.member && !node.heard;
    let paused = cmand.nodes.iter().find(is_paused);
    if let Some(node) = paused.filter(|_| cmand.status.maintenance.is_some()) {
        Some(format!("{}, during a maintenance window", node.name))
    } else if let Some(victims) = subjects(Check::FENCE_PENDING) {
        let also = if cmand.status.quorate {
            ""
        } else {
            "quorum, and "
        };
        Some(format!("{also}the fencing of {victims}"))
    } else if !cmand.status.quorate {
        Some("quorum".to_owned())
    } else {
        let lockspaces = subjects(Check::LOCKSPACE_RECOVERING)?;
        Some(format!("the recovery of {lockspaces}"))
    }
}

pub(crate) fn node_table(out: &mut impl Screen, snapshot: &Snapshot) -> io::Result<()> {
    let cmand = match &snapshot.cmand {
        Ok(cmand) => cmand,
        Err(error) => return Err(io::Error::other(error.message.clone())),
    };
    let nodes = overview::nodes(snapshot);
    let mut table = Table::default();
    table.push([
        "Name".into(),
        Cell::right("Id"),
        "State".into(),
        Cell::right("Votes"),
        "Addresses".into(),
    ]);
    for (node, details) in nodes.iter().zip(&cmand.nodes) {
        table.push([
            name(node).into(),
            Cell::right(node.id),
            Cell::painted(colour(node.tone), node.state),
            Cell::right(details.votes),
            render::addresses_of(details).join(" ").into(),
        ]);
    }
    table.write(out)
}

// SPDX-License-Identifier: GPL-2.0-only
//! The tables of the overview.

use cluster_rt::events::Kind;
use cluster_rt::text::duration;
use cmand_client::timeline::Step;
use dlm_controld_client::blockers::Line;
use dlm_controld_client::blockers::LineKind;
use fenced_client::How;
use fenced_client::TieWait;
use fenced_client::Wait;

use super::text::Text;
use super::text::Tone;
use crate::daemon::Unavailable;
use crate::health::Finding;
use crate::health::lockspace_problem;
use crate::monitor::Observation;
use crate::monitor::Waits;
use crate::snapshot::Fenced;
use crate::snapshot::Snapshot;

/// The most rows of a section.
const ROW_LIMIT: usize = 100;

/// How many completed fencing operations are shown.
const HISTORY: usize = 3;

/// A titled table.
#[derive(Debug)]
pub struct Section {
    /// One word.
    pub title: &'static str,
    /// A remark, such as why there are no rows; may be empty.
    pub note: Text,
    /// The column headings; empty if the rows explain themselves.
    pub columns: &'static [&'static str],
    /// The rows, all with the same number of cells.
    pub rows: Vec<Row>,
}

/// A row of a [`Section`].
#[derive(Debug)]
pub struct Row {
    /// How good the state is.
    pub tone: Tone,
    /// Its depth in a tree; 0 in a plain table.
    pub depth: usize,
    /// One text for each column.
    pub cells: Vec<Text>,
}

impl Row {
    pub(super) fn new<const N: usize>(tone: Tone, cells: [&str; N]) -> Self {
        Self {
            tone,
            depth: 0,
            cells: cells.map(Text::new).into(),
        }
    }
}

pub(super) fn section(
    title: &'static str,
    if_empty: &str,
    rows: Result<Vec<Row>, &Unavailable>,
) -> Section {
    let note = Text::new(&match rows.as_ref().map(Vec::len) {
        Err(error) => format!("{}.", error.message),
        Ok(0) => if_empty.to_owned(),
        Ok(1..=ROW_LIMIT) => String::new(),
        Ok(all) => format!("The first {ROW_LIMIT} of {all} lines."),
    });
    let mut rows = rows.unwrap_or_default();
    rows.truncate(ROW_LIMIT);
    Section {
        title,
        note,
        columns: &[],
        rows,
    }
}

pub(super) fn health(findings: &[Finding]) -> Section {
    let rows = findings.iter().map(|finding| {
        let remedy = format!("→ {}", finding.remedy);
        let cells = [finding.check.name, &finding.message, &remedy];
        Row::new(finding.check.severity.into(), cells)
    });
    section("Health", "All checks pass.", Ok(rows.collect()))
}

pub(super) fn nodes(snapshot: &Snapshot, rows: Vec<Row>) -> Section {
    Section {
        columns: &["Name", "Id", "State", "Links, round trip"],
        ..section("Nodes", "", snapshot.cmand.as_ref().map(|_| rows))
    }
}

pub(super) fn fencing(snapshot: &Snapshot) -> Section {
    let rows = |fenced: &Fenced| {
        let victims = fenced
            .victims()
            .map(|it| Row::new(Tone::Bad, [&it.name, &progress(&fenced.status, it)]));
        let history = fenced.history.iter().rev().take(HISTORY);
        victims
            .chain(history.map(|it| past(it, snapshot.time_ms)))
            .collect()
    };
    section(
        "Fencing",
        "No node has been fenced.",
        snapshot.fenced.as_ref().map(rows),
    )
}

fn progress(status: &fenced_client::Status, victim: &fenced_client::Node) -> String {
    let prefix = format!("{}: ", victim.name);
    let is_queued = ![0, victim.node.0].contains(&status.victim_now);
    let step = match (status.tie.as_ref().map(|it| it.wait), status.wait) {
        _ if is_queued => "waiting for its turn",
        _ if !status.doing.is_empty() => status.doing.trim_start_matches(&prefix),
        (Some(TieWait::Operator), _) => "waiting for an operator",
        (Some(TieWait::View), _) => "fenced, waiting for the new view",
        (Some(TieWait::Delay), _) | (None, Wait::Delay) => "waiting for the next attempt",
        (Some(TieWait::Fencing), _) | (None, Wait::Fencing) => "fencing is in progress",
        (None, Wait::Quorum) => "waiting for quorum",
        (None, Wait::None | Wait::Messages) => "waiting for the fence domain",
    };
    let reason = if victim.victim { &victim.reason } else { "tie" };
    match status.last_failure.strip_prefix(&prefix) {
        None => format!("must be fenced ({reason}); {step}"),
        Some(error) => format!("must be fenced ({reason}); {step}; last error: {error}"),
    }
}

fn past(past: &fenced_client::Past, now_ms: u64) -> Row {
    let mut text = match past.how {
        How::Agent if past.method.is_empty() => format!("fenced by {}", past.by),
        How::Agent => format!("fenced by {} with method {}", past.by, past.method),
        How::Member => "rebooted and rejoined".to_owned(),
        How::Override => format!("acknowledged by an operator on {}", past.by),
    };
    if past.at > 0 {
        let age = duration(now_ms.saturating_sub(past.at.saturating_mul(1000)));
        text += &format!(", {age} ago");
    }
    match past.refuted {
        true => Row::new(Tone::Bad, [&past.name, &(text + ", but kept running")]),
        false => Row::new(Tone::Good, [&past.name, &text]),
    }
}

pub(super) fn lockspaces(Observation { snapshot, module }: &Observation) -> Section {
    let row = |it: &dlm_controld_client::Lockspace| {
        let (tone, state) = match lockspace_problem(it) {
            Some((check, state)) => (check.severity.into(), state.trim_start_matches("is ")),
            None if it.stopped => (Tone::Warn, "stopped"),
            None => (Tone::Good, "running"),
        };
        let kernel = module.as_ref().and_then(|all| all.lockspaces.get(&it.name));
        let [members, locks, waiters] = [
            it.change.as_ref().map(|it| it.members.len() as u64),
            kernel.map(|it| it.0.locks),
            kernel.and_then(|it| Some(it.1.as_ref()?.waiters)),
        ]
        .map(|count| count.map_or("-".to_owned(), |it| it.to_string()));
        Row::new(tone, [&it.name, state, &members, &locks, &waiters])
    };
    let dlm = snapshot.dlm_controld.as_ref();
    let rows = dlm.map(|it| it.lockspaces.iter().map(row).collect());
    Section {
        columns: &["Name", "State", "Nodes", "Locks", "Waits"],
        ..section("Lockspaces", "This node has no lockspace.", rows)
    }
}

pub(super) fn blockers(waits: Option<&Waits>) -> Section {
    let Some(waits) = waits else {
        return section("Blockers", "Waiting for the report…", Ok(Vec::new()));
    };
    let row = |line: &Line| {
        let tone = match line.kind {
            LineKind::Stall | LineKind::Cycle => Tone::Bad,
            LineKind::Holder | LineKind::Unknown | LineKind::Warning => Tone::Warn,
            LineKind::Wait => Tone::Plain,
        };
        Row {
            depth: line.depth,
            ..Row::new(tone, [&line.text])
        }
    };
    let rows = waits.as_ref().map(|lines| {
        // Warnings name the nodes that did not answer, so the row limit must not cut them off.
        let mut lines = Vec::from_iter(lines);
        lines.sort_by_key(|it| it.kind != LineKind::Warning);
        lines.into_iter().map(row).collect()
    });
    section("Blockers", "No lock request is waiting.", rows)
}

pub(super) fn timeline(snapshot: &Snapshot) -> Section {
    let timeline = snapshot.cmand.as_ref().map(|it| it.timeline.as_ref());
    let rows = timeline.map(|it| it.iter().flat_map(|it| &it.steps).map(step).collect());
    let mut section = section("Timeline", "No failure is on record.", rows);
    section.columns = &["At", "Took", "Step"];
    if let Ok(Some(it)) = timeline {
        let failed = Vec::from_iter(it.failed.iter().map(|it| it.name.as_str())).join(", ");
        let age = duration(snapshot.time_ms.saturating_sub(it.time_ms));
        let mut note = format!("Last failure: {failed}, {age} ago. {}", &*section.note);
        if it.omitted > 0 {
            note += &format!(" Steps left out: {}.", it.omitted);
        }
        for node in &it.missing {
            note += &format!(" No report from {}.", node.name);
        }
        section.note = Text::new(&note);
    }
    section
}

fn step(
    Step {
        at_ms,
        took_ms,
        event,
    }: &Step,
) -> Row {
    let tone = if matches!(event.kind, Kind::FenceFailed | Kind::FenceMethodFailed) {
        Tone::Bad
    } else if matches!(event.kind, Kind::Fenced | Kind::RecoveryDone) {
        Tone::Good
    } else {
        Tone::Plain
    };
    let at = format!("{:.3} s", *at_ms as f64 / 1e3);
    Row::new(tone, [&at, &duration(*took_ms), &event.message])
}

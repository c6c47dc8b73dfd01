// SPDX-License-Identifier: GPL-2.0-only
//! A verification for people: the table, the findings, and a verdict that follows from both.

use std::io;
use std::time::Duration;

use cluster_cli::Cell;
use cluster_cli::Colour;
use cluster_cli::Screen;
use cluster_cli::Table;
use cluster_cli::one_line;
use cluster_observe::health::Check;
use cluster_observe::health::Finding;
use cluster_observe::health::Subject;

use super::Verification;
use super::table::Evidence;
use super::table::Outcome;
use super::table::Row;
use super::table::SingleFailure;
use crate::report::NodeProblem;

/// A finding that one or more nodes have made.
pub(crate) struct Group<'a> {
    pub(crate) is_error: bool,
    pub(crate) finding: &'a Finding,
    /// The nodes that have made it.
    reporters: Vec<&'a str>,
    /// The nodes that it is about.
    subjects: Vec<&'a str>,
}

/// Joins the problems that differ only in their nodes. The errors come first.
pub(crate) fn groups(problems: &[NodeProblem]) -> Vec<Group<'_>> {
    let mut groups: Vec<Group<'_>> = Vec::new();
    for problem in problems {
        let finding = &problem.finding;
        let known = groups.iter().position(|group| {
            group.is_error == problem.is_error
                && group.finding.check == finding.check
                && group.finding.message == finding.message
        });
        let place = known.unwrap_or(groups.len());
        if known.is_none() {
            groups.push(Group {
                is_error: problem.is_error,
                finding,
                reporters: Vec::new(),
                subjects: Vec::new(),
            });
        }
        groups[place].reporters.push(&problem.node);
        if let Some(Subject::Node(name)) = &finding.subject {
            groups[place].subjects.push(name);
        }
    }
    for group in &mut groups {
        for names in [&mut group.reporters, &mut group.subjects] {
            names.sort_unstable();
            names.dedup();
        }
    }
    groups.sort_by_key(|group| !group.is_error);
    groups
}

impl Group<'_> {
    pub(crate) fn label(&self) -> &'static str {
        if self.is_error { "error" } else { "warning" }
    }

    /// The nodes, the message and the code.
    pub(crate) fn text(&self) -> String {
        let Finding { check, message, .. } = self.finding;
        let reporters = self.reporters.join(", ");
        let prefix = if *check == Check::FENCE_DEVICE_FAILING && !self.subjects.is_empty() {
            format!("{reporters}: cannot fence {}: ", self.subjects.join(", "))
        } else if self.reporters == self.subjects {
            // The message names the node.
            String::new()
        } else {
            format!("{reporters}: ")
        };
        one_line(&format!("{prefix}{message} [{}]", check.name))
    }

    /// The remedy, and where it applies if that may not be here.
    pub(crate) fn advice(&self) -> String {
        format!("  Next: {}", one_line(&self.finding.remedy))
    }
}

impl Verification {
    /// Writes the text for people.
    pub fn write(&self, out: &mut impl Screen) -> io::Result<()> {
        self.write_table(out)?;
        writeln!(out)?;
        let groups = groups(&self.problems);
        for group in &groups {
            let colour = if group.is_error {
                Colour::Red
            } else {
                Colour::Yellow
            };
            out.paint(colour, group.label())?;
            writeln!(out, ": {}", group.text())?;
            writeln!(out, "{}", group.advice())?;
        }
        if !groups.is_empty() {
            writeln!(out)?;
        }
        self.write_verdict(out, groups.iter().filter(|group| group.is_error).count())
    }

    fn write_table(&self, out: &mut impl Screen) -> io::Result<()> {
        let mut table = Table::default();
        table.push([
            "Failure of".into(),
            "Survived".into(),
            Cell::right("Within"),
            "Fencing".into(),
            "What happens".into(),
        ]);
        for row in &self.failures {
            let (colour, survived) = match row.outcome {
                Outcome::Continue => (Colour::Green, "yes"),
                Outcome::Unknown => (Colour::Red, "UNKNOWN"),
                _ if row.promised => (Colour::Red, "NO"),
                Outcome::OneContinues | Outcome::Wait | Outcome::Reset => (Colour::Yellow, "no"),
            };
            let seconds = Duration::from_millis(row.after_ms).as_secs_f64();
            let within = if row.survived {
                format!("{seconds:.1} s")
            } else {
                "-".to_owned()
            };
            let fencing = match row.evidence {
                None => "-",
                Some(Evidence::Untested) => "untested",
                Some(Evidence::DeviceAnswers) => "responds",
                Some(Evidence::ResetProved) => "proved",
            };
            table.push([
                label(row).into(),
                Cell::painted(colour, survived),
                Cell::right(within),
                fencing.into(),
                Cell::from(&row.effect),
            ]);
        }
        table.write(out)?;
        for alike in self
            .failures
            .chunk_by(|one, other| one.off_after_ms == other.off_after_ms)
        {
            if let Some(time) = alike[0].off_after_ms.map(Duration::from_millis) {
                let names =
                    Vec::from_iter(alike.iter().map(|row| row.subject.as_str())).join(" or ");
                let seconds = time.as_secs_f64();
                writeln!(
                    out,
                    "If {names} is switched off, it is fenced after {seconds:.1} s."
                )?;
            }
        }
        Ok(())
    }

    fn write_verdict(&self, out: &mut impl Screen, error_count: usize) -> io::Result<()> {
        let lost = Vec::from_iter(self.failures.iter().filter(|row| !row.survived));
        write!(out, "Verdict: ")?;
        if !self.is_good() {
            out.paint(Colour::Red, "FAILED")?;
            match error_count {
                0 => writeln!(out, ".")?,
                1 => writeln!(out, ", with 1 error.")?,
                count => writeln!(out, ", with {count} errors.")?,
            }
            let mut unexpected = lost;
            unexpected.retain(|row| row.promised);
            if !unexpected.is_empty() {
                let labels = labels(&unexpected);
                writeln!(
                    out,
                    "The cluster might not survive the failure of {labels}."
                )?;
            }
            return Ok(());
        }
        let (subject, survives) = if self.is_stopped {
            out.paint(Colour::Yellow, "the cluster is stopped")?;
            writeln!(out, ", and its setup has no errors.")?;
            ("Once it runs, it", "should survive")
        } else {
            out.paint(Colour::Green, "no errors")?;
            writeln!(out, ".")?;
            ("The cluster", "survives")
        };
        let is_node = |row: &&Row| matches!(row.kind, SingleFailure::Node(_));
        if lost.is_empty() {
            return writeln!(out, "{subject} {survives} each failure in the table.");
        }
        if !lost.iter().any(is_node) {
            writeln!(out, "{subject} {survives} the crash of any one node.")?;
        }
        for alike in lost.chunk_by(|one, other| cure(one) == cure(other)) {
            writeln!(
                out,
                "It does not survive the failure of {}; that takes {}.",
                labels(alike),
                cure(alike[0])
            )?;
        }
        Ok(())
    }
}

fn label(row: &Row) -> String {
    match row.kind {
        SingleFailure::Power(_) => format!("{}'s power", row.subject),
        SingleFailure::Node(_) | SingleFailure::Link(_) | SingleFailure::Witness => {
            row.failure.clone()
        }
    }
}

fn labels(rows: &[&Row]) -> String {
    Vec::from_iter(rows.iter().map(|row| label(row))).join(" or ")
}

/// The redundancy that a cluster lacks if it does not promise to survive a failure.
fn cure(row: &Row) -> &'static str {
    match row.kind {
        SingleFailure::Node(_) | SingleFailure::Witness => "more nodes",
        SingleFailure::Power(_) => "a second fence method",
        SingleFailure::Link(_) => "a second network that the locks can use",
    }
}

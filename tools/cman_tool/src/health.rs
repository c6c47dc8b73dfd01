// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool health`, with the output and exit status of a monitoring plug-in.

mod jumbo;
mod notes;

use clap::Args;
use clap::builder::PossibleValuesParser;
use cluster_cli::Colour;
use cluster_cli::Screen;
use cluster_observe::Snapshot;
use cluster_observe::health;
use cluster_observe::health::Check;
use cluster_observe::health::Finding;
use cluster_observe::health::Severity;
use cmand_client::Driver;
use schemars::JsonSchema;
use serde::Serialize;

use crate::options::Options;
use crate::options::show;

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Skip these comma-separated checks
    #[arg(long, value_name = "CHECKS", value_delimiter = ',', hide_possible_values = true,
          value_parser = PossibleValuesParser::new(Check::ALL.iter().map(|check| check.name)))]
    ignore: Vec<String>,
}

/// The result of the health checks on this node.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Report {
    /// The highest severity among the failed checks.
    status: Severity,
    /// The failed checks, the critical ones first.
    checks: Vec<Finding>,
    /// This node's watchdog device, if it is armed.
    #[serde(skip_serializing_if = "Option::is_none")]
    watchdog: Option<Driver>,
    /// The name of this node.
    #[serde(skip)]
    node: String,
}

impl Report {
    pub(crate) fn new(snapshot: &Snapshot, ignored: &[String]) -> Self {
        let mut checks = health::check(snapshot);
        checks.retain(|finding| !ignored.iter().any(|name| name == finding.check.name));
        let cmand = snapshot.cmand.as_ref().ok();
        Self {
            status: health::severity(&checks),
            checks,
            watchdog: cmand.and_then(|cmand| cmand.status.watchdog.clone()),
            node: snapshot.node_name().to_owned(),
        }
    }
}

pub(crate) fn run(options: &Options, arguments: &Arguments) -> anyhow::Result<u8> {
    let snapshot = options.snapshot();
    let report = Report::new(&snapshot, &arguments.ignore);
    show(options, &report, |out, report| {
        render(out, report)?;
        if snapshot.cmand.is_ok() {
            notes::print(options, &snapshot, out)?;
        }
        Ok(())
    })?;
    Ok(report.status as u8)
}

fn colour(severity: Severity) -> Colour {
    match severity {
        Severity::Ok => Colour::Green,
        Severity::Warning => Colour::Yellow,
        Severity::Critical => Colour::Red,
    }
}

pub(crate) fn paint_severity(out: &mut impl Screen, severity: Severity) -> std::io::Result<()> {
    out.paint(colour(severity), &severity.name().to_uppercase())
}

/// In a plug-in's output, performance data follow a vertical bar.
fn escape(text: &str) -> String {
    cluster_cli::one_line(text).replace('|', "\\x7c")
}

pub(crate) fn render(out: &mut impl Screen, report: &Report) -> std::io::Result<()> {
    let findings = health::merged(&report.checks, &report.node);
    let groups = Vec::from_iter(findings.chunk_by(|one, other| one.check == other.check));
    let mut summary = Vec::from_iter(groups.iter().map(|group| group[0].check.name)).join(", ");
    if summary.is_empty() {
        summary += "all checks passed";
    }
    write!(out, "CLUSTER ")?;
    paint_severity(out, report.status)?;
    writeln!(out, " - {summary}")?;
    for group in groups {
        let check = group[0].check;
        out.paint(colour(check.severity), check.name)?;
        writeln!(out, " ({})", check.severity.name())?;
        for alike in group.chunk_by(|one, other| one.remedy == other.remedy) {
            for finding in alike {
                writeln!(out, "  {}", escape(&finding.message))?;
            }
            writeln!(out, "  Next: {}", escape(&alike[0].remedy))?;
        }
    }
    if let Some(driver) = &report.watchdog {
        writeln!(out, "Watchdog: {driver}")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_text_stays_text_in_both_formats() {
        let message = "a|b=1\nCLUSTER OK\u{1b}\u{9b}".to_owned();
        let report = Report {
            status: Severity::Critical,
            checks: vec![Check::ALL[0].fails(message)],
            watchdog: None,
            node: "n1".to_owned(),
        };
        let mut out = Vec::new();
        render(&mut out, &report).unwrap();
        cluster_cli::json(&mut out, &report).unwrap();
        let text = String::from_utf8(out).unwrap();
        assert_eq!(
            text.lines().nth(2),
            Some(r"  a\x7cb=1\nCLUSTER OK\u{1b}\u{9b}")
        );
        assert!(
            text.contains(r#""a|b=1\nCLUSTER OK\u001b\u009b""#),
            "{text}"
        );
    }
}

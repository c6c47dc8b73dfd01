// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool health`, with the output and exit status of a monitoring plug-in.

mod jumbo;
mod notes;

use std::io::Write;
use std::time::Duration;

use clap::Args;
use clap::builder::PossibleValuesParser;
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
          value_parser = PossibleValuesParser::new(Check::ALL.iter().map(|it| it.name)))]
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
}

pub(crate) fn run(options: &Options, arguments: &Arguments) -> anyhow::Result<u8> {
    let snapshot = Snapshot::take(&options.socket, Duration::from_secs(options.timeout));
    let mut checks = health::check(&snapshot);
    checks.retain(|it| !arguments.ignore.iter().any(|name| name == it.check.name));
    let status = health::severity(&checks);
    let is_answering = snapshot.cmand.is_ok();
    let watchdog = snapshot.cmand.ok().and_then(|it| it.status.watchdog);
    show(
        options,
        &Report {
            status,
            checks,
            watchdog,
        },
        |out, report| {
            render(out, report)?;
            if is_answering {
                notes::print(options, out)?;
            }
            Ok(())
        },
    )?;
    Ok(status as u8)
}

fn render(out: &mut impl Write, report: &Report) -> std::io::Result<()> {
    let groups = || report.checks.chunk_by(|a, b| a.check == b.check);
    let mut summary = Vec::from_iter(groups().map(|it| it[0].check.name)).join(", ");
    if summary.is_empty() {
        summary += "all checks passed";
    }
    writeln!(
        out,
        "CLUSTER {} - {summary}",
        report.status.name().to_uppercase()
    )?;
    for group in groups() {
        let check = group[0].check;
        writeln!(out, "{} ({})", check.name, check.severity.name())?;
        for finding in group {
            // In a plug-in's output, performance data follow a vertical bar.
            let message = cluster_cli::one_line(&finding.message).replace('|', "\\x7c");
            writeln!(out, "  {message}")?;
        }
        writeln!(out, "  Remedy: {}", check.remedy)?;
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
        };
        let mut out = Vec::new();
        render(&mut out, &report).unwrap();
        cluster_cli::json(&mut out, &report).unwrap();
        let text = String::from_utf8(out).unwrap();
        assert_eq!(
            text.lines().nth(2),
            Some(r"  a\x7cb=1\nCLUSTER OK\x1b\xc2\x9b")
        );
        assert!(
            text.contains(r#""a|b=1\nCLUSTER OK\u001b\u009b""#),
            "{text}"
        );
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! `dlm_tool trace`: how long this node waits for each resource, and how long it holds it.
//!
//! The events come from the tracepoints that both lock managers have; `tally` adds them up.

pub(crate) mod tally;

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use cluster_bpf::LockTrace;
use cluster_cli::json;
use cluster_cli::tell;
use cluster_rt::stand_in;
use nix::sys::signal::SigSet;
use nix::sys::signal::Signal;
use nix::sys::signalfd::SfdFlags;
use nix::sys::signalfd::SignalFd;
use nix::time::ClockId;

use self::tally::Report;
use self::tally::Tally;

/// One directory for each lockspace of the kernel.
const LOCKSPACES: &str = "/sys/kernel/dlm";

/// Time between two readings. The kernel keeps 80,000 events meanwhile.
const PAUSE: Duration = Duration::from_millis(20);

#[derive(Debug, Args)]
pub(crate) struct Trace {
    /// Lockspace name
    name: String,
    /// Duration of the trace; Ctrl-C stops it early
    #[arg(long, value_name = "SECONDS", default_value_t = 10)]
    seconds: u32,
    /// Number of resources to show, longest waits first
    #[arg(long, value_name = "COUNT", default_value_t = 20)]
    top: usize,
}

/// Traces a lockspace and prints the result.
pub(crate) fn run(out: &mut impl Write, how: &Trace, is_json: bool) -> anyhow::Result<()> {
    stand_in::refuse("the kernel's lockspaces")?;
    let Trace { name, seconds, top } = how;
    let path = Path::new(LOCKSPACES).join(name).join("id");
    let Ok(id) = std::fs::read_to_string(&path) else {
        return crate::no_lockspace(name);
    };
    let id = id.trim().parse();
    let id = id.with_context(|| format!("reading {}", path.display()))?;
    let signals = SigSet::from_iter([Signal::SIGINT, Signal::SIGTERM]);
    signals.thread_block()?;
    let signals = SignalFd::with_flags(&signals, SfdFlags::SFD_NONBLOCK)?;
    let trace = LockTrace::start(id).with_context(|| format!("tracing lockspace {name:?}"))?;
    tell(&format!(
        "tracing lockspace {name:?} for {seconds} s, or until Ctrl-C\n"
    ));
    let now = || ClockId::CLOCK_BOOTTIME.now().map(Duration::from);
    let end = now()? + Duration::from_secs((*seconds).into());
    let mut tally = Tally::default();
    let mut is_over = false;
    while !is_over {
        std::thread::sleep(PAUSE);
        is_over = now()? >= end || signals.read_signal()?.is_some();
        trace.read(|event| tally.add(event))?;
    }
    let report = tally.report(now()?, *top, trace.lost());
    if is_json {
        return json(out, &report);
    }
    Ok(render(out, &report)?)
}

fn render(out: &mut impl Write, report: &Report) -> std::io::Result<()> {
    writeln!(
        out,
        "requests refused waiting   wait_ms       max   hold_ms       max  basts  resource"
    )?;
    for row in &report.resources {
        let sums = &row.sums;
        write!(
            out,
            "{:8} {:7} {:7}",
            sums.requests, sums.refused, sums.waiting
        )?;
        for us in [
            sums.wait.total_us,
            sums.wait.max_us,
            sums.hold.total_us,
            sums.hold.max_us,
        ] {
            write!(out, " {:9.2}", us as f64 / 1000.0)?;
        }
        writeln!(out, " {:6}  \"{}\"", sums.basts, row.name)?;
    }
    if report.more > 0 {
        writeln!(
            out,
            "{} more not shown; raise --top to see all resources",
            report.more
        )?;
    }
    if report.lost > 0 {
        let lost = report.lost;
        writeln!(
            out,
            "{lost} events were lost, so counts and times may be wrong"
        )?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use cluster_bpf::LockEvent;
    use cluster_bpf::LockStep::*;

    use super::*;

    #[test]
    fn waits_and_holds_are_added_up_by_resource() {
        let mut tally = Tally::default();
        for (at_ms, resource, lock, step) in [
            // Asked for before the trace began.
            (0, "attic", 9, Completed(0)),
            (0, "door", 1, Asked(5)),
            // EBUSY: the first request goes on.
            (1, "door", 1, Asked(3)),
            (1, "door", 1, Returned(-16)),
            (30, "door", 1, Completed(0)),
            (35, "door", 1, Blocking),
            (40, "door", 1, Asked(0)),
            (41, "door", 1, Completed(0)),
            // The in-tree module gives an id away before its unlock is told.
            (50, "door", 1, Asked(3)),
            (51, "door", 1, Completed(-0x10002)),
            (52, "door", 1, Completed(0)),
            (60, "a\x1b", 2, Asked(5)),
            (60, "a\x1b", 2, Returned(-11)),
            (61, "a\x1b", 2, Completed(-11)),
            (80, "a\x1b", 3, Asked(5)),
        ] {
            let (at, resource) = (Duration::from_millis(at_ms), resource.as_bytes());
            tally.add(LockEvent {
                at,
                lock,
                step,
                resource,
            });
        }
        let report = tally.report(Duration::from_millis(100), 2, 7);
        let mut text = Vec::new();
        render(&mut text, &report).unwrap();
        assert_eq!(
            String::from_utf8(text).unwrap(),
            include_str!("../fixtures/trace.txt")
        );
        let json = serde_json::to_string_pretty(&report).unwrap();
        assert_eq!(json, include_str!("../fixtures/trace.json").trim_end());
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool events`: prints the event stream, one line for each event.

use std::io::Write;
use std::time::Duration;

use anyhow::ensure;
use cluster_cli::Output;
use cluster_cli::local_time;
use cluster_observe::stream;
use cluster_observe::stream::Stream;
use cluster_rt::exit;

use crate::options::Options;

pub(crate) fn run(options: &Options, follow: bool, out: &mut Output) -> anyhow::Result<u8> {
    let mut stream = Stream::new(&options.socket, Duration::from_secs(options.timeout));
    // Each conversion to local time starts a process.
    let mut converted_second = u64::MAX;
    let mut time = String::new();
    while out.is_read() {
        for entry in stream.poll() {
            if options.json {
                let json = serde_json::to_string(&entry)?;
                let line = cluster_rt::text::printable_source(&json);
                writeln!(out, "{line}")?;
                continue;
            }
            let second = entry.record.time_ms / 1000;
            let ms = entry.record.time_ms % 1000;
            if converted_second != second {
                time = local_time(second);
                converted_second = second;
            }
            let daemon = entry.daemon.name();
            let kind = entry.record.event.kind;
            let message = cluster_cli::one_line(&entry.record.event.message);
            writeln!(out, "{time}.{ms:03} {daemon:12} {kind:19} {message}")?;
        }
        if !follow {
            ensure!(
                stream.is_connected(),
                "cannot read any daemon's events; see `cman_tool health`"
            );
            break;
        }
        std::thread::sleep(stream::INTERVAL);
    }
    Ok(exit::OK)
}

// SPDX-License-Identifier: GPL-2.0-only
//! `fence_tool join`: for scripts that let a node into the fence domain and wait until it is in.
//!
//! fenced joins by itself when it starts, so nothing is asked for here; this looks and waits.

use std::time::Duration;
use std::time::Instant;

use anyhow::bail;
use clap::builder::RangedI64ValueParser;
use cluster_cli::tell;
use cluster_rt::stand_in;
use fenced_client::Wait;

use crate::Options;
use crate::limit;
use crate::status;

/// How often it is looked.
const PAUSE: Duration = Duration::from_millis(200);

/// A day at most, or -1.
fn seconds() -> RangedI64ValueParser {
    RangedI64ValueParser::new().range(-1..=86_400)
}

/// How long to wait for each thing, in seconds; -1: for ever.
#[derive(Debug, clap::Args)]
pub(crate) struct Limits {
    /// Seconds to wait for fenced to respond; -1 waits forever
    #[arg(short = 't', long, value_name = "SECONDS", default_value_t = 0,
          allow_negative_numbers = true, value_parser = seconds())]
    start: i64,
    /// Then wait this long for quorum; continue on timeout
    #[arg(short = 'q', long, value_name = "SECONDS", default_value_t = 0,
          allow_negative_numbers = true, value_parser = seconds())]
    quorate: i64,
    /// Then wait this long for all nodes to be members; continue on timeout
    #[arg(short = 'm', long, value_name = "SECONDS", default_value_t = 0,
          allow_negative_numbers = true, value_parser = seconds())]
    members: i64,
    /// Then wait this long to join the domain; fail on timeout
    #[arg(short = 'w', long, value_name = "SECONDS", default_value_t = 0,
          allow_negative_numbers = true, value_parser = seconds())]
    wait: i64,
}

/// Waits as asked.
pub(crate) fn join(options: &Options, limits: &Limits) -> anyhow::Result<()> {
    let Limits {
        start,
        quorate,
        members,
        wait,
    } = limits;
    // Waiting would not end this refusal.
    stand_in::protect(&options.socket)?;
    if !is_in_time(*start, || Ok(status(options).is_ok()))? {
        // Says why.
        status(options)?;
    }
    let quorum = || Ok(cluster(options)?.quorate);
    if *quorate != 0 && !is_in_time(*quorate, quorum)? {
        tell("fence_tool: the cluster is not quorate yet; continuing\n");
    }
    let all = || Ok(status(options)?.nodes.iter().all(|node| node.member));
    if *members != 0 && !is_in_time(*members, all)? {
        tell("fence_tool: not all nodes are members yet; continuing\n");
    }
    let is_in = || Ok(status(options)?.wait != Wait::Messages);
    if *wait != 0 && !is_in_time(*wait, is_in)? {
        bail!(
            "this node has not joined the fence domain after {wait} s; check quorum with \
             `cman_tool status`"
        );
    }
    Ok(())
}

/// Whether something is so within a time.
fn is_in_time(limit_s: i64, is_so: impl Fn() -> anyhow::Result<bool>) -> anyhow::Result<bool> {
    let limit = u64::try_from(limit_s).ok().map(Duration::from_secs);
    let begun = Instant::now();
    loop {
        if is_so()? {
            return Ok(true);
        }
        if limit.is_some_and(|limit| begun.elapsed() >= limit) {
            return Ok(false);
        }
        std::thread::sleep(PAUSE);
    }
}

/// The status of cmand; its socket is beside that of fenced.
fn cluster(options: &Options) -> anyhow::Result<cmand_client::Status> {
    let socket = options.socket.with_file_name("cmand.sock");
    let request = cmand_client::Request::Status;
    let reply = cmand_client::call_within(&socket, limit(options), &request)?;
    let cmand_client::Reply::Status(status) = reply else {
        bail!("the reply of cmand does not fit the request; finish this node's upgrade");
    };
    Ok(*status)
}

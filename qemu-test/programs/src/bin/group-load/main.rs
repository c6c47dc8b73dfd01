// SPDX-License-Identifier: GPL-2.0-only
//! A load generator for benchmarks of cmand's group messages. `cpgload` is its corosync equivalent.
//!
//! ```text
//! group-load latency COUNT    sends one message at a time and waits for its delivery; prints the
//!                             median and the 90th percentile in µs, as "P50 P90"
//! group-load rate SECONDS     sends as fast as possible; prints the messages delivered per second
//! group-load witness SECONDS  pings witnessd for the tokens on standard input; prints the count
//! ```
//! Messages are 64 bytes long. The exit status is 0 if the results were printed.

mod witness;

use std::io::Write;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;
use std::time::Instant;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use cluster_rt::client::ServerFrame;
use cmand_client::Connection;
use cmand_client::Event;
use cmand_client::Reply;
use cmand_client::Request;

const GROUP: &str = "load";

/// Bytes of a message.
const LENGTH: usize = 64;

/// Messages on their way at once: enough to keep every node busy. The limit of cmand is in the
/// thousands.
const WINDOW: u64 = 512;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match run(&args).await {
        Ok(line) => {
            let _ = writeln!(std::io::stdout(), "{line}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "group-load: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn run(args: &[String]) -> Result<String> {
    let [what, count] = args else {
        bail!("usage: group-load latency COUNT | rate SECONDS | witness SECONDS");
    };
    let count: u32 = count.parse().context("a number is needed")?;
    if what == "witness" {
        return witness::idle(count);
    }
    let mut member = Member::join().await?;
    match what.as_str() {
        "latency" if count > 0 => member.latency(count).await,
        "rate" if count > 0 => member.rate(Duration::from_secs(count.into())).await,
        _ => bail!("nothing is known of {what:?} {count}"),
    }
}

/// This node's member of the group.
struct Member {
    connection: Connection,
}

impl Member {
    async fn join() -> Result<Self> {
        let connection = cmand_client::connect(Path::new(cmand_client::SOCKET)).await?;
        let mut member = Self { connection };
        let client = "group-load".to_owned();
        let answers = false;
        member.ask(&Request::Subscribe { client, answers }).await?;
        let group = GROUP.to_owned();
        member.ask(&Request::GroupJoin { group }).await?;
        while !matches!(member.next().await?, Some(Event::Group(_))) {}
        Ok(member)
    }

    async fn ask(&mut self, request: &Request) -> Result<()> {
        self.connection.0.send(request).await?;
        Ok(())
    }

    /// Sends one message with one write, as corosync's library does.
    async fn send(&mut self) -> Result<()> {
        let (group, payload) = (GROUP.to_owned(), vec![b'x'; LENGTH]);
        self.ask(&Request::GroupSend { group, payload }).await
    }

    /// The next event, or none for a reply.
    async fn next(&mut self) -> Result<Option<Event>> {
        match self.connection.1.next().await? {
            ServerFrame::Event(event) => Ok(Some(event)),
            ServerFrame::Reply { reply, .. } => {
                let _: Reply = reply?;
                Ok(None)
            }
        }
    }

    /// Waits for a message of the group.
    async fn message(&mut self) -> Result<()> {
        while !matches!(self.next().await?, Some(Event::Message { .. })) {}
        Ok(())
    }

    async fn latency(&mut self, count: u32) -> Result<String> {
        let mut times = Vec::new();
        for _ in 0..count {
            let begin = Instant::now();
            self.send().await?;
            self.message().await?;
            times.push(begin.elapsed());
        }
        times.sort_unstable();
        let within = |tenths: usize| times[times.len() * tenths / 10].as_secs_f64() * 1e6;
        Ok(format!("{:.1} {:.1}", within(5), within(9)))
    }

    async fn rate(&mut self, time: Duration) -> Result<String> {
        let begin = Instant::now();
        let (mut sent, mut delivered) = (0_u64, 0_u64);
        while begin.elapsed() < time {
            while sent < delivered + WINDOW {
                self.send().await?;
                sent += 1;
            }
            self.message().await?;
            delivered += 1;
        }
        Ok(format!(
            "{:.0}",
            delivered as f64 / begin.elapsed().as_secs_f64()
        ))
    }
}

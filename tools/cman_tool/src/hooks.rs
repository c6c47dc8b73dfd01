// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool hooks`: runs the programs of a directory for each new event, one at a time.
//!
//! It is an ordinary reader of the event stream. While a hook runs, events wait in the daemons'
//! ring buffers, and an overflow becomes a `gap` event.

mod alert;
mod hook;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use cluster_observe::stream;
use cluster_observe::stream::Stream;
use cluster_rt::events;
use cluster_rt::events::Event;
use cluster_rt::events::Kind;

use crate::Options;
use hook::Hook;

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Directory of the hook programs
    #[arg(value_name = "DIRECTORY", default_value = "/etc/cluster/hooks.d")]
    directory: PathBuf,
}

pub(crate) fn run(options: &Options, Arguments { directory }: &Arguments) -> anyhow::Result<u8> {
    ensure!(
        !nix::unistd::geteuid().is_root(),
        "hooks must not run as root; use `systemctl start cman-hooks`"
    );
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let mut stream = Stream::new(&options.socket, Duration::from_secs(options.timeout));
    let started = events::boot_ms();
    let count = hook::list(directory)?
        .into_iter()
        .filter_map(|it| logged(Hook::load(it)))
        .count();
    cluster_cli::tell(&format!("waiting for events; hooks: {count}\n"));
    let (mut sequence, mut retries) = (0, Retries::default());
    loop {
        for entry in stream.poll() {
            let (at, event) = (entry.record.boot_ms, &entry.record.event);
            if at < started || retries.is_repeated(at, event) || is_cleared_by_joining(event) {
                continue;
            }
            sequence += 1;
            let variables = alert::variables(&entry, sequence)?;
            for path in logged(hook::list(directory)).unwrap_or_default() {
                if let Some(hook) = logged(Hook::load(path))
                    && hook.wants(event.kind)
                {
                    logged(runtime.block_on(hook.run(&variables)));
                }
            }
        }
        std::thread::sleep(stream::INTERVAL);
    }
}

/// A node that starts late is a victim until it joins. An alert would report that as a fencing.
fn is_cleared_by_joining(event: &Event) -> bool {
    event.kind == Kind::Fenced && event.by == event.node.as_ref().map(|node| node.id)
}

/// One broken hook must not stop the others.
fn logged<T>(result: anyhow::Result<T>) -> Option<T> {
    let log = |error: anyhow::Error| cluster_cli::tell(&format!("cman_tool: {error:#}\n"));
    result.map_err(log).ok()
}

/// The time of the last alert about each victim's failed fencing, which fenced retries for ever.
#[derive(Default)]
struct Retries(BTreeMap<u32, u64>);

impl Retries {
    const PAUSE_MS: u64 = 10 * 60 * 1000;

    fn is_repeated(&mut self, at: u64, event: &Event) -> bool {
        let Some(node) = &event.node else {
            return false;
        };
        if event.kind == Kind::FenceFailed {
            if self
                .0
                .get(&node.id)
                .is_some_and(|last| at < last + Self::PAUSE_MS)
            {
                return true;
            }
            self.0.insert(node.id, at);
        } else if event.kind == Kind::Fenced {
            self.0.remove(&node.id);
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_fencing_alerts_again_after_a_pause_or_a_success() {
        let mut retries = Retries::default();
        for (at, kind, node, expected) in [
            (0, Kind::FenceFailed, 3, false),
            (1, Kind::FenceFailed, 3, true),
            (2, Kind::FenceFailed, 2, false),
            (3, Kind::Fenced, 2, false),
            (4, Kind::FenceFailed, 2, false),
            (Retries::PAUSE_MS, Kind::FenceFailed, 3, false),
        ] {
            let event = Event::about(kind, node, "", "");
            assert_eq!(retries.is_repeated(at, &event), expected, "{at}");
        }
    }
}

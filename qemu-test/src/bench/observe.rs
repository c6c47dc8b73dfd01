// SPDX-License-Identifier: GPL-2.0-only
//! The cost of observing a three-node cluster that has 100 waiting requests.

use std::time::Duration;
use std::time::Instant;

use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;

use super::figure::Figure;
use super::figure::Of;
use super::figure::median;
use super::load::Bench;
use super::load::Create;
use super::load::Mode;
use super::load::Take;
use super::local::LIMIT;
use super::local::flight;
use super::stacks::StackSample;
use crate::node::Node;
use crate::stack::BIN;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;
use crate::stack::json;

pub(super) const FIGURES: &[Figure] = &[
    limited("blockers, 100,000 locks", "ms", 1000.0),
    limited("blockers, 1,000,000 locks", "ms", 1000.0),
    limited("blockers, slower over faster", "x", 2.0),
    Figure::rate("lock rate, unobserved", "pairs/s").without_peer(),
    Figure::rate("lock rate, scraped, ten pages", "pairs/s").without_peer(),
    limited("exporter, resident", "MB", 15.0),
    Figure::rate("two CPUs, unobserved", "pairs/s").without_peer(),
    Figure::rate("two CPUs, scraped, ten pages", "pairs/s").without_peer(),
];

pub(super) const MEMORY_MIB: u32 = 768;

const SPACE: &str = "observe";
const WAITERS: u64 = 100;

/// A scrape and ten page loads a second.
const VIEWERS: &str = "
import sys, time, urllib.request
for _ in range(900):
    for path in ['metrics'] + [''] * 10:
        urllib.request.urlopen(f'http://{sys.argv[1]}/{path}').read()
    print('served', flush=True)
    time.sleep(1 - time.monotonic() % 1)
";

const fn limited(name: &'static str, unit: &'static str, limit: f64) -> Figure {
    Figure::cost(name, unit)
        .with_bar(Of::Ours, limit)
        .without_peer()
}

pub(super) async fn measure(sample: &mut StackSample<'_>, cpus: u32) -> Result<()> {
    // Taking a million locks can keep a node's only processor busy.
    let stack = Stack::new(&sample.cluster, |_| Module::Ours).with_cluster("detection_ms = 5000");
    stack.start().await?;
    let mut benches = Vec::new();
    for node in sample.cluster.nodes() {
        let bench = Bench::load(node).await?;
        let create = Create {
            lockspace: SPACE.to_owned(),
            softirq: true,
            lvb_len: 32,
        };
        bench.run(&create, STEP_LIMIT).await?;
        benches.push(bench);
    }
    take(&benches[0], "wait", WAITERS).await?;
    let measured = async {
        let all_wait = || async { report_ms(stack.node(3)).await.map(|_| true) };
        stack.wait("the waiters", STEP_LIMIT, all_wait).await?;
        anyhow::Ok(match cpus {
            1 => (
                &FIGURES[..6],
                observe(sample, &stack, &benches).await?.to_vec(),
            ),
            _ => (
                &FIGURES[6..],
                rates(sample, &benches[0], stack.node(3)).await?.to_vec(),
            ),
        })
    };
    let (figures, values) = tokio::select! {
        ended = take(&benches[1], "wait", WAITERS) => bail!("the waits ended: {ended:?}"),
        measured = measured => measured?,
    };
    figures
        .iter()
        .zip(values)
        .try_for_each(|(figure, value)| sample.add(figure.name, value))
}

/// The values of the [`FIGURES`] for one processor.
async fn observe(sample: &StackSample<'_>, stack: &Stack, benches: &[Bench]) -> Result<[f64; 6]> {
    let asker = stack.node(3);
    let mut medians = Vec::new();
    for more in sample.size.pick([100_000_u64, 900_000], [300, 2700]) {
        for bench in benches {
            take(
                bench,
                &format!("{}x{more}", bench.node().id()),
                more.div_ceil(3),
            )
            .await?;
        }
        let mut times = Vec::new();
        for _ in 0..sample.size.pick(9, 1) {
            times.push(report_ms(asker).await?);
        }
        medians.push(median(&times));
    }
    let (few, many) = (medians[0], medians[1]);

    let [unobserved, observed] = rates(sample, &benches[0], asker).await?;
    let peak = "grep VmHWM /proc/$(cat /tmp/exporter)/status | tr -cd 0-9";
    let kib: f64 = stack.node(1).sh(peak).await?.ok()?.text().parse()?;
    let ratio = few.max(many) / few.min(many);
    Ok([few, many, ratio, unobserved, observed, kib * 1024.0 / 1e6])
}

/// The lock rates on a node without and with clients of its exporter. The two cases alternate, so
/// that a change in the host's load affects both.
async fn rates(sample: &StackSample<'_>, bench: &Bench, viewer: &Node) -> Result<[f64; 2]> {
    let address = format!("{}:5407", bench.node().address());
    let script = format!(
        "echo $$ >/tmp/exporter; exec setpriv --reuid 65534 --regid 65534 --clear-groups \
         {BIN}/conclave-exporter --listen {address}"
    );
    let exporter = bench
        .node()
        .spawn_argv("exporter", &["sh", "-c", &script])?;
    exporter
        .wait_for_line(STEP_LIMIT, |line| line.contains("listening"))
        .await?;
    let (rounds, count) = sample.size.pick((3, 1_500_000), (1, 500));
    let (mut unobserved, mut observed) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        unobserved.push(flight(bench, SPACE, "rate", count, false).await?);
        let viewers = viewer.spawn_argv("viewers", &["python3", "-c", VIEWERS, &address])?;
        viewers
            .wait_for_line(STEP_LIMIT, |line| line.contains("served"))
            .await?;
        observed.push(flight(bench, SPACE, "rate", count, false).await?);
        ensure!(viewers.end().is_none(), "{:?}", viewers.lines());
        viewers.kill(9).await?;
        viewers.wait(STEP_LIMIT).await?;
    }
    Ok([median(&unobserved), median(&observed)])
}

async fn take(bench: &Bench, tag: &str, count: u64) -> Result<()> {
    let [lockspace, tag] = [SPACE, tag].map(str::to_owned);
    let take = Take {
        lockspace,
        tag,
        count,
        first: 0,
        mode: Mode::Ex,
        depth: 100,
    };
    bench.run(&take, 3 * LIMIT).await.map(drop)
}

/// The time for a complete report, including the start of the tool and the way to this host.
async fn report_ms(node: &Node) -> Result<f64> {
    let start = Instant::now();
    let report = json(node, "dlm_tool blockers --json").await?;
    let took = start.elapsed();
    let all = |key: &str| report[key].as_array().into_iter().flatten();
    let explained = all("waits").filter(|wait| wait["blockers"][0]["process"]["node"] == 1);
    let is_complete = all("nodes").all(|node| node["problems"][0].is_null());
    ensure!(
        is_complete && explained.count() as u64 == WAITERS,
        "{report}"
    );
    Ok(took.div_duration_f64(Duration::from_millis(1)))
}

// SPDX-License-Identifier: GPL-2.0-only
//! The latency of a remote lock while another lockspace releases a million locks on the same
//! master: first those of a program that exits, then those of a kernel user. A busy process on
//! each node is the reference for the delay that comes from sharing the processors.

use std::time::Duration;

use anyhow::Result;

use super::beside::beside_probe;
use super::beside::probe;
use super::drive::RECOVERY_LIMIT;
use super::drive::STEP_LIMIT;
use super::drive::SpaceSpec;
use super::figure::Figure;
use super::figure::Of;
use super::load::DropAll;
use super::load::Mode;
use super::load::Take;
use super::sample::Sample;
use crate::node::Node;
use crate::scenarios::back_pressure::hoard;

pub(super) const FIGURES: &[Figure] = &[
    Figure::cost("idle p99", "µs").without_peer(),
    Figure::cost("busy p99", "× idle").without_peer(),
    Figure::cost("exit p99", "× idle")
        .without_peer()
        .with_bar(Of::Ours, 3.0),
    Figure::cost("exit", "s").without_peer(),
    Figure::cost("unlock p99", "× idle")
        .without_peer()
        .with_bar(Of::Ours, 3.0),
    Figure::cost("unlock", "s").without_peer(),
];

/// Takes a sample of all figures.
pub(super) async fn measure(sample: &mut Sample<'_>) -> Result<()> {
    for space in [
        SpaceSpec::new("probe", false),
        SpaceSpec::new("kernel", false),
        SpaceSpec::for_programs("program"),
    ] {
        sample.driver.form(&space, &[1, 2]).await?;
    }
    let (owner, master) = (sample.driver.bench(1)?, sample.driver.bench(2)?);
    let take = |name: &str, count| Take {
        lockspace: name.to_owned(),
        tag: name.to_owned(),
        count,
        first: 0,
        mode: Mode::Nl,
        depth: 64,
    };
    master.run(&take("probe", 2), RECOVERY_LIMIT).await?;
    let probe = probe(
        &owner,
        "probe",
        Duration::from_secs(3),
        Duration::from_millis(1),
    );
    let idle = owner.run(&probe, RECOVERY_LIMIT).await?.wait.p99 as f64;
    sample.add("idle p99", idle / 1e3)?;
    let spin = |node: &Node| node.spawn_argv("spin", &["sh", "-c", "while :; do :; done"]);
    let spinners = [spin(owner.node())?, spin(master.node())?];
    let busy = owner.run(&probe, RECOVERY_LIMIT).await?.wait.p99 as f64;
    sample.add("busy p99", busy / idle)?;
    for spinner in spinners {
        spinner.stop(STEP_LIMIT).await?;
    }

    let count = sample.size.pick(1_000_000, 2000);
    let _masters = hoard(master.node(), count).await?;
    let program = hoard(owner.node(), count).await?;
    let exits = async {
        program.end_input().await?;
        program.wait(RECOVERY_LIMIT).await
    };
    let (exit, _) = beside_probe(&owner, probe.clone(), exits).await?;

    for node in [&master, &owner] {
        node.run(&take("kernel", count), RECOVERY_LIMIT).await?;
    }
    let all = DropAll {
        lockspace: "kernel".to_owned(),
        tag: "kernel".to_owned(),
        depth: 32_768,
    };
    let (unlock, _) = beside_probe(&owner, probe, owner.run(&all, RECOVERY_LIMIT)).await?;
    for (name, probed) in [("exit", exit), ("unlock", unlock)] {
        sample.add(&format!("{name} p99"), probed.wait.p99 as f64 / idle)?;
        sample.add(name, probed.span.total_ns() as f64 / 1e9)?;
    }
    Ok(())
}

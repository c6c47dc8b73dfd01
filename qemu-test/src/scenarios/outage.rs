// SPDX-License-Identifier: GPL-2.0-only
//! The network between two lock managers fails for a minute while membership stays unchanged.
//! Unless the module limits TCP's backoff, the next retransmission comes 40 s after the repair.

use std::time::Duration;

use anyhow::Result;
use anyhow::bail;

use crate::bench::drive::Driver;
use crate::bench::drive::SpaceSpec;
use crate::bench::drive::Wire;
use crate::bench::load;
use crate::bench::load::Mode;
use crate::bench::load::Take;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "outage",
    about: "locks flow at once after a network outage of a minute",
    rungs: &[Kind::Uml, Kind::Qemu],
    limit: Duration::from_secs(400),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

const OUTAGE: Duration = Duration::from_secs(62);

/// Generous for a busy host, but far below TCP's own backoff.
const RESUME_LIMIT: Duration = Duration::from_secs(15);

/// As behind a router. A failed ARP request would make TCP undo its backoff.
const PIN_NEIGHBOURS: &str = "ip -4 neighbour | while read -r address _ device _; do \
                              ip neighbour change $address dev $device nud permanent; done";

async fn run(ctx: Ctx) -> Result<()> {
    let mut spec = ClusterSpec::new(ctx.kind(), 2).with_image();
    if ctx.kind().is_uml() {
        spec = load::with_module(spec, ctx.host().assets.uml_bench_module(ctx.kind())?);
    }
    let cluster = ctx.boot(&spec).await?;
    let mut driver = Driver::start(&cluster, Module::Ours, Wire::Authenticated).await?;
    driver
        .form(&SpaceSpec::new("outage", false), &[1, 2])
        .await?;
    let take = Take {
        lockspace: "outage".to_owned(),
        tag: "remote".to_owned(),
        count: 64,
        first: 0,
        mode: Mode::Nl,
        depth: 64,
    };
    driver.bench(2)?.run(&take, STEP_LIMIT).await?;
    for node in cluster.nodes() {
        node.sh(PIN_NEIGHBOURS).await?.ok()?;
    }
    cluster.switch().cut(1, 2);
    let bench = driver.bench(1)?;
    let mut locks = std::pin::pin!(bench.run(&take, OUTAGE + RESUME_LIMIT));
    if let Ok(early) = tokio::time::timeout(OUTAGE, &mut locks).await {
        early?;
        bail!("locks were granted without their master");
    }
    cluster.switch().heal(1, 2);
    ctx.timed("resumed", locks).await.map(drop)
}

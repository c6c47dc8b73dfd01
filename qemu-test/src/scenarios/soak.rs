// SPDX-License-Identifier: GPL-2.0-only
//! A poor network and a busy host cost no view: one frame in a hundred is lost, messages flow, and
//! one cmand after the other stands still for 200 ms.

use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;
use nix::sys::signal::Signal;
use tokio::time::Instant;
use tokio::time::sleep;

use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::BIN;
use crate::stack::Module;
use crate::stack::Stack;
use crate::switch::Link;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "soak",
    about: "half an hour of lost packets, messages and pauses expels nobody",
    rungs: &[Kind::Uml],
    limit: Duration::from_secs(24 * 3600),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

/// How long it goes on without `--minutes`.
const TIME: Duration = Duration::from_secs(30 * 60);

const PAUSE: Duration = Duration::from_millis(200);

/// Time from one pause to the next.
const PERIOD: Duration = Duration::from_secs(2);

async fn run(ctx: Ctx) -> Result<()> {
    let spec = ClusterSpec {
        cpus: 1,
        ..ClusterSpec::new(ctx.kind(), 3).with_image()
    };
    let cluster = ctx.boot(&spec).await?;
    let stack = Stack::new(&cluster, |_| Module::Ours);
    stack.start().await?;
    let view = stack.status(1).await?["view"].clone();
    let lossy = Link {
        loss_per_mille: 10,
        ..Link::default()
    };
    for (one, other) in [(1, 2), (2, 3), (3, 1)] {
        cluster.switch().set_link(one, other, lossy);
        cluster.switch().set_link(other, one, lossy);
    }
    let messages = format!("{BIN}/group-load latency 50");
    let end = Instant::now() + ctx.time().unwrap_or(TIME);
    for id in (1..=3).cycle().take_while(|_| Instant::now() < end) {
        let cmand = stack.daemons(id)?.cmand;
        let pause = async {
            cmand.kill(Signal::SIGSTOP as i32).await?;
            sleep(PAUSE).await;
            cmand.kill(Signal::SIGCONT as i32).await
        };
        let (sent, paused, ()) =
            tokio::join!(cluster.node(id % 3 + 1).sh(&messages), pause, sleep(PERIOD));
        paused.and(sent)?.ok()?;
        let status = stack.status(id).await?;
        ensure!(status["view"] == view, "n{id} was in view {view}: {status}");
    }
    ensure!(cluster.switch().counters().lost > 0, "no frame was lost");
    ctx.phase("silence", stack.longest_silence().await?);
    Ok(())
}

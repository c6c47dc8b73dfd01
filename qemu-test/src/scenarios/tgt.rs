// SPDX-License-Identifier: GPL-2.0-only
//! Debian's tgt has reservations, but lacks PREEMPT AND ABORT. `cman_tool init` refuses it.

use std::time::Duration;

use anyhow::Result;

use super::installed;
use super::walkthrough::sh;
use crate::san;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::Kind;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "tgt",
    about: "init --reserve refuses a LUN of tgt, which cannot abort a victim's commands",
    rungs: &[Kind::Uml],
    limit: Duration::from_secs(600),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

const INIT: &str = "cman_tool init alpha n1 n2 n3 --reserve /dev/lun1";

async fn run(ctx: Ctx) -> Result<()> {
    let spec = installed::spec(&ctx, 4).with_second_network();
    let cluster = installed::boot_as(&ctx, &spec).await?;
    san::set_up(cluster.node(san::TARGET), "tgt", "serve", 1).await?;
    for id in 1..=3 {
        san::set_up(cluster.node(id), "tgt", "attach_directly", 1).await?;
    }
    let n1 = cluster.node(1);
    installed::expect(n1, INIT, 1, "rejects PREEMPT AND ABORT").await?;
    sh(n1, "test ! -e /etc/cluster/cluster.toml")
        .await
        .map(drop)
}

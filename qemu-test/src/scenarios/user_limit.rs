// SPDX-License-Identifier: GPL-2.0-only
//! An unprivileged user of a lockspace's device cannot take unlimited kernel memory.

use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;

use super::lock_client::Client;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::Module;
use crate::stack::Stack;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "user-limit",
    about: "the locks of a program are limited for each user, and charged to its cgroup",
    // User Mode Linux has no memory cgroups here.
    rungs: &[Kind::Qemu],
    limit: Duration::from_secs(400),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

const PRELUDE: &str = "chmod 666 /dev/dlm_limit; mkfifo -m 666 /tmp/$$; \
    as() { setpriv --reuid $1 /opt/conclave/clients/lockhoard limit $2 $3; }; \
    during() { as $1 $2 hold </tmp/$$ | { exec 3>/tmp/$$; read held; eval \"$3\"; }; }";

const CHARGE: &str = "mkdir /tmp/groups && mount -t cgroup2 none /tmp/groups && cd /tmp/groups && \
    echo +memory >cgroup.subtree_control && mkdir own && echo $$ >own/cgroup.procs && \
    during 0 20000 'sed -n \"s/^slab_unreclaimable //p\" own/memory.stat'";

async fn run(ctx: Ctx) -> Result<()> {
    let cluster = ctx
        .boot(&ClusterSpec::new(ctx.kind(), 1).with_image())
        .await?;
    let stack = Stack::new(&cluster, |_| Module::Ours).with_parameters("user_locks=1000");
    stack.start().await?;
    let node = cluster.node(1);
    let client = Client::start(node)?;
    client.create("limit").await?;
    let output = async |script: &str| {
        anyhow::Ok(node.sh(&format!("{PRELUDE}; {script}")).await?.ok()?.text())
    };
    for (script, expected) in [
        ("as 0 3000 hold", "3000 ok"),
        ("as 7 3000 hold", "1000 EDQUOT"),
        // The limit is for the user, and closing a file returns its share.
        ("during 7 600 'as 7 3000 hold </dev/null'", "400 EDQUOT"),
        ("during 8 600 'as 7 3000 hold </dev/null'", "1000 EDQUOT"),
        ("as 7 3000 unlock | cut -d' ' -f2", "EDQUOT"),
        ("as 7 3000 convert | cut -d' ' -f2", "EDQUOT"),
        ("as 7 700 orphan", "700 ok"),
        ("as 7 700 orphan", "300 EDQUOT"),
        (
            "dmesg | grep -m1 -o 'user 7 has reached the limit of 1000'",
            "user 7 has reached the limit of 1000",
        ),
    ] {
        let found = output(script).await?;
        ensure!(found == expected, "{script}: {found}");
    }
    let charged: u64 = output(CHARGE).await?.parse()?;
    ensure!(charged > 20_000 * 250, "only {charged} bytes are charged");
    Ok(())
}

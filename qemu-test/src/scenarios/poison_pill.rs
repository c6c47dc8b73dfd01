// SPDX-License-Identifier: GPL-2.0-only
//! Poison pills on three disks of which one fails, and the format against Debian's sbd.
//!
//! The disks are device-mapper slices of one shared disk, so that each can return errors or hang.

use std::time::Duration;

use anyhow::Result;

use super::watchdog;
use super::watchdog::refused;
use crate::node::Node;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::shared_fs::DISK;
use crate::shared_fs::step;
use crate::spec::Kind;
use crate::stack::BIN;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;
use crate::stack::json;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "poison-pill",
    about: "pills fence with one of three disks failed, and Debian's sbd shares the disks",
    rungs: &[Kind::Qemu],
    limit: Duration::from_secs(1200),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

/// Each tool reads and extends what the other has written, with both sector sizes.
const FORMAT: &str = r#"set -ex; modprobe loop
for size in 512 4096; do for maker in fence_tool sbd; do
    truncate -s 4M /run/$maker$size; d=$(losetup -f --show -b $size /run/$maker$size)
    case $maker in
    sbd) sbd -R -d $d -1 2 -4 5 create; fence_tool disk add $d a ;;
    *) fence_tool disk create $d a --msgwait 5 ;;
    esac
    sbd -R -d $d allocate b
    sbd -R -d $d -n b message a exit
    fence_tool disk list $d >/run/ours
    grep -x 'msgwait *5 s' /run/ours
    grep -x 'slot 0 *a exit from b' /run/ours
    grep -x 'slot 1 *b clear' /run/ours
    sbd -R -d $d dump | grep -x "UUID *: $(sed -n 's/^uuid *//p' /run/ours)"
done; done"#;

const CREATE: &str = "set -e; cd /dev/mapper
    fence_tool disk create pill0 n1 n2 n3
    fence_tool disk create pill1 n1 n2 n3
    sbd -R -d $PWD/pill2 -4 30 create
    fence_tool disk add pill2 n3 n2 n1";

const SBD: &str = "sbd -R -d /dev/mapper/pill1 -d /dev/mapper/pill2";

async fn run(ctx: Ctx) -> Result<()> {
    let cluster = ctx.boot(&watchdog::spec(3)).await?;
    let [n1, n2, n3] = [1, 2, 3].map(|id| cluster.node(id));
    ctx.timed("format", tools(n1, FORMAT)).await?;
    for node in cluster.nodes() {
        map_disks(node).await?;
    }
    let settings = create_disks(n1).await?;
    let stack = Stack::new(&cluster, |_| Module::Ours).fenced_by_watchdog(&settings);
    stack.start().await?;
    refused(
        n1,
        "fence_tool disk create /dev/mapper/pill2 n1",
        "sbd header",
    )
    .await?;

    let (health, begin) = (
        format!("{BIN}/cman_tool health | grep WATCHDOG_DEGRADED"),
        "cman_tool maintenance begin --for 1m n3",
    );
    n1.wait_for_sh(&format!("! {health}"), STEP_LIMIT).await?;
    let window = format!("{BIN}/{begin} && {BIN}/cman_tool maintenance end");
    n1.sh(&window).await?.ok()?;

    tools(n1, "dmsetup wipe_table pill0").await?;
    tools(n2, "dmsetup wipe_table pill0").await?;
    tools(n3, "dmsetup suspend pill0").await?;
    for node in cluster.nodes() {
        let warns = format!("{BIN}/fence_tool watchdog status | grep 'warning.*pill0'");
        node.wait_for_sh(&warns, STEP_LIMIT).await?;
    }
    n1.wait_for_sh(&health, STEP_LIMIT).await?;
    refused(n1, begin, "depends on its pill disks").await?;
    watchdog::fence(&ctx, &stack, "partition", "ip link set eth0 down").await?;
    tools(
        n2,
        &format!("{SBD} list | grep -c 'n3.reset.n1' | grep -x 2"),
    )
    .await?;
    map_disks(n3).await?;
    watchdog::rejoin(&stack).await?;

    // The victim reads only the disk that takes no pill, so its watchdog has to reset it.
    let fault = "dmsetup --noudevsync suspend pill1 pill2 && ip link set eth0 down";
    watchdog::fence(&ctx, &stack, "unread pill", fault).await?;
    map_disks(n3).await?;
    watchdog::rejoin(&stack).await?;

    // Without a network nobody has quorum, and the disks alone keep the nodes up.
    cluster.nodes().iter().for_each(Node::isolate);
    for id in 1..=3 {
        stack.wait_for_quorate(id, false).await?;
    }
    // The command takes the msgwait, which is longer than a node can survive without a lease.
    let rebooted = n3.next_boot();
    tools(n2, &format!("{SBD} message n3 reset")).await?;
    rebooted.await?;
    cluster.switch().heal_all();
    stack.wait_for_view(1, &[1, 2], STEP_LIMIT).await?;
    stack.wait_for_no_victims(1).await
}

async fn tools(node: &Node, script: &str) -> Result<()> {
    step(
        node,
        &format!("export DM_DISABLE_UDEV=1 PATH={BIN}:$PATH; {script}"),
    )
    .await
}

async fn map_disks(node: &Node) -> Result<()> {
    let script = format!(
        "set -e; modprobe dm_mod; for i in 0 1 2; do
         dmsetup create pill$i --table \"0 8192 linear {DISK} $((i * 8192))\"; done"
    );
    tools(node, &script).await
}

/// Returns the settings of `[watchdog]`.
async fn create_disks(node: &Node) -> Result<String> {
    tools(node, CREATE).await?;
    let mut disks = String::new();
    for path in [0, 1, 2].map(|index| format!("/dev/mapper/pill{index}")) {
        let listing = json(node, &format!("fence_tool disk list --json {path}")).await?;
        disks += &format!("{{ path = {path:?}, uuid = {} }},", listing["uuid"]);
    }
    Ok(format!("{}disks = [{disks}]\n", watchdog::TIMES))
}

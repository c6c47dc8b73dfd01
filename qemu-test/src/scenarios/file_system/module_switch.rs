// SPDX-License-Identifier: GPL-2.0-only
//! The nodes of a GFS2 switch from the in-tree module to Conclave's, one at a time, and one node
//! switches back. The other two keep writing, and keep their locks.

use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;

use super::KEPT;
use super::LOAD;
use super::Mounted;
use super::end_all;
use super::goes_on;
use crate::any_stack::AnyStack;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::scenarios::plock_client::PlockClient;
use crate::shared_fs::DISK_MIB;
use crate::shared_fs::GFS2_TOOLS;
use crate::shared_fs::MOUNT;
use crate::shared_fs::step;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;

pub(in crate::scenarios) const MODULE_SWITCH: Scenario = Scenario {
    name: "module-switch",
    about: "nodes switch between the two modules one at a time, while the others write to GFS2",
    rungs: &[Kind::Uml, Kind::Qemu],
    limit: Duration::from_secs(900),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

/// The node that switches, and the nodes with Conclave's module afterwards.
const STEPS: [(u32, &[u32]); 4] = [(1, &[1]), (2, &[1, 2]), (3, &[1, 2, 3]), (1, &[2, 3])];

async fn run(ctx: Ctx) -> Result<()> {
    let mut spec = ClusterSpec::new(ctx.kind(), 3).with_image();
    // GFS2 is unloaded; see `file_system::run`.
    spec.append = "slab_merge".to_owned();
    let cluster = ctx.boot(&spec.with_shared_disk(DISK_MIB)).await?;
    let all = Mounted {
        ctx: ctx.clone(),
        control: AnyStack::Ours(Stack::new(&cluster, |_| Module::InTree)),
        cluster,
        file_system: &GFS2_TOOLS,
    };
    let AnyStack::Ours(stack) = &all.control else {
        unreachable!("constructed above")
    };
    stack.start().await?;
    GFS2_TOOLS.make_on(stack.node(1)).await?;
    all.mount_all().await?;
    let sums = all.write_and_compare("before").await?;
    for (version, (id, ours)) in (1..).zip(STEPS) {
        let others = all.all_but(id);
        let script = LOAD.replace("$(hostname)", "common");
        let load = others
            .iter()
            .map(|it| it.spawn_argv("load", &["sh", "-c", &script]));
        let load = load.collect::<Result<Vec<_>>>()?;
        let keeper = PlockClient::start(others[0], KEPT).await?;
        keeper.expect("lock wr 0 0", "locked 0").await?;
        ctx.timed("switch", switch(&all, stack, id, ours, version))
            .await?;
        for writer in &load {
            goes_on(writer).await?;
        }
        end_all(load).await?;
        all.is_kept_against(keeper, id).await?;
        check_encryption(stack, ours).await?;
    }
    ensure!(all.resets() == 0, "a node was fenced");
    all.compare(&sums).await?;
    all.unmount_all().await?;
    all.check().await
}

/// The procedure of docs/upgrading.md. The node starts with its outdated configuration.
async fn switch(all: &Mounted, stack: &Stack, id: u32, ours: &[u32], version: u32) -> Result<()> {
    let module = |id| match ours.contains(&id) {
        true => Module::Ours,
        false => Module::InTree,
    };
    let (node, other) = (stack.node(id), id % 3 + 1);
    let new = Stack::new(&all.cluster, module).with_cluster(&format!("config_version = {version}"));
    stack
        .node(other)
        .write_file("/run/new.toml", new.config().as_bytes(), 0o600)
        .await?;
    let push = "cman_tool config push /run/new.toml";
    let refused = format!("{push} 2>&1 | grep 'wire of n{id} while it is a member'");
    stack.tool(other, &refused).await?.ok()?;
    step(node, &format!("umount {MOUNT}")).await?;
    stack.stop_on(id).await?;
    stack.tool(other, push).await?.ok()?;
    step(node, &module(id).load(node.kind())).await?;
    stack.start_daemons(id).await?;
    stack.wait_for_view(id, &[1, 2, 3], STEP_LIMIT).await?;
    all.mount(id).await
}

/// Exactly the connections between two nodes with Conclave's module are encrypted.
async fn check_encryption(stack: &Stack, ours: &[u32]) -> Result<()> {
    for &id in ours {
        let status = stack.tool(id, "dlm_tool status").await?.ok()?.text();
        ensure!(
            status.contains("module build ") && !status.contains("in-tree"),
            "n{id}: {status}"
        );
        for peer in (1..=3).filter(|peer| *peer != id) {
            let wire = if ours.contains(&peer) {
                "authenticated"
            } else {
                "clear"
            };
            ensure!(
                status.contains(&format!("wire {peer} {wire}")),
                "n{id}: {status}"
            );
        }
    }
    Ok(())
}

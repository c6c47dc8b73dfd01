// SPDX-License-Identifier: GPL-2.0-only
//! Programs in the lockspace of a mounted OCFS2, and a shutdown of one node after another.

use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;

use super::lock_client::Client;
use crate::node::Node;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::shared_fs::DISK;
use crate::shared_fs::DISK_MIB;
use crate::shared_fs::MOUNT;
use crate::shared_fs::OCFS2_TOOLS;
use crate::shared_fs::step;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "ocfs2-sharing",
    about: "programs share the lockspace of an OCFS2; the last node of a shutdown unmounts it",
    rungs: &[Kind::Uml, Kind::Qemu],
    limit: Duration::from_secs(600),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

const NAME: &str = OCFS2_TOOLS.lockspace;

/// Tries to force-unlock every lock of a lockspace by its id, then purges the orphans of all pids.
const UNLOCK_ALL: &str = r#"python3 -c 'import ctypes, sys
dlm = ctypes.CDLL("libdlm_lt.so.3")
dlm.dlm_open_lockspace.restype = ctypes.c_void_p
space = ctypes.c_void_p(dlm.dlm_open_lockspace(sys.argv[1].encode()))
rows = list(open(f"/sys/kernel/debug/dlm/{sys.argv[1]}_locks"))[1:]
assert space and rows
status = ctypes.create_string_buffer(64)
for row in rows:
    assert dlm.dlm_ls_unlock(space, int(row.split()[0], 16), 0x20000, status, None) != 0, row
dlm.dlm_ls_purge(space, 1, 0)'"#;

/// What ends a use of the lockspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// The program is killed.
    Exit,
    /// Another program releases the lockspace by force.
    Release,
    Unmount,
}

async fn run(ctx: Ctx) -> Result<()> {
    use End::*;
    let spec = ClusterSpec::new(ctx.kind(), 3).with_image();
    let cluster = ctx.boot(&spec.with_shared_disk(DISK_MIB)).await?;
    let stack = Stack::new(&cluster, |_| Module::Ours);
    stack.start().await?;
    OCFS2_TOOLS.make_on(stack.node(1)).await?;
    for node in cluster.nodes() {
        OCFS2_TOOLS.mount_on(node).await?;
    }
    let peer = Client::start(stack.node(2))?;
    peer.create(NAME).await?;
    for order in [
        &[Exit, Unmount][..],
        &[Exit, Release, Unmount],
        &[Release, Exit, Unmount],
        &[Release, Unmount, Exit],
        &[Unmount, Exit, Release],
        &[Unmount, Release, Exit],
    ] {
        let shared = share(&stack, &peer, order).await;
        shared.map_err(|error| error.context(format!("{order:?}")))?;
    }
    peer.release(NAME).await?;
    ctx.timed("shutdown", shut_down(&stack)).await?;
    let events = cluster.power_log().events();
    ensure!(events.is_empty(), "a node was fenced: {events:?}");
    Ok(())
}

/// A program on node 1 takes a lock, and the uses end in this order. Node 1 then mounts again.
async fn share(stack: &Stack, peer: &Client, order: &[End]) -> Result<()> {
    let node = stack.node(1);
    let program = Client::start(node)?;
    program.create(NAME).await?;
    step(node, &format!("{UNLOCK_ALL} {NAME}")).await?;
    program.say("lock a tool EX lvb text").await?;
    program.expect("ast a status=0").await?;
    for (index, end) in order.iter().enumerate() {
        match end {
            End::Exit => {
                program.kill().await?;
                node.wait_for_sh("! pidof dlmtest", STEP_LIMIT).await?;
            }
            End::Release => Client::start(node)?.release(NAME).await?,
            End::Unmount => write_and_unmount(node).await?,
        }
        // The file system's locks go with the unmount, and the program's lock outlasts it.
        step(stack.node(2), &format!("date >>{MOUNT}/file")).await?;
        if index == 0 && *end == End::Unmount {
            peer.say("lock a tool EX noqueue").await?;
            peer.expect("ast a status=EAGAIN").await?;
        }
    }
    let is_gone = format!("test ! -e /sys/kernel/dlm/{NAME} -a ! -e /dev/dlm_{NAME}");
    step(node, &is_gone).await?;
    step(node, &format!("{} {DISK} {MOUNT}", OCFS2_TOOLS.mount)).await
}

async fn write_and_unmount(node: &Node) -> Result<()> {
    step(node, &format!("date >>{MOUNT}/file && umount {MOUNT}")).await
}

async fn shut_down(stack: &Stack) -> Result<()> {
    for id in [1, 3] {
        write_and_unmount(stack.node(id)).await?;
        stack.stop_on(id).await?;
    }
    let status = stack.wait_for_quorate(2, false).await?.to_string();
    ensure!(!status.contains("unreachable"), "{status}");
    let last = stack.node(2);
    write_and_unmount(last).await?;
    stack.stop_on(2).await?;
    step(last, &format!("{} {DISK}", OCFS2_TOOLS.check)).await
}

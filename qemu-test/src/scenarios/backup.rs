// SPDX-License-Identifier: GPL-2.0-only
//! Follows "Backups" of `docs/gfs2.md` while n2 writes. A block copy to a second disk stands for
//! the array's snapshot.

use std::time::Duration;

use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;

use super::init::mount_as_in_guide;
use super::installed;
use super::installed::check_resets;
use super::installed::expect;
use super::storm::fsck;
use super::walkthrough;
use super::walkthrough::LIMIT;
use super::walkthrough::Step;
use super::walkthrough::named;
use super::walkthrough::sh;
use super::walkthrough::until;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::shared_fs::DISK;
use crate::spec::Kind;
use crate::spec::SHARED_DISKS;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "gfs2-backup",
    about: "docs/gfs2.md: the snapshot of a frozen GFS2 is whole, and a hung one ends in a thaw",
    rungs: &[Kind::Uml],
    limit: Duration::from_secs(1200),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

const PAGE: &str = include_str!("../../../docs/gfs2.md");

const COPY: &str = SHARED_DISKS[1];

/// Small enough to be copied within the page's timeout.
const DISK_MIB: u64 = 128;

/// Rewrites a hundred files, and numbers the rounds in a log. It never syncs, so only the freeze
/// puts its last writes on the disk.
const WRITER: &str = "cd /srv/shared; mkdir files; i=0
    until [ -e /run/stop ]; do i=$((i + 1)); echo $i >files/$((i % 100)); echo $i >>log; done";

const ROUNDS: &str = "$(cat /srv/shared/log | wc -l)";

async fn run(ctx: Ctx) -> Result<()> {
    let mut spec = installed::spec(&ctx, 3);
    spec.shared_disks_mib = vec![DISK_MIB; 2];
    let cluster = installed::boot_as(&ctx, &spec).await?;
    let [n1, n2, n3] = [1, 2, 3].map(|id| cluster.node(id));
    ctx.timed("guide", mount_as_in_guide(&cluster)).await?;
    let copy = format!("dd if={DISK} of={COPY} bs=4M iflag=direct oflag=direct conv=fsync");
    install_snapshot(n1, &copy).await?;

    let writer = n2.spawn_argv("writer", &["sh", "-ec", WRITER])?;
    until(n2, &format!("test {ROUNDS} -gt 100")).await?;
    sh(
        n3,
        "head -c 4M /dev/urandom | tee /run/data >/srv/shared/data",
    )
    .await?;
    let rounds = sh(n2, &format!("echo {ROUNDS}")).await?;
    ctx.timed("page", follow_page(&cluster)).await?;
    await_writes(&cluster).await?;
    ctx.timed("fsck", check_copy(n3)).await?;
    let has_files = format!(
        "mkdir /run/restored; cd /run/restored; tar xf /root/shared.tar; cmp data /run/data
         test $(ls files | wc -l) = 100
         rounds=$(wc -l <log); test $rounds -ge {rounds}; seq $rounds | cmp - log"
    );
    sh(n3, &has_files).await?;

    install_snapshot(n1, "touch /run/hung; exec sleep infinity").await?;
    let hung = expect(n1, "systemctl start gfs2-snapshot", 1, "failed");
    ctx.timed("hung", hung).await?;
    sh(n1, "test -e /run/hung").await?;
    await_writes(&cluster).await?;

    sh(n2, "touch /run/stop").await?;
    let exit = writer.wait(LIMIT).await?;
    ensure!(exit.code == Some(0), "a write failed: {:?}", writer.lines());
    check_resets(&cluster, &[])
}

/// Writes the script that the page leaves to the reader.
async fn install_snapshot(node: &Node, commands: &str) -> Result<()> {
    let script = format!("#!/bin/sh\n{commands}\n");
    node.write_file("/usr/local/sbin/array-snapshot", script.as_bytes(), 0o755)
        .await
}

async fn follow_page(cluster: &Cluster) -> Result<()> {
    let section = walkthrough::section(PAGE, "Backups")?;
    let section = section.replace("/dev/disk/by-id/virtio-copy", COPY);
    for (who, step) in walkthrough::steps(&section) {
        let node = named(cluster, who)?;
        match step {
            Step::File { path, text } => node.write_file(path, text.as_bytes(), 0o644).await?,
            Step::Await { command, .. } => bail!("this section cannot await {command}"),
            Step::Command(command) => {
                // udev may have read the second disk before another node wrote the copy.
                sh(node, &format!("blockdev --flushbufs {COPY}; {command}")).await?;
            }
        }
    }
    Ok(())
}

/// Waits until every node has thawed, and the writer has continued.
async fn await_writes(cluster: &Cluster) -> Result<()> {
    walkthrough::run(cluster, "all", "date >/srv/shared/$(uname -n)").await?;
    let n2 = cluster.node(2);
    let rounds = sh(n2, &format!("echo {ROUNDS}")).await?;
    until(n2, &format!("test {ROUNDS} -gt {rounds}")).await
}

/// A freeze does not add the nodes' counts of free blocks to the sum in the statfs file. Any other
/// finding is an error, including the unused blocks that a crash may leave.
async fn check_copy(node: &Node) -> Result<()> {
    let (status, output) = installed::run(node, &format!("fsck.gfs2 -n {COPY}")).await?;
    let has_only_old_sum = output.contains("The statfs file is wrong")
        && !output.contains("bitmap says")
        && fsck::is_undamaged(&output);
    ensure!(
        status == 0 || status == 4 && has_only_old_sum,
        "fsck.gfs2 exited with {status}:\n{output}"
    );
    Ok(())
}

// SPDX-License-Identifier: GPL-2.0-only
//! A storm: three nodes write to a shared GFS2, and one thing after the other happens to them, as a
//! seed has it. Data that was written and synced must be there afterwards, the same for everybody.
//!
//! A node unmounts and mounts, or leaves the cluster and joins again; its fenced is killed and
//! started again; its power goes, its cmand or dlm_controld is killed, or its links are cut: then
//! it is fenced, boots, joins and mounts.
//!
//! Beside some of them another node unmounts and mounts: a lockspace changes in the middle of a
//! failure.

pub(super) mod fsck;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use nix::sys::signal::Signal;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::node::Node;
use crate::node::Running;
use crate::node::program_of;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::shared_fs::DISK;
use crate::shared_fs::DISK_MIB;
use crate::shared_fs::FileSystem;
use crate::shared_fs::GFS2_TOOLS;
use crate::shared_fs::MOUNT;
use crate::shared_fs::step;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "storm",
    about: "nodes of a GFS2 mount, leave, join and fail as a seed has it; nothing is lost",
    rungs: &[Kind::Uml, Kind::Qemu, Kind::Kasan],
    limit: Duration::from_secs(24 * 3600),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx, 0, GFS2)),
};

pub(super) const MIXED: Scenario = Scenario {
    name: "storm-mixed",
    about: "the same with the in-tree module on the third node",
    run: |ctx| Box::pin(run(ctx, 1, GFS2)),
    ..SCENARIO
};

pub(super) const UNDISCARDED: Scenario = Scenario {
    name: "storm-no-discard",
    about: "the same as storm, but freed blocks keep their contents",
    run: |ctx| Box::pin(run(ctx, 0, without_discard())),
    ..SCENARIO
};

pub(super) const CONTROL: Scenario = Scenario {
    name: "storm-in-tree",
    about: "the control for storm-no-discard, with the in-tree module on all nodes",
    run: |ctx| Box::pin(run(ctx, 3, without_discard())),
    ..SCENARIO
};

/// Without quotas: GFS2's quota thread races with a mount that finds the changes of a dead node,
/// and can crash the kernel.
const GFS2: FileSystem = FileSystem {
    mount: "mount -t gfs2 -o rgrplvb,statfs_quantum=1,discard",
    ..GFS2_TOOLS
};

fn without_discard() -> FileSystem {
    let mount = GFS2.mount.trim_end_matches(",discard");
    FileSystem { mount, ..GFS2 }
}

/// How long it goes on, unless somebody says.
const TIME: Duration = Duration::from_secs(180);

/// Longest time of one event with all that follows, on a busy host.
const EVENT_LIMIT: Duration = Duration::from_secs(300);

/// Files that are kept to be compared; the oldest goes when there are more.
const FILES_MAX: usize = 40;

/// Over and over: syncs a file, creates and deletes a tree, and lists the trees of all nodes.
const LOAD: &str = "i=0; own=/mnt/shared/$(hostname); while i=$((i+1)); printf '%8d\\n' $i | \
    dd of=$own.load conv=notrunc,fsync status=none && rm -rf $own.tree && \
    /opt/conclave/clients/fsload create $own.tree 100 60 5000 >/dev/null; \
    do [ $((i % 4)) != 0 ] || ls -lR /mnt/shared >/dev/null 2>&1; done";

/// An event that happens to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    Remount,
    Leave,
    KillFenced,
    KillCmand,
    KillDlmControld,
    PowerCut,
    LinkCut,
}

const EVENTS: [Event; 7] = [
    Event::Remount,
    Event::Leave,
    Event::KillFenced,
    Event::KillCmand,
    Event::KillDlmControld,
    Event::PowerCut,
    Event::LinkCut,
];

struct Random(u64);

impl Random {
    fn below(&mut self, n: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 11) % n
    }
}

struct Storm {
    ctx: Ctx,
    cluster: Arc<Cluster>,
    stack: Stack,
    file_system: FileSystem,
    /// The writing program of each node.
    load: Mutex<BTreeMap<u32, Running>>,
    /// The data that was written and synced: file and checksum, the oldest first.
    files: Vec<(String, String)>,
    written: u64,
}

/// The last `in_tree` nodes have the in-tree module. A failure keeps the disk beside the logs.
async fn run(ctx: Ctx, in_tree: u32, file_system: FileSystem) -> Result<()> {
    let spec = ClusterSpec::new(ctx.kind(), 3).with_image();
    let spec = ClusterSpec {
        // See the scenarios of file systems.
        append: "slab_merge".to_owned(),
        // Under reclaim, `gfs2_drop_inode` inverts two of GFS2's own spinlocks, also on the in-tree
        // module, and lockdep reports that.
        memory_mib: 768,
        ..spec.with_shared_disk(DISK_MIB)
    };
    let cluster = ctx.boot(&spec).await?;
    let kept = cluster.dir().join("gfs2.img");
    std::fs::hard_link(&cluster.shared_disks()[0], &kept)?;
    let module = |id| match id + in_tree > 3 {
        true => Module::InTree,
        false => Module::Ours,
    };
    let mut storm = Storm {
        file_system,
        ctx: ctx.clone(),
        stack: Stack::new(&cluster, module),
        cluster,
        load: Mutex::default(),
        files: Vec::new(),
        written: 0,
    };
    storm.stack.start().await?;
    GFS2_TOOLS.make_on(storm.cluster.node(1)).await?;
    for id in 1..=3 {
        storm.mount(id).await?;
    }
    let begin = Instant::now();
    let mut random = Random(ctx.seed().wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
    let mut count = 0;
    while begin.elapsed() < ctx.time().unwrap_or(TIME) {
        let event = EVENTS[random.below(EVENTS.len() as u64) as usize];
        let node = 1 + random.below(3) as u32;
        let other = 1 + (node + random.below(2) as u32) % 3;
        let beside = (random.below(3) == 0).then_some(other);
        count += 1;
        let what = format!("event {count}, {event:?} of n{node}, beside it {beside:?}");
        let happened = tokio::time::timeout(EVENT_LIMIT, storm.event(event, node, beside)).await;
        happened
            .with_context(|| format!("{what}: not over after {EVENT_LIMIT:?}"))?
            .with_context(|| what.clone())?;
        storm.compare().await.context(what)?;
    }
    ctx.phase(&format!("{count} events"), begin.elapsed());
    storm.end().await?;
    Ok(std::fs::remove_file(kept)?)
}

impl Storm {
    async fn event(&self, event: Event, node: u32, beside: Option<u32>) -> Result<()> {
        let beside = async {
            match beside {
                Some(other) => self.remount(other).await,
                None => Ok(()),
            }
        };
        tokio::try_join!(self.happen(event, node), beside).map(drop)
    }

    /// KASAN merges no caches, so GFS2 warns of its own leak when it is unloaded.
    fn can_unload(&self) -> bool {
        self.ctx.kind() != Kind::Kasan
    }

    async fn happen(&self, event: Event, id: u32) -> Result<()> {
        let resets = self.resets(id);
        let kill = Signal::SIGKILL as i32;
        match event {
            Event::Remount => return self.remount(id).await,
            Event::Leave if !self.can_unload() => return self.remount(id).await,
            Event::Leave => {
                self.unmount(id).await?;
                self.stack.stop_on(id).await?;
                self.stack.start_on(id).await?;
                return self.mount(id).await;
            }
            Event::KillFenced => {
                self.stack.daemons(id)?.fenced.kill(kill).await?;
                return self.stack.start_fenced(id).await;
            }
            // The node may be reset before it has answered.
            Event::KillCmand => drop(self.stack.daemons(id)?.cmand.kill(kill).await),
            Event::KillDlmControld => drop(self.stack.daemons(id)?.dlm_controld.kill(kill).await),
            Event::PowerCut => self.cluster.node(id).power_off().await?,
            Event::LinkCut => self.cluster.node(id).isolate(),
        }
        // The others fence it.
        let begin = Instant::now();
        while self.resets(id) == resets {
            ensure!(begin.elapsed() < STEP_LIMIT, "n{id} is not fenced");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let node = self.cluster.node(id);
        node.rejoin();
        node.wait_until_up().await?;
        self.load.lock().await.remove(&id);
        self.stack.start_on(id).await?;
        self.mount(id).await
    }

    /// How often the fence agent of another node has reset it.
    fn resets(&self, id: u32) -> usize {
        let name = self.cluster.node(id).name().to_owned();
        let events = self.cluster.power_log().events();
        let resets = events.iter().filter(|event| {
            event.request.action.cuts_power()
                && event.request.plug.as_ref() == Some(&name)
                && event.reply.ok
        });
        resets.count()
    }

    async fn mount(&self, id: u32) -> Result<()> {
        let node = self.cluster.node(id);
        self.stack
            .wait(&format!("n{id} quorate"), STEP_LIMIT, || async {
                Ok(self.stack.status(id).await?["quorate"] == true)
            })
            .await?;
        self.file_system.mount_on(node).await?;
        let load = node.spawn("load", program_of(&["sh", "-c", LOAD]))?;
        self.load.lock().await.insert(id, load);
        Ok(())
    }

    async fn unmount(&self, id: u32) -> Result<()> {
        let load = self.load.lock().await.remove(&id);
        if let Some(load) = load {
            load.kill(Signal::SIGKILL as i32).await?;
            load.wait(STEP_LIMIT).await?;
        }
        let node = self.cluster.node(id);
        // A killed child of the load's shell keeps waiting for its lock until recovery ends.
        let is_unused = "! grep -qxE 'dd|rm|fsload|ls' /proc/[0-9]*/comm";
        node.wait_for_sh(is_unused, STEP_LIMIT).await?;
        // The GFS2 of Linux 7.3 can deadlock if it unmounts with inodes that others are deleting.
        step(node, "sync; echo 2 >/proc/sys/vm/drop_caches").await?;
        step(node, &format!("umount {MOUNT}")).await?;
        let gone = format!("! ls /sys/kernel/dlm/{}", GFS2_TOOLS.lockspace);
        node.wait_for_sh(&gone, STEP_LIMIT).await.map(drop)
    }

    async fn remount(&self, id: u32) -> Result<()> {
        self.unmount(id).await?;
        self.mount(id).await
    }

    /// Each node writes a file; all nodes find in all files what was written, also before.
    async fn compare(&mut self) -> Result<()> {
        for writer in self.cluster.nodes() {
            self.written += 1;
            let file = format!("{MOUNT}/storm.{}", self.written);
            let write =
                format!("head -c 300000 /dev/urandom >{file} && sync {file} && sha256sum <{file}");
            let written = writer.sh(&write).await?.ok()?.text();
            self.files.push((file, written));
        }
        let many = self.files.len().saturating_sub(FILES_MAX);
        let old: Vec<String> = self.files.drain(..many).map(|(file, _)| file).collect();
        if !old.is_empty() {
            let remove = format!("rm {}", old.join(" "));
            self.cluster.node(1).sh(&remove).await?.ok()?;
        }
        for reader in self.cluster.nodes() {
            self.read_all(reader).await?;
        }
        Ok(())
    }

    async fn read_all(&self, reader: &Node) -> Result<()> {
        let files: Vec<&str> = self.files.iter().map(|(file, _)| file.as_str()).collect();
        let read = format!("for file in {}; do sha256sum <$file; done", files.join(" "));
        let read = reader.run(program_of(&["sh", "-c", &read]), EVENT_LIMIT);
        let read = read.await?.ok()?.text();
        ensure!(
            read.lines().count() == files.len(),
            "{}: files are missing",
            reader.name()
        );
        for ((file, written), read) in self.files.iter().zip(read.lines()) {
            let name = reader.name();
            ensure!(
                written.trim() == read.trim(),
                "{name} finds something else in {file}"
            );
        }
        Ok(())
    }

    async fn end(&self) -> Result<()> {
        if self.ctx.is_kept() {
            return Ok(());
        }
        for id in 1..=3 {
            self.unmount(id).await?;
        }
        let check = format!("{} {DISK}", GFS2_TOOLS.check);
        let checked = self
            .cluster
            .node(1)
            .run(program_of(&["sh", "-c", &check]), STEP_LIMIT);
        let checked = checked.await?;
        let said = format!(
            "{}\n{}",
            checked.text(),
            String::from_utf8_lossy(&checked.stderr)
        );
        let has_only_leftovers = checked.exit.code == Some(4) && fsck::is_undamaged(&said);
        ensure!(
            checked.is_ok() || has_only_leftovers,
            "the file system has damage: {said}"
        );
        self.ctx
            .phase("silence", self.stack.longest_silence().await?);
        if self.can_unload() {
            self.stack.stop().await?;
        }
        Ok(())
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! File systems that the nodes of a cluster share, as their stock tools have them.

use anyhow::Result;

use crate::node::Node;
use crate::node::program_of;
use crate::spec::SHARED_DISKS;
use crate::stack::STEP_LIMIT;

/// A file system as its tools have it.
#[derive(Clone, Copy, Debug)]
pub struct FileSystem {
    /// Command that loads the file system's kernel module.
    pub load: &'static str,
    /// Command that makes the file system; the disk's name follows.
    pub make: &'static str,
    /// Command that mounts it; disk and directory follow.
    pub mount: &'static str,
    /// Command that looks for damage; the disk's name follows.
    pub check: &'static str,
    /// Name of the lockspace that the file system makes when it is mounted.
    pub lockspace: &'static str,
    /// The kernel's message when the journal of a dead node has been replayed.
    pub replayed: &'static str,
    /// Whether its nodes count free blocks on their own and add them up later.
    pub adds_up: bool,
}

impl FileSystem {
    /// Makes it on the shared disk of a node.
    pub async fn make_on(&self, node: &Node) -> Result<()> {
        let FileSystem { load, make, .. } = self;
        step(node, &format!("{load} && {make} {DISK}")).await
    }

    /// Mounts it on a node whose cluster is quorate.
    pub async fn mount_on(&self, node: &Node) -> Result<()> {
        let FileSystem { load, mount, .. } = self;
        let script = format!("{load} && mkdir -p {MOUNT} && {mount} {DISK} {MOUNT}");
        step(node, &script).await
    }
}

/// A step with a program that may take its time.
pub async fn step(node: &Node, script: &str) -> Result<()> {
    let program = program_of(&["sh", "-c", script]);
    node.run(program, STEP_LIMIT).await?.ok().map(drop)
}

/// GFS2 counts free blocks per node and adds up the counts now and then. When it replays a journal
/// it adds what the dead node had not, but without the lock of the sum, so that another node may
/// write an older sum over it: fsck would report that. Here the sum is made every second, and no
/// node dies before it is complete; the load allocates nothing. Quotas are counted in the value
/// blocks of their locks, and added up every second, too. Value blocks also carry the counts of
/// resource groups (`rgrplvb`).
pub const GFS2_TOOLS: FileSystem = FileSystem {
    load: "modprobe gfs2",
    make: "mkfs.gfs2 -O -p lock_dlm -t conclave:shared -j 3 -J 32",
    mount: "mount -t gfs2 -o rgrplvb,statfs_quantum=1,quota=account,quota_quantum=1",
    check: "fsck.gfs2 -f -n",
    lockspace: "shared",
    replayed: "gfs2: .*jid=.*: Done",
    adds_up: true,
};

/// With a cluster stack in user space of which the kernel knows nothing but the name.
pub const OCFS2_TOOLS: FileSystem = FileSystem {
    load: "modprobe -a ocfs2 ocfs2_stack_user && echo pcmk >/sys/fs/ocfs2/cluster_stack",
    make: "mkfs.ocfs2 -q -x -F -N 4 -J size=32M -U C0C1A7E0C0C1A7E0C0C1A7E0C0C1A7E0 \
           --cluster-stack=pcmk --cluster-name=conclave",
    mount: "mount -t ocfs2",
    check: "fsck.ocfs2 -f -n",
    lockspace: "C0C1A7E0C0C1A7E0C0C1A7E0C0C1A7E0",
    replayed: "ocfs2: End replay journal",
    adds_up: false,
};

/// Room for the journals of 32 MiB and some files.
pub const DISK_MIB: u64 = 768;

/// The shared disk that the file system is on, as nodes name it.
pub const DISK: &str = SHARED_DISKS[0];

/// Where the file system is mounted.
pub const MOUNT: &str = "/mnt/shared";

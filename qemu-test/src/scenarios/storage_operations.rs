// SPDX-License-Identifier: GPL-2.0-only
//! One script of storage administration on the stock stack and on Conclave, with two nodes under
//! systemd and udev. Every operation must have the same exit status and output on both.
//!
//! A second script has the troubles that only Conclave reports or survives.

use std::fs::File;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;

use super::shared_vg;
use super::systemd;
use super::walkthrough;
use super::walkthrough::sh;
use crate::cluster::Cluster;
use crate::distribution::dlm_conf;
use crate::node::Node;
use crate::node::program_of;
use crate::provider::corosync_conf;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::spec::SHARED_DISKS;
use crate::stack::Module;
use crate::stack::Stack;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "storage-operations",
    about: "GFS2, OCFS2 and shared LVM are administered with the same results as on the stock stack",
    rungs: &[Kind::Uml, Kind::Qemu],
    limit: Duration::from_secs(1500),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

pub(super) const TROUBLES: Scenario = Scenario {
    name: "storage-troubles",
    about: "hung, slow, missing and busy file systems are reported, and cause no fencing",
    run: |ctx| Box::pin(run_troubles(ctx)),
    ..SCENARIO
};

const SCRIPT: &str = include_str!("storage_operations/script.txt");
const TROUBLES_SCRIPT: &str = include_str!("storage_operations/troubles.txt");

/// The timeout of an operation and of a shutdown. systemd would kill a hung unit only later.
const LIMIT: Duration = Duration::from_secs(85);

/// Packs what the script stores on the system disk. The root of a test node is in memory.
const SAVE: &str = "cd /; tar cf run/disk.tar --one-file-system etc/fstab etc/lvm etc/systemd \
    etc/modules-load.d etc/tmpfiles.d srv var/lib/cluster --ignore-failed-read";

/// The in-tree module can crash if a try-lock is refused before its system call returns; see
/// `docs/known-issues.md`. lvmlockd and the tools of OCFS2 send try-locks. So a stock node has one
/// processor, and runs them in a real-time class, which the kernel's workers cannot overtake.
const REAL_TIME: [&str; 3] = ["chrt", "--rr", "1"];
const REAL_TIME_UNIT: &str = "[Service]\nCPUSchedulingPolicy=rr\nCPUSchedulingPriority=1\n";

/// The result of one operation on one node.
#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    command: &'static str,
    status: Option<i32>,
    /// Whether it succeeded or failed as the script says.
    is_expected: bool,
    output: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Stock,
    Conclave,
    /// Conclave's daemons, with the in-tree module on n2.
    Mixed,
}

/// Two nodes with one of the stacks.
struct Pair {
    cluster: Arc<Cluster>,
    stack: Stack,
    is_stock: bool,
    /// Every command with all its output.
    log: File,
}

async fn run(ctx: Ctx) -> Result<()> {
    // The unlocks of an unmount race with the leave. The in-tree module warns and drops one that
    // arrives after the master has recovered.
    ctx.watchdog().allow("at _receive_message+");
    let (stock, ours) = tokio::try_join!(
        ctx.timed("stock", play(&ctx, Side::Stock, SCRIPT)),
        ctx.timed("conclave", play(&ctx, Side::Conclave, SCRIPT))
    )?;
    let pairs = stock.iter().zip(&ours);
    let wrong = Vec::from_iter(pairs.filter(|(a, b)| a != b || !a.is_expected));
    ensure!(wrong.is_empty(), "stock, Conclave: {wrong:#?}");
    Ok(())
}

async fn run_troubles(ctx: Ctx) -> Result<()> {
    ctx.watchdog().allow("at _receive_message+");
    let mut wrong = play(&ctx, Side::Mixed, TROUBLES_SCRIPT).await?;
    wrong.retain(|outcome| !outcome.is_expected);
    ensure!(wrong.is_empty(), "{wrong:#?}");
    Ok(())
}

async fn play(ctx: &Ctx, side: Side, script: &'static str) -> Result<Vec<Outcome>> {
    let is_stock = side == Side::Stock;
    let module = |id| match (side, id) {
        (Side::Mixed, 2) => Module::InTree,
        _ => Module::Ours,
    };
    let mut spec = ClusterSpec {
        memory_mib: 768,
        shared_disks_mib: vec![1024, 256],
        append: "node.init=systemd systemd.unit=multi-user.target".to_owned(),
        ..ClusterSpec::new(ctx.kind(), 2).with_image().tolerant()
    };
    if is_stock {
        spec.cpus = 1;
    }
    let cluster = ctx.boot(&spec).await?;
    let pair = Pair {
        stack: Stack::new(&cluster, module).with_sections("[quorum]\ntwo_node = true\n"),
        log: File::create(cluster.dir().join("operations.log"))?,
        cluster,
        is_stock,
    };
    pair.play(script).await
}

impl Pair {
    async fn play(&self, script: &'static str) -> Result<Vec<Outcome>> {
        tokio::try_join!(self.boot(1, None), self.boot(2, None))?;
        let mut outcomes = Vec::new();
        for line in script.lines() {
            match line.split_once(' ') {
                None if line == "power-cycle" => self.power_cycle().await?,
                None if line == "start-sshd" => {
                    for node in self.cluster.nodes() {
                        walkthrough::start_sshd(&self.cluster, node).await?;
                    }
                }
                None | Some(("#", _)) => {}
                Some((prompt, command)) => {
                    let nodes = match prompt.trim_end_matches(['#', '!']) {
                        "all" => self.cluster.nodes(),
                        name => std::slice::from_ref(self.cluster.node_named(name)?),
                    };
                    for node in nodes {
                        outcomes.push(self.operate(node, command, prompt.ends_with('#')).await?);
                    }
                }
            }
        }
        let events = self.cluster.power_log().events();
        ensure!(events.is_empty(), "a node was fenced: {events:?}");
        Ok(outcomes)
    }

    async fn operate(&self, node: &Node, command: &'static str, succeeds: bool) -> Result<Outcome> {
        let ([a, b, _], n1) = (SHARED_DISKS, self.cluster.node(1).address());
        let script = format!("export PATH=/usr/sbin:/usr/bin A={a} B={b} N1={n1}\n{command}");
        let class: &[&str] = if self.is_stock { &REAL_TIME } else { &[] };
        let program = program_of(&[class, &["sh", "-ec", &script]].concat());
        let ran = node.run(program, LIMIT).await?;
        let outcome = Outcome {
            command,
            status: ran.exit.code,
            is_expected: ran.is_ok() == succeeds,
            output: ran.text(),
        };
        let errors = String::from_utf8_lossy(&ran.stderr);
        write!(&self.log, "{}: {outcome:?}\n{errors}", node.name())?;
        ensure!(!ran.exit.timed_out, "{}: {command} hangs", node.name());
        Ok(outcome)
    }

    /// Shuts the nodes down one after the other with everything active, and boots them.
    async fn power_cycle(&self) -> Result<()> {
        let (first, second) = (self.shut_down(1).await?, self.shut_down(2).await?);
        self.cluster.power_on_all().await?;
        tokio::try_join!(self.boot(1, Some(&first)), self.boot(2, Some(&second))).map(drop)
    }

    /// Returns the node's system disk.
    async fn shut_down(&self, id: u32) -> Result<Vec<u8>> {
        let node = self.cluster.node(id);
        sh(node, SAVE).await?;
        let disk = node.read_file("/run/disk.tar").await?;
        node.spawn_argv("poweroff", &["systemctl", "poweroff"])?;
        let is_off = || async { Ok(!node.is_on().await) };
        self.stack.wait("the shutdown", LIMIT, is_off).await?;
        node.power_off().await?;
        Ok(disk)
    }

    async fn boot(&self, id: u32, disk: Option<&[u8]>) -> Result<()> {
        let node = self.cluster.node(id);
        shared_vg::install_units(node).await?;
        let mut script = match self.is_stock {
            true => self.install_stock(node).await?,
            false => systemd::install(node, &self.stack).await?,
        };
        if let Some(disk) = disk {
            node.write_file("/run/disk.tar", disk, 0o600).await?;
            script += &format!("\n{}", walkthrough::RESTORE);
        }
        walkthrough::start_systemd(node, &script).await?;
        walkthrough::wait_for_boot(node).await
    }

    /// Configures the stock stack, and returns the script that enables it.
    async fn install_stock(&self, node: &Node) -> Result<String> {
        let corosync = corosync_conf(&self.cluster, false);
        let corosync = corosync.replace("votequorum\n", "votequorum\n two_node: 1\n");
        for (path, text) in [
            ("/etc/corosync/corosync.conf", corosync),
            ("/etc/dlm/dlm.conf", dlm_conf(&self.cluster)),
            (
                "/etc/systemd/system/lvmlockd.service.d/real-time.conf",
                REAL_TIME_UNIT.to_owned(),
            ),
        ] {
            node.write_file(path, text.as_bytes(), 0o644).await?;
        }
        // The script and the LVM units use Conclave's name of the unit.
        Ok(
            "ln -s dlm.service /usr/lib/systemd/system/dlm_controld.service
            rm -f /etc/init.d/corosync /etc/init.d/dlm; systemctl --root=/ enable corosync dlm"
                .to_owned(),
        )
    }
}

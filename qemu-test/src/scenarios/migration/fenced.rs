// SPDX-License-Identifier: GPL-2.0-only
//! Follows `docs/pacemaker-fenced.md` from corosync to fenced and back, with the in-tree module.
//! Fencing
//! works after each switch, and in between pcs changes the cluster.

use anyhow::Result;

use super::Mounts;
use super::UntouchedService;
use super::changes;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::pacemaker::Fencing;
use crate::pacemaker::Pacemaker;
use crate::pacemaker::spec;
use crate::pacemaker::storage;
use crate::pacemaker::wait_for_status;
use crate::pacemaker::wait_until_idle;
use crate::provider::corosync_conf;
use crate::provider::wait_for_full_ring;
use crate::scenario::Ctx;
use crate::scenario::Scenario;
use crate::scenarios::pacemaker::make_storage;
use crate::scenarios::pacemaker::prepare_lvm;
use crate::scenarios::shared_log::SHARED;
use crate::scenarios::walkthrough;
use crate::scenarios::walkthrough::Step;
use crate::scenarios::walkthrough::SystemDisk;
use crate::scenarios::walkthrough::follow_journal;
use crate::scenarios::walkthrough::sh;
use crate::shared_fs::DISK_MIB;
use crate::spec::MEMORY_MAX_MIB;

pub(in crate::scenarios) const FENCED: Scenario = Scenario {
    name: "migration-fenced",
    about: "docs/pacemaker-fenced.md: from corosync and back, with changes by pcs in between",
    run: |ctx| Box::pin(run(ctx)),
    ..super::SCENARIO
};

const PAGE: &str = include_str!("../../../../docs/pacemaker-fenced.md");

/// The nodes have no package archive.
const STOCK_PACKAGE: &str = "/opt/conclave/clients/dlm-controld.deb";

async fn run(ctx: Ctx) -> Result<()> {
    let mut spec = spec(ctx.kind(), 3).with_shared_disk(DISK_MIB);
    spec.memory_mib = MEMORY_MAX_MIB;
    spec.append = "node.init=systemd systemd.unit=multi-user.target".to_owned();
    let cluster = ctx.boot(&spec).await?;
    let [n1, n2, n3] = [1, 2, 3].map(|id| cluster.node(id));
    let fencing = Fencing::Switch { delay_s: 0 };
    let mut pacemaker = Pacemaker::new(&ctx.host().assets, &cluster, fencing, false)?;
    let boot = async |node: &Node| {
        pacemaker.prepare(node).await?;
        prepare_lvm(node).await?;
        walkthrough::copy_packages(&ctx, node).await?;
        let config = corosync_conf(&cluster, true);
        node.write_file("/etc/corosync/authkey", &[7; 256], 0o400)
            .await?;
        let script = format!("echo '{config}' >/etc/corosync/corosync.conf");
        walkthrough::start_systemd(node, &script).await?;
        follow_journal(node).await?;
        sh(node, super::NO_HELPER).await?;
        let script = "SYSTEMCTL_SKIP_SYSV=1 systemctl enable --no-reload corosync pacemaker
            modprobe dlm; systemctl start corosync";
        sh(node, script).await
    };
    tokio::try_join!(boot(n1), boot(n2), boot(n3))?;
    wait_for_full_ring(&cluster).await?;
    ctx.timed("storage", make_storage(n1)).await?;
    walkthrough::run(&cluster, "all", "systemctl start pacemaker").await?;
    ctx.timed("start", pacemaker.settle()).await?;
    let create = format!("cibadmin -C -o resources -X \"{}\"", storage(SHARED));
    sh(n1, &create).await?;
    let mut mounts = Mounts::of_clone("mounts");
    ctx.timed("mount", mounts.start(&cluster)).await?;
    pacemaker.move_to(n1).await?;
    let service = UntouchedService::watch(n1).await?;

    let (_, section) = PAGE
        .split_once("## Migrating to fenced")
        .expect("a heading");
    visit_fenced(&ctx, &cluster, &mut pacemaker, &mut mounts, section).await?;
    sh(n1, "pidof corosync && ! pidof groupd cmand fenced").await?;
    service.check().await
}

/// Migrates to fenced, fences a node, changes the cluster, and goes back.
async fn visit_fenced(
    ctx: &Ctx,
    cluster: &Cluster,
    pacemaker: &mut Pacemaker,
    mounts: &mut Mounts,
    section: &str,
) -> Result<()> {
    let [n1, n3] = [1, 3].map(|id| cluster.node(id));
    let (there, back) = section.split_once("### Going back").expect("a heading");
    let disk = ctx.timed("there", follow(cluster, pacemaker, mounts, there));
    let disk = disk.await?.expect("the section tests fencing");
    wait_for_status(n1, "OFFLINE: [ n3 ]").await?;
    wait_until_idle(n1).await?;
    sh(n1, "fence_tool history | grep n3").await?;
    n3.wait_until_up().await?;
    pacemaker.prepare(n3).await?;
    prepare_lvm(n3).await?;
    disk.boot(ctx, n3, "").await?;
    follow_journal(n3).await?;
    ctx.timed("rejoin", pacemaker.settle()).await?;
    walkthrough::run(cluster, "all", "pidof groupd && ! pidof corosync").await?;
    mounts.start(cluster).await?;
    ctx.timed("changes", changes::run(cluster)).await?;
    pacemaker.settle().await?;
    mounts.start(cluster).await?;

    ctx.timed("back", follow(cluster, pacemaker, mounts, back))
        .await?;
    Ok(())
}

/// Runs the commands of a section, and does what its prose asks for between them. If it fences
/// n3, that node's disk is returned.
async fn follow(
    cluster: &Cluster,
    pacemaker: &mut Pacemaker,
    mounts: &mut Mounts,
    text: &str,
) -> Result<Option<SystemDisk>> {
    let (n1, n3) = (cluster.node(1), cluster.node(3));
    let mut disk = None;
    for (who, step) in walkthrough::steps(text) {
        let Step::Command(command) = step else {
            continue;
        };
        if command == "systemctl start pacemaker" {
            wait_for_full_ring(cluster).await?;
        } else if command.ends_with("maintenance-mode --update true") {
            mounts.stop(cluster).await?;
        } else if command.ends_with("maintenance-mode --delete") {
            sh(
                n1,
                "test ! -e /root/import.out || sed 1d /root/import.out | sh -ex",
            )
            .await?;
        } else if command.starts_with("stonith_admin") {
            pacemaker.settle().await?;
            pacemaker.expect_reset(n3);
            disk = Some(SystemDisk::save(n3).await?);
        }
        let script = walkthrough::with_package_file(command)
            .replace("install dlm-controld", &format!("install {STOCK_PACKAGE}"))
            .replace("apt install", "apt install -y -o DPkg::Inhibit-Shutdown=0")
            .replace("cman_tool import", "cman_tool import >import.out");
        walkthrough::run(cluster, who.trim(), &format!("cd /root; {script}")).await?;
        if command == "cman_tool keygen" {
            distribute(cluster).await?;
        } else if command == "systemctl start pacemaker" {
            pacemaker.settle().await?;
        } else if command.ends_with("--delete") || command.starts_with("cibadmin --replace") {
            mounts.start(cluster).await?;
        }
    }
    Ok(disk)
}

/// Step 2 of the page, for nodes that keep the in-tree module.
async fn distribute(cluster: &Cluster) -> Result<()> {
    let edit = r#"sed -i '/^\[\[node]]/a wire = "in-tree"' /etc/cluster/cluster.toml
        cman_tool config check"#;
    sh(cluster.node(1), edit).await?;
    for path in ["/etc/cluster/cluster.toml", "/etc/cluster/cluster.key"] {
        let content = cluster.node(1).read_file(path).await?;
        for node in &cluster.nodes()[1..] {
            node.write_file(path, &content, 0o600).await?;
        }
    }
    Ok(())
}

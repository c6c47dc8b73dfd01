// SPDX-License-Identifier: GPL-2.0-only
//! Follows `docs/guide.md` and `docs/ocfs2.md`, command by command, on three machines with systemd
//! and the packages. n1 simulates the management controllers.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::Result;

use super::walkthrough;
use super::walkthrough::Step;
use super::walkthrough::SystemDisk;
use super::walkthrough::named;
use super::walkthrough::sh;
use super::walkthrough::steps;
use crate::bmc;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::Kind;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "guide",
    about: "docs/guide.md: packages, IPMI, GFS2, our module on Debian 13's kernel, a crash",
    rungs: &[Kind::Qemu],
    limit: Duration::from_secs(3000),
    expect: Expect::Success,
    run: |ctx| Box::pin(run_on_test_image(ctx, GUIDE.to_owned())),
};

pub(super) const OCFS2: Scenario = Scenario {
    name: "ocfs2-6.12",
    about: "the guide on Debian 13's kernel, with the file system of docs/ocfs2.md",
    run: |ctx| Box::pin(run_on_test_image(ctx, with_ocfs2())),
    ..SCENARIO
};

pub(super) const DEBIAN_12: Scenario = Scenario {
    name: "debian-12",
    about: "the guide on a fresh Debian 12 that has installed a release with apt and DKMS",
    run: |ctx| Box::pin(run_on_fresh_debian(ctx, "debian-12", "6.1")),
    ..SCENARIO
};

pub(super) const DEBIAN_13: Scenario = Scenario {
    name: "debian-13",
    about: "the same on Debian 13",
    run: |ctx| Box::pin(run_on_fresh_debian(ctx, "debian-13", "6.12")),
    ..SCENARIO
};

const GUIDE: &str = include_str!("../../../docs/guide.md");

/// The nodes have no package archive, so they get files, with the prebuilt module.
/// [`DEBIAN_12`] and [`DEBIAN_13`] test the repository and DKMS.
const FROM_ARCHIVE: &str =
    "linux-headers-amd64 linux-headers-$(uname -r) conclave-dlm-dkms conclave";
const FROM_FILES: &str =
    "/root/conclave-dlm-module-*.deb /root/conclave_*.deb /root/conclave-base_*.deb";

/// The root of a node does not survive a reset.
const RESTORE_MODULE: &str = "dpkg -x /root/conclave-dlm-module-*.deb /; depmod";

/// The guide with OCFS2 in place of GFS2.
fn with_ocfs2() -> String {
    let sections = GUIDE
        .split("\n## ")
        .map(|section| match section.lines().next() {
            Some("Create a file system") => include_str!("../../../docs/ocfs2.md"),
            Some(_) | None => section,
        });
    sections.collect::<Vec<_>>().join("\n")
}

async fn run_on_test_image(ctx: Ctx, page: String) -> Result<()> {
    let cluster = ctx.boot(&walkthrough::spec(&ctx, Some("6.12"))).await?;
    for node in cluster.nodes() {
        walkthrough::copy_packages(&ctx, node).await?;
    }
    follow(&ctx, &cluster, &page).await
}

/// Boots the system that `tools/xtask/packages/fresh.sh` has installed.
async fn run_on_fresh_debian(ctx: Ctx, name: &str, series: &'static str) -> Result<()> {
    let mut spec = walkthrough::spec(&ctx, Some(series));
    let target = ctx.host().assets.target();
    spec.root_image = Some(target.join(format!("dist/{name}.erofs")));
    let cluster = ctx.boot(&spec).await?;
    let mut page = String::new();
    for heading in [
        "Create the cluster",
        "Create a file system",
        "Stop, patch and start",
    ] {
        page += walkthrough::section(GUIDE, heading)?;
    }
    follow(&ctx, &cluster, &page).await?;
    let check =
        "modinfo -n dlm | grep /updates/dkms/; grep own-runtime /sys/module/dlm/parameters/build
        grep 'from n1' /srv/shared/hello";
    walkthrough::run(&cluster, "all", check).await
}

async fn follow(ctx: &Ctx, cluster: &Cluster, page: &str) -> Result<()> {
    let [n1, n2, n3] = [1, 2, 3].map(|id| cluster.node(id));
    let booted =
        async { tokio::try_join!(boot(cluster, n1), boot(cluster, n2), boot(cluster, n3)) };
    ctx.timed("systemd", booted).await?;
    let network = n1.address().octets()[2];
    for id in 1..=3 {
        let address = Ipv4Addr::new(10, 77, network, 100 + id);
        sh(n1, &format!("ip address add {address}/24 dev eth0")).await?;
        bmc::simulate(n1, &format!("n{id}"), address, "change-me").await?;
    }
    // The rig has other names for the disk and the network, and emulated machines are slow.
    let page = page
        .replace(FROM_ARCHIVE, FROM_FILES)
        .replace("virtio-shared", "virtio-shared1")
        .replace("10.77.1.", &format!("10.77.{network}."))
        .replace("--agent ", "--agent-timeout 120 --agent ");
    let mut crashed: Option<SystemDisk> = None;
    for (who, step) in steps(&page) {
        if let Some(disk) = crashed.take_if(|_| who == "n3") {
            ctx.timed("back", disk.boot(ctx, n3, RESTORE_MODULE))
                .await?;
        }
        match step {
            Step::File { path, text } => {
                named(cluster, who)?
                    .write_file(path, text.as_bytes(), 0o644)
                    .await?;
            }
            Step::Command(command) if command.contains("sysrq-trigger") => {
                crashed = Some(SystemDisk::save(n3).await?);
                n3.spawn_argv("sysrq", &["sh", "-c", command])?;
            }
            Step::Await { command, text } => {
                walkthrough::await_output(named(cluster, who)?, command, text).await?;
            }
            Step::Command(command) => walkthrough::run(cluster, who, command).await?,
        }
    }
    Ok(())
}

async fn boot(cluster: &Cluster, node: &Node) -> Result<()> {
    // Python's first run compiles its modules, which takes an emulated machine very long.
    walkthrough::start_systemd(node, "fence_ipmilan -o metadata >/dev/null").await?;
    walkthrough::wait_for_boot(node).await?;
    walkthrough::start_sshd(cluster, node).await
}

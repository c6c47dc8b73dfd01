// SPDX-License-Identifier: GPL-2.0-only
//! `shared-vg@.service` under systemd, with the distribution's LVM and its units.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;

use super::lvmlockd::LVM_CONF;
use super::systemd;
use crate::node::Node;
use crate::node::program_of;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::spec::SHARED_DISKS;
use crate::stack::Module;
use crate::stack::Stack;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "shared-vg",
    about: "a shared volume group outlives an upgrade of LVM, stops with cmand, obeys nocluster",
    rungs: &[Kind::Uml, Kind::Qemu],
    limit: Duration::from_secs(900),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

/// More time than a boot or one of the scripts takes on a busy host.
const LIMIT: Duration = Duration::from_secs(240);

const UNITS: [(&str, &str); 3] = [
    (
        "/usr/lib/systemd/system/dlm-mounts.service",
        include_str!("../../../tools/packaging/etc/dlm-mounts.service"),
    ),
    (
        "/usr/lib/systemd/system/shared-vg@.service",
        include_str!("../../../tools/packaging/etc/shared-vg@.service"),
    ),
    (
        "/usr/lib/systemd/system/lvmlocks.service.d/conclave.conf",
        include_str!("../../../tools/packaging/etc/lvmlocks.conf"),
    ),
];

/// Another node holds one volume exclusively.
const START: &str = "systemctl start shared-vg@data; test -e /dev/data/web -a ! -e /dev/data/own";

/// The commands of lvm2-lockd's postinst.
const UPGRADE: &str = r#"
    state() { systemctl show -p InvocationID,ActiveState lvmlockd shared-vg@data; }
    before=$(state)
    systemctl daemon-reload
    deb-systemd-invoke restart lvmlockd.service lvmlocks.service || true
    test "$(state)" = "$before"
    lvs data/web"#;

/// Without the volume group, LVM's units can be restarted as usual.
const RESTART_LVM: &str = "systemctl stop shared-vg@data; test ! -e /dev/data/web
    systemctl restart lvmlockd lvmlocks";

const RESTART_CMAND: &str = "before=$(pidof dlm_controld)
    systemctl restart cmand fenced dlm_controld
    test $(pidof dlm_controld) != $before";

const STOP_CMAND: &str = r#"systemctl stop cmand
    test -z "$(pidof cmand dlm_controld)$(ls /sys/kernel/dlm)""#;

/// systemd reads the command line whenever it starts a unit.
const NOCLUSTER: &str = r#"echo "$(cat /proc/cmdline) nocluster" >/run/cmdline
    mount --bind /run/cmdline /proc/cmdline
    systemctl stop lvmlockd; systemctl daemon-reload
    systemctl start cmand fenced dlm_controld
    if systemctl start srv-web.mount; then exit 1; fi
    until test -z "$(systemctl list-jobs --no-legend)"; do sleep 0.1; done
    test -z "$(pidof cmand fenced dlm_controld)""#;

async fn run(ctx: Ctx) -> Result<()> {
    let spec = ClusterSpec::new(ctx.kind(), 3).with_image();
    let mut spec = spec.with_shared_disk(64);
    spec.append = "node.init=systemd systemd.unit=multi-user.target".to_owned();
    let cluster = ctx.boot(&spec).await?;
    let stack = Stack::new(&cluster, |_| Module::Ours);
    for node in cluster.nodes() {
        systemd::begin(node, &stack).await?;
    }
    for node in cluster.nodes() {
        stack.wait_for_view(node.id(), &[1, 2, 3], LIMIT).await?;
    }
    let (first, second) = (cluster.node(1), cluster.node(2));
    tokio::try_join!(start_lvm(first), start_lvm(second))?;
    let create = format!(
        "vgcreate --shared --locktype dlm data {}
         lvcreate -an -n web -L 4M data; lvcreate -Zn -n own -L 4M data",
        SHARED_DISKS[0]
    );
    sh(first, &create).await?;
    for script in [
        START,
        UPGRADE,
        RESTART_LVM,
        START,
        RESTART_CMAND,
        START,
        STOP_CMAND,
    ] {
        sh(second, script).await?;
    }
    let mut lines = include_str!("../../../docs/lvm.md").lines();
    let fstab = lines.find_map(|it| it.strip_prefix("all# ").filter(|_| it.contains("fstab")));
    sh(second, fstab.context("the manual has no mount")?).await?;
    sh(second, NOCLUSTER).await?;
    let events = cluster.power_log().events();
    ensure!(events.is_empty(), "a node was fenced: {events:?}");
    Ok(())
}

/// Installs what Conclave's package adds to the units of LVM and of mounts.
pub(super) async fn install_units(node: &Node) -> Result<()> {
    sh(node, "mkdir /usr/lib/systemd/system/lvmlocks.service.d").await?;
    for (path, text) in UNITS {
        node.write_file(path, text.as_bytes(), 0o644).await?;
    }
    Ok(())
}

async fn start_lvm(node: &Node) -> Result<()> {
    install_units(node).await?;
    node.write_file("/etc/lvm/lvm.conf", LVM_CONF.as_bytes(), 0o644)
        .await?;
    let script = "modprobe dm_mod; mkdir -p /run/lvm /run/lock/lvm; rm -f /usr/sbin/policy-rc.d
        systemctl start dlm_controld; systemctl enable --now lvmlockd lvmlocks";
    sh(node, script).await
}

async fn sh(node: &Node, script: &str) -> Result<()> {
    let program = program_of(&["sh", "-exc", script]);
    let Err(error) = node.run(program, LIMIT).await.and_then(|it| it.ok()) else {
        return Ok(());
    };
    let log = "journalctl -b --no-pager -n 60; systemctl list-jobs";
    let log = node.sh(log).await?.text();
    Err(error.context(format!("{}: {script}\n{log}", node.name())))
}

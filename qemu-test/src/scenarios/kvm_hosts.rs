// SPDX-License-Identifier: GPL-2.0-only
//! Follows `docs/kvm.md` on three hosts with systemd, multipathd, libvirt and QEMU.

use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;

use super::installed;
use super::walkthrough;
use super::walkthrough::Step;
use super::walkthrough::named;
use super::walkthrough::sh;
use super::walkthrough::until;
use crate::node::Node;
use crate::san;
use crate::san::TARGET;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::Kind;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "kvm-hosts",
    about: "docs/kvm.md: a multipath LUN, init --reserve, GFS2, a live migration, a crash",
    rungs: &[Kind::Uml],
    limit: Duration::from_secs(1500),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

/// Stands for `apt install`, because the nodes have no package archive.
const INSTALL: &str = "modprobe -a sd_mod iscsi_tcp dm-multipath dm-service-time
    mount -m -r /opt/conclave/libvirt/root.erofs /run/packages
    mount -t overlay -o lowerdir=/usr:/run/packages/usr packages /usr
    cp -r /run/packages/etc /run/packages/var /; systemd-sysusers; useradd -rU libvirt-qemu
    printf '%s\n' 'namespaces = []' 'cgroup_controllers = []' 'seccomp_sandbox = 0' \
        >/etc/libvirt/qemu.conf
    echo 'auth_unix_rw = \"none\"' >/etc/libvirt/libvirtd.conf
    echo InitiatorName=$(iscsi-iname) >/etc/iscsi/initiatorname.iscsi
    systemctl daemon-reload; systemctl start libvirtd.socket virtlogd.socket";

/// A boot sector that counts in memory, and writes the count to the disk's second sector.
const GUEST: [&[u8]; 8] = [
    b"\x66\xff\x06\x00\x80", // inc dword [0x8000]
    b"\xb8\x01\x03",         // mov ax, 0x301: write one sector
    b"\xbb\x00\x80",         // mov bx, 0x8000
    b"\xb9\x02\x00",         // mov cx, 2
    b"\xba\x80\x00",         // mov dx, 0x80
    b"\xcd\x13",             // int 0x13
    b"\xfb\xf4\xf4\xf4\xf4", // sti, and hlt for four ticks
    b"\xeb\xe6",             // jmp to the start
];

const INITIATOR: &str = "$(ls /sys/class/iscsi_session/*/initiatorname | head -1)";

const COUNT: &str = "dd if=/srv/images/web.img iflag=direct bs=4k count=1 | od -An -j512 -N4 -tu4";

async fn run(ctx: Ctx) -> Result<()> {
    let mut spec = installed::spec(&ctx, 4).with_second_network();
    // QEMU maps 1 GiB for its translated code.
    spec.append += " sysctl.vm.overcommit_memory=1";
    let cluster = installed::boot_as(&ctx, &spec).await?;
    for node in cluster.nodes() {
        let role = if node.id() == TARGET {
            "serve"
        } else {
            "addresses"
        };
        san::set_up(node, "scsi", role, 1).await?;
    }
    let (n1, mut image) = (cluster.node(1), GUEST.concat());
    image.resize(1 << 20, 0);
    image[510..512].copy_from_slice(b"\x55\xaa");
    n1.write_file("/root/system.img", &image, 0o644).await?;
    let page = include_str!("../../../docs/kvm.md")
        .replace("\"kvm\"", "\"qemu\"")
        .replace(">1024<", ">16<");
    for (who, step) in walkthrough::steps(&page) {
        match step {
            Step::File { path, text } => {
                for node in cluster
                    .nodes()
                    .iter()
                    .filter(|it| who == "all" || who == it.name())
                {
                    node.write_file(path, text.as_bytes(), 0o644).await?;
                }
            }
            Step::Command(command) if command.starts_with("apt install") => {
                walkthrough::run(&cluster, who, INSTALL).await?
            }
            Step::Command(command) if command.contains("sysrq-trigger") => {
                named(&cluster, who)?.power_off().await?
            }
            Step::Command(command) if command.contains("--reserve") => {
                walkthrough::run(
                    &cluster,
                    "all",
                    &format!("mount --bind /proc/sys/kernel/ostype {INITIATOR}"),
                )
                .await?;
                installed::expect(n1, command, 1, "both use the initiator name Linux").await?;
                walkthrough::run(&cluster, "all", &format!("umount {INITIATOR}")).await?;
                ctx.timed(
                    "init",
                    installed::expect(n1, command, 0, super::init::VERIFIED),
                )
                .await?;
            }
            Step::Command(command) if command.contains("migrate") => {
                until(n1, &format!("[ $({COUNT}) -gt 20 ]")).await?;
                let before = next_count(n1).await?;
                ctx.timed("migration", walkthrough::run(&cluster, who, command))
                    .await?;
                ensure!(next_count(n1).await? > before, "the guest has restarted");
            }
            Step::Await { command, text } => {
                walkthrough::await_output(named(&cluster, who)?, command, text).await?;
            }
            Step::Command(command) => walkthrough::run(&cluster, who, command).await?,
        }
    }
    next_count(n1).await.map(drop)
}

/// Waits for a write of the guest.
async fn next_count(node: &Node) -> Result<u32> {
    let last = sh(node, COUNT).await?;
    until(node, &format!("[ $({COUNT}) -ne {last} ]")).await?;
    Ok(sh(node, COUNT).await?.trim().parse()?)
}

// SPDX-License-Identifier: GPL-2.0-only
//! What scenarios need to follow a page of the manual on nodes with systemd and the packages.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use guest_init::handover;

use super::systemd::PRUNE;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::node::program_of;
use crate::scenario::Ctx;
use crate::shared_fs::DISK_MIB;
use crate::spec::ClusterSpec;
use crate::spec::GuestFile;

/// More time than one command or a boot takes on an emulated machine.
pub(super) const LIMIT: Duration = Duration::from_secs(900);

/// What mounts need from the early boot. Emulation is slow, so udev handles only the devices that
/// matter here, and only the generator for fstab runs.
const EARLY_BOOT: &str = "mkdir sysinit.target.wants multi-user.target.wants
    ln -s ../systemd-udevd.service ../systemd-udev-trigger.service sysinit.target.wants
    ln -s ../systemd-modules-load.service ../systemd-tmpfiles-setup.service sysinit.target.wants
    ln -s ../systemd-udevd-kernel.socket ../systemd-udevd-control.socket sockets.target.wants
    ln -s ../remote-fs.target ../systemd-user-sessions.service multi-user.target.wants
    sed -i 's/trigger --type=all.*/trigger -c add -s block -s misc/' systemd-udev-trigger.service
    find ../system-generators -type f ! -name systemd-fstab-generator -delete";

/// The image has the servers of all scenarios, and Debian enables each at its installation.
const DISABLE_SERVERS: &str =
    "rm -rf /etc/systemd/system/*.wants /etc/systemd/system/*.requires /etc/rc?.d";

/// Packs the files that the pages, the daemons and the package's scripts write.
const SAVE: &str = "cd /; tar cf run/disk.tar --one-file-system etc/cluster etc/fstab etc/lvm \
    etc/drbd.d \
    etc/systemd etc/modules-load.d etc/tmpfiles.d srv var/lib/dpkg/status etc/corosync \
    var/lib/corosync var/lib/pacemaker/cib $(find var/lib/dpkg/info -name 'conclave*') \
    $(ls -d etc/dlm var/lib/cluster usr/lib/*/libstonithd.so.26 2>/dev/null)";

/// Unpacks saved files. They stand for a disk that has survived, which cmand must not take for a
/// backup.
pub(super) const RESTORE: &str = "tar xf /run/disk.tar -C /\ntouch -c /var/lib/cluster/cmand.view";

/// Unpacks the daemons and tools without running the packages' scripts.
pub(super) const UNPACK: &str =
    "dpkg -x /root/conclave_*.deb /; dpkg -x /root/conclave-base_*.deb /";

/// One thing that the reader of the guide does.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step<'a> {
    Command(&'a str),
    /// Repeat the command until it prints the text. A page marks the first command of a block so
    /// with `<!-- await: TEXT -->`.
    Await {
        command: &'a str,
        text: &'a str,
    },
    File {
        path: &'a str,
        text: &'a str,
    },
}

/// All steps, each with its node or `all`.
pub(super) fn steps(guide: &str) -> Vec<(&str, Step<'_>)> {
    let mut steps = Vec::new();
    let mut parts = guide.split("```");
    while let (Some(prose), Some(block)) = (parts.next(), parts.next()) {
        let (language, text) = block.split_once('\n').unwrap_or_default();
        let remark = prose.lines().last().unwrap_or("");
        let words: Vec<&str> = remark.split(' ').collect();
        if let ["<!--", "file:", who, path, "-->"] = words[..] {
            steps.push((who, Step::File { path, text }));
        } else if language == "console" {
            let mut commands = text.lines().filter_map(|line| line.split_once("# "));
            if let Some(text) = awaited_text(remark)
                && let Some((who, command)) = commands.next()
            {
                steps.push((who, Step::Await { command, text }));
            }
            steps.extend(commands.map(|(who, command)| (who, Step::Command(command))));
        }
    }
    steps
}

fn awaited_text(remark: &str) -> Option<&str> {
    remark.strip_prefix("<!-- await: ")?.strip_suffix(" -->")
}

/// Carries out a [`Step::Await`].
pub(super) async fn await_output(node: &Node, command: &str, text: &str) -> Result<()> {
    until(node, &format!("{command} 2>&1 | grep -F '{text}'")).await
}

/// The text below a heading, up to the next heading of any level.
pub(super) fn section<'a>(page: &'a str, heading: &str) -> Result<&'a str> {
    let parts = page.split_once(&format!("# {heading}\n"));
    let (_, rest) = parts.with_context(|| format!("the page has no heading {heading:?}"))?;
    Ok(rest.split_once("\n#").map_or(rest, |(text, _)| text))
}

pub(super) fn named<'a>(cluster: &'a Cluster, name: &str) -> Result<&'a Node> {
    let node = cluster.nodes().iter().find(|node| node.name() == name);
    node.with_context(|| format!("the guide has a node {name:?}"))
}

pub(super) async fn sh(node: &Node, script: &str) -> Result<String> {
    let program = program_of(&["env", "PATH=/usr/sbin:/usr/bin", "sh", "-ec", script]);
    Ok(node.run(program, LIMIT).await?.ok()?.text())
}

/// Waits for a condition. Frequent checks would take most of an emulated machine's time.
pub(super) async fn until(node: &Node, condition: &str) -> Result<()> {
    let script = format!("until {condition}; do sleep 1; done");
    sh(node, &script).await.map(drop)
}

/// Runs a command on the node that `who` names, or on all.
pub(super) async fn run(cluster: &Cluster, who: &str, command: &str) -> Result<()> {
    if who == "all" {
        let [n1, n2, n3] = [1, 2, 3].map(|id| sh(cluster.node(id), command));
        return tokio::try_join!(n1, n2, n3).map(drop);
    }
    sh(named(cluster, who)?, command).await.map(drop)
}

/// Three machines that start systemd, with a shared disk.
pub(super) fn spec(ctx: &Ctx, series: Option<&'static str>) -> ClusterSpec {
    // On a busy host, udev finds a disk later than systemd would wait for it. The last three
    // parameters make emulation faster.
    let append = format!(
        "node.init=systemd systemd.unit=multi-user.target systemd.default_device_timeout_sec={} \
         norandmaps mitigations=off lsm=capability",
        LIMIT.as_secs()
    );
    ClusterSpec {
        series,
        append,
        ..ClusterSpec::new(ctx.kind(), 3).with_shared_disk(DISK_MIB)
    }
}

/// The built Debian packages whose file names begin with `prefix`, each with its place in `/root`.
pub(super) fn packages(ctx: &Ctx, prefix: &str) -> Result<Vec<GuestFile>> {
    let directory = ctx.host().assets.target().join("deb/out");
    let mut packages = Vec::new();
    for entry in std::fs::read_dir(directory).context("no packages: cargo xtask deb")? {
        let entry = entry?;
        let name = entry.file_name().display().to_string();
        if name.starts_with(prefix) && name.ends_with(".deb") && !name.contains("dbgsym") {
            packages.push(GuestFile {
                from: entry.path(),
                to: format!("/root/{name}"),
            });
        }
    }
    Ok(packages)
}

/// Copies all built packages into `/root`.
pub(super) async fn copy_packages(ctx: &Ctx, node: &Node) -> Result<()> {
    copy_package(ctx, node, "conclave").await
}

/// Makes a command that installs one of our packages name its file, for lack of a repository.
pub(super) fn with_package_file(command: &str) -> String {
    match command.strip_prefix("apt install conclave") {
        Some(rest) => format!("apt install /root/conclave{rest}_*.deb"),
        None => command.to_owned(),
    }
}

/// Copies those whose file names begin with `prefix`.
pub(super) async fn copy_package(ctx: &Ctx, node: &Node, prefix: &str) -> Result<()> {
    for package in packages(ctx, prefix)? {
        let bytes = std::fs::read(&package.from)?;
        node.write_file(&package.to, &bytes, 0o644).await?;
    }
    Ok(())
}

/// Starts systemd after a script, with only the early units that mounts need.
pub(super) async fn start_systemd(node: &Node, script: &str) -> Result<()> {
    hand_over(node, &format!("{PRUNE}\n{EARLY_BOOT}\n{script}")).await
}

/// Starts systemd after a script, with Debian's complete boot. Too slow for emulated machines.
pub(super) async fn start_whole_systemd(node: &Node, script: &str) -> Result<()> {
    hand_over(node, &format!("{DISABLE_SERVERS}\n{script}")).await
}

async fn hand_over(node: &Node, script: &str) -> Result<()> {
    let identity = format!(
        "echo {:032x} >/etc/machine-id; echo {} >/etc/hostname",
        node.id(),
        node.name()
    );
    let script = format!("{identity}\n{script}\ntouch {}", handover::GO);
    sh(node, &script).await.map(drop)
}

/// Lets root log in from every node, by name. All nodes have the image's host key, which also
/// serves as root's key.
pub(super) async fn start_sshd(cluster: &Cluster, node: &Node) -> Result<()> {
    let line = |it: &Node| format!("{} {}\n", it.address(), it.name());
    let hosts = String::from_iter(cluster.nodes().iter().map(line));
    let script = format!(
        "echo '127.0.0.1 localhost\n{hosts}' >/etc/hosts
         mkdir -p /root/.ssh; cd /root/.ssh; key=/etc/ssh/ssh_host_ed25519_key
         cp $key id_ed25519; cp $key.pub id_ed25519.pub; cp $key.pub authorized_keys
         echo \"* $(cat $key.pub)\" >known_hosts; systemctl start ssh"
    );
    sh(node, &script).await.map(drop)
}

pub(super) async fn wait_for_boot(node: &Node) -> Result<()> {
    until(node, "test -S /run/systemd/private").await?;
    let script = "systemctl is-system-running --wait || systemctl is-active multi-user.target
        udevadm settle";
    sh(node, script).await.map(drop)
}

/// Waits for the end of the boot, and keeps the journal beside the node's other logs.
pub(super) async fn follow_journal(node: &Node) -> Result<()> {
    wait_for_boot(node).await?;
    node.spawn_argv("journal", &["journalctl", "-f", "-n", "all"])
        .map(drop)
}

/// What a node's system disk would keep across a reboot. The root of a test node is in memory.
pub(super) struct SystemDisk(Vec<u8>);

impl SystemDisk {
    pub(super) async fn save(node: &Node) -> Result<Self> {
        sh(node, SAVE).await?;
        node.read_file("/run/disk.tar").await.map(Self)
    }

    /// Gives a node that was reset the archive that [`RESTORE`] unpacks.
    pub(super) async fn insert(&self, node: &Node) -> Result<()> {
        node.write_file("/run/disk.tar", &self.0, 0o600).await
    }

    /// Restores a node that was reset, and starts systemd after a script.
    pub(super) async fn boot(&self, ctx: &Ctx, node: &Node, script: &str) -> Result<()> {
        node.wait_until_up().await?;
        copy_packages(ctx, node).await?;
        self.insert(node).await?;
        start_systemd(node, &format!("{UNPACK}\n{RESTORE}\n{script}")).await
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool init` and the other commands for all nodes, over real ssh and under systemd.

use std::time::Duration;

use anyhow::Result;

use super::installed;
use super::installed::HEALTH;
use super::installed::check_resets;
use super::installed::expect;
use super::walkthrough;
use super::walkthrough::sh;
use super::walkthrough::until;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::shared_fs::DISK;
use crate::shared_fs::MOUNT;
use crate::spec::Kind;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "init",
    about: "init through bad input and interruptions; nodes come and go under GFS2; restart",
    rungs: &[Kind::Uml],
    limit: Duration::from_secs(2400),
    expect: Expect::Success,
    run: |ctx| Box::pin(with_agent(ctx)),
};

pub(super) const WITNESS: Scenario = Scenario {
    name: "init-witness",
    about: "init of two nodes with a witness; a third node comes and goes under GFS2",
    run: |ctx| Box::pin(with_witness(ctx)),
    ..SCENARIO
};

pub(super) const DISK_PILL: Scenario = Scenario {
    name: "init-disk",
    about: "init of two nodes with a pill disk; a third node comes and goes, and then the second",
    run: |ctx| Box::pin(with_disk(ctx)),
    ..SCENARIO
};

pub(super) const INIT: &str = "cman_tool init alpha n1 n2 n3 --agent fence_vm --each plug=n1,n2,n3";
pub(super) const VERIFIED: &str = "Verdict: no errors.";
const UNCHANGED: &str = "nothing to change";

/// A script that breaks something, the command, its error, and a script that repairs it.
const BAD_INPUT: [(&str, &str, &str, &str); 8] = [
    (
        "",
        "cman_tool init alpha n1 'n2;id' --watchdog",
        "letters, digits",
        "",
    ),
    (
        "",
        "cman_tool init alpha n1 n2 --agent fence_vm -o password=x",
        "use --secrets",
        "",
    ),
    (
        "",
        "cman_tool init alpha n1 n9=10.99.0.9 --watchdog",
        "n9: ssh: connect",
        "",
    ),
    (
        "cd /root/.ssh; mv known_hosts good; ssh-keygen -qt ed25519 -N '' -f other
         echo \"* $(cat other.pub)\" >known_hosts",
        INIT,
        "its host key has changed",
        "cd /root/.ssh; mv good known_hosts",
    ),
    (
        "ssh n2 'useradd -m -p x ada; cp -r .ssh ~ada; chown -R ada ~ada
             echo \"ada ALL=(ALL) ALL\" >/etc/sudoers.d/ada'",
        "cman_tool init alpha n1 n2 --agent fence_vm --user ada",
        "allow sudo without a password",
        "ssh n2 'echo \"ada ALL=(ALL) NOPASSWD: ALL\" >/etc/sudoers.d/ada'
         cman_tool init alpha n1 n2 --agent fence_vm --user ada --dry-run",
    ),
    (
        "cman_tool init beta n2 --agent fence_vm --output /root/beta
         scp /root/beta/* n2:/etc/cluster",
        INIT,
        "n2 is a node of the cluster beta",
        "ssh n2 'cmp /etc/cluster/cluster.key - && rm /etc/cluster/*' </root/beta/cluster.key",
    ),
    (
        "",
        "cman_tool init alpha n1 n2 n3 --agent fence_vm --each plug=n1,n2,n7",
        "n1, n2: cannot fence n3",
        "",
    ),
    (
        "ssh n3 ip rule add ipproto udp dport 5405 prohibit",
        INIT,
        "n1, n2: nothing arrives from n3 on link 0",
        "ssh n3 ip rule del ipproto udp dport 5405 prohibit",
    ),
];

/// Interrupts a command as soon as it has announced a step.
async fn interrupt(node: &Node, command: &str, step: &str) -> Result<()> {
    let script = format!(
        "rm -f /run/steps; mkfifo /run/steps
         setsid env --default-signal=INT {command} 2>/run/steps &
         sed '/{step}/q' /run/steps | tee /run/seen >&2
         grep -q '{step}' /run/seen; kill -INT -$!; ! wait $!"
    );
    sh(node, &script).await.map(drop)
}

/// Leaves three nodes as `docs/guide.md` does: a cluster, with a GFS2 on `/srv/shared` in fstab.
pub(super) async fn mount_as_in_guide(cluster: &Cluster) -> Result<()> {
    let n1 = cluster.node(1);
    // A busy host stalls the nodes for seconds.
    expect(n1, &format!("{INIT} --detection-ms 20000"), 0, VERIFIED).await?;
    let make = format!("mkfs.gfs2 -O -p lock_dlm -t alpha:shared -j 3 -J 8 -r 32 {DISK}");
    sh(n1, &make).await?;
    // systemd waits for udev, which does not know the rig's link to the disk.
    let mount = format!(
        "mkdir -p /srv/shared
         echo $(realpath {DISK}) /srv/shared gfs2 noatime,_netdev,nofail >>/etc/fstab
         systemctl daemon-reload; systemctl start /srv/shared"
    );
    walkthrough::run(cluster, "all", &mount).await
}

async fn with_agent(ctx: Ctx) -> Result<()> {
    let cluster = installed::boot(&ctx, 4).await?;
    let [n1, n2, n3] = [1, 2, 3].map(|id| cluster.node(id));
    for (damage, command, error, repair) in BAD_INPUT {
        sh(n1, damage).await?;
        ctx.timed("refusal", expect(n1, command, 1, error)).await?;
        sh(
            n1,
            &format!("{repair}\ntest ! -e /etc/cluster/cluster.toml"),
        )
        .await?;
    }
    let banner =
        "echo 'Authorised users only' >/etc/issue.net; sed -i '1i echo Hello' /root/.bashrc
        echo Banner /etc/issue.net >>/etc/ssh/sshd_config; systemctl restart ssh";
    sh(n3, banner).await?;
    expect(
        n1,
        &format!("{INIT} --dry-run"),
        0,
        "would start fenced on n1, n2, n3",
    )
    .await?;
    for step in [
        "cluster.toml on n2",
        "start cmand",
        "start fenced",
        "enable fenced",
    ] {
        ctx.timed("interruption", interrupt(n1, INIT, step)).await?;
    }
    ctx.timed("init", expect(n1, INIT, 0, VERIFIED)).await?;
    expect(n2, INIT, 0, UNCHANGED).await?;
    expect(
        n2,
        &format!("{INIT} --detection-ms 4000"),
        1,
        "is not replaced",
    )
    .await?;
    check_health(&cluster, 3).await?;
    ctx.timed("hooks", hooks(n1)).await?;
    installed::share(&[n1, n2, n3]).await?;
    expect(
        n1,
        "cman_tool node add n4 --each pulg=n4",
        1,
        "no option pulg",
    )
    .await?;
    let other_plug = "cman_tool node add n3 --each plug=n4";
    expect(n1, other_plug, 1, "configured with another plug").await?;
    let firewall = |verb| {
        format!(
            "ip rule {verb} to {} ipproto tcp dport 21064 prohibit",
            cluster.node(4).address()
        )
    };
    sh(n2, &firewall("add")).await?;
    expect(n1, "cman_tool node add n4", 1, "n2: cannot connect to n4").await?;
    sh(n2, &firewall("del")).await?;
    ctx.timed("nodes", add_and_remove(&cluster, 4)).await?;
    sh(n2, "cp -p /etc/cluster/cluster.toml /root/stale.toml").await?;
    let edit = "EDITOR='sed -i s/300/600/' cman_tool config edit";
    let dry = format!("{edit} --dry-run; grep monitor_s /etc/cluster/cluster.toml.edit-*");
    expect(n2, &dry, 0, "monitor_s = 600").await?;
    ctx.timed("edit", expect(n2, edit, 0, "apply the changes"))
        .await?;
    expect(n3, "grep monitor_s /etc/cluster/cluster.toml", 0, "600").await?;
    expect(n3, edit, 0, UNCHANGED).await?;
    let stale = "cman_tool config edit --file /root/stale.toml";
    expect(n2, stale, 1, "would undo the changes").await?;
    ctx.timed("restart", restart(&cluster)).await?;
    check_health(&cluster, 3).await?;
    check_resets(&cluster, &[])
}

async fn check_health(cluster: &Cluster, count: u32) -> Result<()> {
    for id in 1..=count {
        // Peers report a repair within seconds.
        let script = format!("for _ in $(seq 15); do {HEALTH} && exit; sleep 1; done; exit 1");
        expect(cluster.node(id), &script, 0, "CLUSTER OK").await?;
    }
    Ok(())
}

async fn hooks(node: &Node) -> Result<()> {
    let hook =
        b"#!/bin/sh\necho \"$CRM_alert_node $CRM_alert_desc\" >>/var/log/cman-hooks/alerts\n";
    node.write_file("/etc/cluster/hooks.d/note", hook, 0o755)
        .await?;
    node.write_file("/etc/cluster/hooks.d/broken", b"#!/bin/false\n", 0o755)
        .await?;
    expect(node, "cman_tool verify", 2, "hooks.d/broken\" failed").await?;
    sh(node, "rm /etc/cluster/hooks.d/broken").await?;
    expect(
        node,
        "cat /var/log/cman-hooks/alerts",
        0,
        "n1 testing its alerts",
    )
    .await
}

/// The node mounts the GFS2 of the others meanwhile.
async fn add_and_remove(cluster: &Cluster, id: u32) -> Result<()> {
    let (n1, new) = (cluster.node(1), cluster.node(id));
    let (add, remove) = (
        format!("cman_tool node add n{id}"),
        format!("cman_tool node remove n{id}"),
    );
    expect(n1, &format!("{add} --dry-run"), 0, "to the configuration").await?;
    interrupt(n1, &add, "start cmand").await?;
    expect(n1, &add, 0, VERIFIED).await?;
    expect(n1, &add, 0, UNCHANGED).await?;
    sh(
        new,
        &format!("mount {DISK} {MOUNT}; echo new >{MOUNT}/file"),
    )
    .await?;
    expect(n1, &remove, 1, "is in use").await?;
    sh(new, &format!("umount {MOUNT}")).await?;
    expect(n1, &remove, 0, "aside").await?;
    expect(n1, &remove, 0, UNCHANGED).await?;
    sh(new, "! pidof cmand && ! systemctl is-enabled fenced").await?;
    expect(n1, &format!("cat {MOUNT}/file"), 0, "new").await
}

async fn restart(cluster: &Cluster) -> Result<()> {
    let [n1, n2, n3] = [1, 2, 3].map(|id| cluster.node(id));
    expect(n1, "cman_tool stop", 1, "n1 is in use").await?;
    sh(n1, &format!("umount {MOUNT}")).await?;
    let before = sh(n1, "pidof cmand").await?;
    expect(n3, "cman_tool restart", 1, "n2 is in use").await?;
    sh(
        n1,
        &format!("test \"$(pidof cmand)\" != '{before}'; pidof dlm_controld"),
    )
    .await?;
    for node in [n2, n3] {
        sh(node, &format!("umount {MOUNT}")).await?;
    }
    sh(
        n2,
        "cd /etc/cluster; cp -p cluster.toml /root; echo typo >>cluster.toml",
    )
    .await?;
    expect(n1, "cman_tool restart n2", 1, "cluster.toml").await?;
    sh(n2, "pidof cmand; mv /root/cluster.toml /etc/cluster").await?;
    keep_group_data(n1, n2).await?;
    // This node was never migrated, so there is nothing to undo.
    let undo = "cman_tool migrate --undo; pidof cmand && systemctl is-enabled fenced";
    sh(n1, undo).await?;
    expect(
        n1,
        "cman_tool stop n3; cman_tool verify",
        2,
        "node n1     NO",
    )
    .await?;
    expect(n1, "cman_tool stop", 0, "stop cmand on n1").await?;
    expect(n1, "cman_tool stop", 0, UNCHANGED).await?;
    sh(n3, "rm /etc/cluster/cluster.toml").await?;
    expect(n1, "cman_tool verify", 2, "n3: its cluster.toml is missing").await?;
    let edit = "EDITOR='sed -i s/600/900/' cman_tool config edit";
    expect(n2, edit, 0, "cluster.toml on n3").await?;
    expect(n1, "cman_tool start n1 n2", 1, "fenced would reset n3").await?;
    expect(n3, "cman_tool start", 0, "start dlm_controld on n1, n2, n3").await?;
    // The other node's turn adds 30 s and a second detection time, which is 8 s or a guest's 10 s.
    let pair = "cman_tool node remove n3; cman_tool verify | grep -E '(46|50).[01] s'";
    expect(n1, pair, 0, "node n1     yes").await?;
    expect(n1, "cman_tool node add n3", 0, VERIFIED).await
}

async fn keep_group_data(n1: &Node, n2: &Node) -> Result<()> {
    let checkpoint = "/opt/conclave/examples/checkpoint state";
    sh(n1, &format!("systemctl start groupd; {checkpoint} a=1")).await?;
    for command in ["cman_tool restart n1", "cman_tool node remove n1"] {
        expect(n2, command, 1, "n1 has the only copy").await?;
    }
    sh(n2, "systemctl start groupd").await?;
    expect(n2, "cman_tool restart n1 n2", 0, "start groupd on n2").await?;
    expect(n2, checkpoint, 0, "a=1").await
}

async fn with_witness(ctx: Ctx) -> Result<()> {
    let cluster = installed::boot(&ctx, 4).await?;
    let [n1, n2, n4] = [1, 2, 4].map(|id| cluster.node(id));
    sh(
        n4,
        "sed -i '1i echo Hello' /root/.bashrc; systemctl start witnessd",
    )
    .await?;
    sh(n1, "echo 1 >/proc/sys/net/ipv4/ip_nonlocal_bind").await?;
    let init = "cman_tool init alpha n1 n2 --agent fence_vm --each plug=n1,n2 --witness";
    expect(n1, &format!("{init} n2"), 1, "both would fail together").await?;
    let init = format!("{init} n4");
    ctx.timed(
        "init",
        expect(n1, &init, 0, "the witness lets the others continue"),
    )
    .await?;
    expect(n1, &init, 0, UNCHANGED).await?;
    check_health(&cluster, 2).await?;
    installed::share(&[n1, n2]).await?;
    ctx.timed("nodes", add_and_remove(&cluster, 3)).await?;
    sh(n2, &format!("ip route add prohibit {}", n4.address())).await?;
    expect(n1, "cman_tool verify", 2, "node n1     NO").await?;
    until(n1, "cman_tool health | grep 'n2 reports: the witness'").await?;
    expect(
        n1,
        "cman_tool quorum what-if",
        2,
        "Without n1: quorum is lost",
    )
    .await?;
    check_resets(&cluster, &[])
}

async fn with_disk(ctx: Ctx) -> Result<()> {
    let cluster = installed::boot(&ctx, 3).await?;
    let [n1, n2] = [1, 2].map(|id| cluster.node(id));
    for node in cluster.nodes() {
        // The end of the shared disk is the pill disk.
        let loop_device = format!("losetup --direct-io=on -o 700M /dev/loop7 {DISK}");
        sh(node, &format!("modprobe softdog; {loop_device}")).await?;
    }
    let init = "cman_tool init alpha n1 n2 --allow-guest --detection-ms 10000";
    expect(n1, &format!("{init} --watchdog"), 1, "softdog").await?;
    let init = format!("{init} --watchdog='Software Watchdog' --disk");
    sh(
        n1,
        &format!("mkfs.gfs2 -O -p lock_dlm -t alpha:shared -j 3 -J 8 {DISK} 128000"),
    )
    .await?;
    expect(
        n1,
        &format!("{init} {DISK}"),
        1,
        "a file system or other data",
    )
    .await?;
    let init = format!("{init} /dev/loop7");
    ctx.timed(
        "init",
        expect(n1, &init, 0, "poison-pill fencing resets it"),
    )
    .await?;
    expect(n1, &init, 0, UNCHANGED).await?;
    for node in [n1, n2] {
        sh(node, &format!("mount {DISK} {MOUNT}")).await?;
    }
    ctx.timed("nodes", add_and_remove(&cluster, 3)).await?;
    sh(n2, &format!("umount {MOUNT}")).await?;
    expect(n2, "cman_tool node remove n2", 0, "aside").await?;
    expect(
        n1,
        &format!("cman_tool wait -q -t 30 && touch {MOUNT}/alone"),
        0,
        "",
    )
    .await
}

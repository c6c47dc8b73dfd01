// SPDX-License-Identifier: GPL-2.0-only
//! Our units under a real systemd, on the distribution's kernel: booted enabled, killed, hung,
//! stopped and started, with and without a lockspace.
//!
//! Rules: no node is reset but the one whose manual page says so, a stop ends in a clean leave or
//! in a refusal that names what is in use, and cmand kills a daemon that hangs.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use guest_init::handover;

use super::lock_client::Client;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::node::program_of;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::BIN;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;
use crate::stack::json;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "systemd",
    about: "our units boot, stop, die and hang under systemd; nobody is reset who need not be",
    rungs: &[Kind::Uml, Kind::Qemu],
    limit: Duration::from_secs(600),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

pub(super) const EXPELLED: Scenario = Scenario {
    name: "systemd-expelled",
    about: "a cmand that restarts on an expelled node starts fenced and dlm_controld again",
    run: |ctx| Box::pin(restart_expelled(ctx)),
    ..SCENARIO
};

/// The units, in the order in which they start, as they are in the tree.
const UNITS: [(&str, &str); 3] = [
    (
        "cmand",
        include_str!("../../../cmand/systemd/cmand.service"),
    ),
    (
        "fenced",
        include_str!("../../../fenced/systemd/fenced.service"),
    ),
    (
        "dlm_controld",
        include_str!("../../../dlm_controld/systemd/dlm_controld.service"),
    ),
];

/// Where the distribution's packages would have them.
const UNIT_DIR: &str = "/usr/lib/systemd/system";

/// Prunes the distribution's units that are pulled in and have nothing to do with us: an emulated
/// machine takes minutes for them. The journal stays, by its sockets.
pub(super) const PRUNE: &str = "cd /usr/lib/systemd/system
    rm -rf /etc/systemd/system/*.wants /etc/systemd/system/*.requires
    rm -rf sysinit.target.wants local-fs.target.wants
    rm -rf multi-user.target.wants timers.target.wants /etc/rc?.d
    for wanted in sockets.target.wants/*; do
        case $wanted in (*journald*) ;; (*) rm $wanted ;; esac
    done";

/// More time than three emulated machines take from the start of systemd to a view, on a busy host:
/// journald alone has been seen to take half a minute.
const BOOT_LIMIT: Duration = Duration::from_secs(240);

/// A node whose daemon hangs with a lockspace.
const VICTIM: u32 = 3;

async fn boot(ctx: &Ctx) -> Result<(Arc<Cluster>, Stack)> {
    let mut spec = ClusterSpec::new(ctx.kind(), 3).with_image();
    // Networkd and its like are not here: nothing would ever say that the network is online.
    spec.append = "node.init=systemd systemd.unit=multi-user.target".to_owned();
    let cluster = ctx.boot(&spec).await?;
    let stack = Stack::new(&cluster, |_| Module::Ours);
    ctx.timed("units", boot_all(&cluster, &stack)).await?;
    Ok((cluster, stack))
}

async fn restart_expelled(ctx: Ctx) -> Result<()> {
    let (cluster, stack) = boot(&ctx).await?;
    // Nobody is left to reset the node.
    for id in [1, 2] {
        sh(cluster.node(id), "systemctl stop dlm_controld fenced").await?;
    }
    let node = cluster.node(VICTIM);
    node.isolate();
    stack.wait_for_view(1, &[1, 2], STEP_LIMIT).await?;
    node.rejoin();
    let have_ended = "systemctl is-failed fenced && systemctl is-failed dlm_controld";
    node.wait_for_sh(have_ended, STEP_LIMIT).await?;
    sh(node, "systemctl kill -s KILL cmand").await?;
    are_active(node).await
}

async fn run(ctx: Ctx) -> Result<()> {
    let (cluster, stack) = boot(&ctx).await?;
    ctx.timed("kill", kill_each(&cluster, &stack)).await?;
    ctx.timed("replace", replace_hung(&cluster)).await?;
    ctx.timed("stop", stop(&cluster, &stack)).await?;
    ctx.timed("singleton", singleton(&cluster)).await?;
    ctx.timed("udev", admit_group(cluster.node(1))).await?;
    ctx.timed("sleep", refuse_sleep(cluster.node(1))).await?;
    let clients = ctx.timed("join", join_all(&cluster)).await?;
    ctx.timed("refuse", refuse(&cluster, &stack)).await?;
    clients[0].release("web").await?;
    ctx.timed("end", end_refused(&cluster, &stack)).await?;
    start_hooks(cluster.node(2)).await?;
    ctx.timed("hang", hang(&cluster, &stack)).await?;
    check_hooks(cluster.node(2)).await?;
    check_exporter(cluster.node(2)).await
}

/// The manual's singleton service runs on one node, and moves once it has stopped there.
async fn singleton(cluster: &Cluster) -> Result<()> {
    let mut blocks = include_str!("../../../docs/programming.md").split("```");
    let unit = blocks.find_map(|block| block.strip_prefix("ini\n"));
    let unit = unit.context("the manual has no unit")?;
    let lockspace = include_str!("../../../tools/packaging/etc/dlm-lockspace@.service");
    let program = "#!/bin/sh\nexec >/run/scheduler; trap 'echo TERM' TERM; echo started
        sleep 999; sleep 2; echo stopped";
    let (first, second) = (cluster.node(1), cluster.node(2));
    let started = "test -s /run/scheduler && pidof sleep";
    for node in [first, second] {
        for (name, text) in [("scheduler", unit), ("dlm-lockspace@", lockspace)] {
            let path = format!("{UNIT_DIR}/{name}.service");
            node.write_file(&path, text.as_bytes(), 0o644).await?;
        }
        node.write_file("/usr/local/bin/scheduler", program.as_bytes(), 0o755)
            .await?;
        sh(node, "systemctl daemon-reload; systemctl start scheduler").await?;
        first.wait_for_sh(started, STEP_LIMIT).await?;
    }
    second
        .wait_for_sh("dlm_tool blockers | grep scheduler", STEP_LIMIT)
        .await?;
    sh(second, "test ! -e /run/scheduler").await?;
    for node in [first, second] {
        node.wait_for_sh(started, STEP_LIMIT).await?;
        let stop = "systemctl stop dlm-lockspace@apps; dlm_tool ls; cat /run/scheduler";
        let log = sh(node, stop).await?;
        ensure!(log == "started\nTERM\nstopped", "{log:?}");
    }
    // Other commands end while the node still has their locks, with or without a watcher.
    let script = r#"set -ex; systemctl start dlm-lockspace@apps
        job='trap "sleep 1; dlm_tool ls apps >$0; exit" TERM; touch $0; sleep 999 & wait'
        for option in o F; do
            dlm_tool lock -$option apps $option sh -c "$job" /run/job-$option &
            until test -e /run/job-$option; do sleep 0.1; done
        done
        systemctl stop dlm-lockspace@apps
        grep apps /run/job-o; grep apps /run/job-F
        test -z "$(dlm_tool ls)" -a ! -e /dev/.dlm_apps"#;
    first
        .run(program_of(&["sh", "-c", script]), 2 * STEP_LIMIT)
        .await?
        .ok()
        .map(drop)
}

/// The manual's udev rule admits one group to a lockspace.
async fn admit_group(node: &Node) -> Result<()> {
    let rules = include_bytes!("../../../tools/packaging/etc/conclave.rules");
    node.write_file("/usr/lib/udev/rules.d/51-conclave.rules", rules, 0o644)
        .await?;
    let mut blocks = include_str!("../../../docs/programming.md").split("```");
    let recipe = blocks.find_map(|it| it.strip_prefix("console").filter(|_| it.contains("udev")));
    let recipe = recipe
        .context("the manual has no rule")?
        .replace("all# ", "");
    let script = format!(
        "set -ex; systemctl start systemd-udevd {recipe}
         systemctl start dlm-lockspace@apps; udevadm settle
         lock() {{ setpriv --reuid 65534 --regid 65534 $1 dlm_tool lock apps a true; }}
         lock --groups=apps
         lock --clear-groups 2>&1 | grep -i permission
         systemctl stop dlm-lockspace@apps"
    );
    sh(node, &script).await.map(drop)
}

/// Each of systemd's ways to suspend requires `sleep.target`, which fails on an armed node.
async fn refuse_sleep(node: &Node) -> Result<()> {
    let unit = include_bytes!("../../../tools/packaging/etc/no-sleep.service");
    let drop_in = include_bytes!("../../../tools/packaging/etc/sleep.conf");
    let directory = format!("{UNIT_DIR}/sleep.target.d");
    sh(node, &format!("mkdir {directory}")).await?;
    node.write_file(&format!("{directory}/conclave.conf"), drop_in, 0o644)
        .await?;
    node.write_file(&format!("{UNIT_DIR}/fenced-no-sleep.service"), unit, 0o644)
        .await?;
    let script = r"set -ex; armed=/run/cluster/fenced-watchdog.armed
        printf '[Unit]\nRefuseManualStart=no\n' | systemctl edit --stdin --runtime sleep.target
        touch $armed; systemctl start sleep.target 2>&1 | grep 'dependency job'
        rm $armed; systemctl start sleep.target";
    sh(node, script).await.map(drop)
}

/// The exporter reaches the daemons and the module from within its unit's sandbox.
async fn check_exporter(node: &Node) -> Result<()> {
    let unit = include_bytes!("../../../tools/exporter/systemd/conclave-exporter.service");
    let path = format!("{UNIT_DIR}/conclave-exporter.service");
    node.write_file(&path, unit, 0o644).await?;
    let script = r"set -e; systemctl daemon-reload; systemctl start conclave-exporter
        exec 3<>/dev/tcp/127.0.0.1/5407
        printf 'GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n' >&3; cat <&3";
    let metrics = node.exec(&["bash", "-c", script]).await?.ok()?.text();
    for line in ["quorate 1", "{daemon=\"fenced\"} 1", "dlm_module_up 1"] {
        ensure!(metrics.contains(line), "no {line} in {metrics}");
    }
    Ok(())
}

/// Installs Pacemaker's sample agents as hooks. Their mail and traps go to a file.
async fn start_hooks(node: &Node) -> Result<()> {
    let unit = include_bytes!("../../../tools/cman_tool/systemd/cman-hooks.service");
    node.write_file(&format!("{UNIT_DIR}/cman-hooks.service"), unit, 0o644)
        .await?;
    let script = r#"set -e; install -d /etc/cluster /etc/cluster/hooks.d; cd /etc/cluster/hooks.d
        log=/var/log/cman-hooks/alerts sink=/usr/local/bin/sendmail
        printf '#!/bin/sh\n{ echo "$@"; cat; } >>%s\n' $log >$sink; chmod 755 $sink
        for name in file smtp snmp; do
            install /usr/share/pacemaker/alerts/alert_$name.sh.sample $name
        done
        echo CRM_alert_recipient=$log >file.env
        printf 'CRM_alert_recipient=localhost\ntrap_binary=%s\n' $sink >snmp.env
        systemctl daemon-reload; systemctl start cman-hooks"#;
    sh(node, script).await?;
    journal_has(node, "cman-hooks", "hooks: 3").await
}

async fn check_hooks(node: &Node) -> Result<()> {
    for line in [
        "^[0-9].*: Node .n3. is now .lost.",
        "^Subject: .*Fencing n3 was fenced by",
        "Node s n3 .*Operation s st_notify_fence .*ReturnCode i 0",
    ] {
        let look = format!("grep '{line}' /var/log/cman-hooks/alerts");
        node.wait_for_sh(&look, STEP_LIMIT).await?;
    }
    Ok(())
}

async fn sh(node: &Node, script: &str) -> Result<String> {
    let output = node.sh(script).await?.ok();
    let output = output.with_context(|| format!("{}: {script}", node.name()))?;
    Ok(output.text())
}

/// Puts our units on a node as a package would, enables them, and lets systemd be PID 1.
pub(super) async fn begin(node: &Node, stack: &Stack) -> Result<()> {
    begin_after(node, stack, "").await
}

/// Like [`begin`], and runs a script once the units are enabled.
pub(super) async fn begin_after(node: &Node, stack: &Stack, script: &str) -> Result<()> {
    let enable = install(node, stack).await?;
    let script = format!(
        "set -e; echo {:032x} >/etc/machine-id; echo {} >/etc/hostname
         {PRUNE}
         {enable}
         {script}
         touch {}",
        node.id(),
        node.name(),
        handover::GO
    );
    sh(node, &script).await.map(drop)
}

/// Installs the configuration and the units, and returns the script that enables them.
pub(super) async fn install(node: &Node, stack: &Stack) -> Result<String> {
    stack.prepare(node.id()).await?;
    for (name, text) in UNITS {
        let path = format!("{UNIT_DIR}/{name}.service");
        node.write_file(&path, text.as_bytes(), 0o644).await?;
    }
    let names = UNITS.map(|(name, _)| name).join(" ");
    Ok(format!(
        "ln -sf {BIN}/* /usr/sbin/; systemctl --root=/ enable --quiet {names}"
    ))
}

async fn boot_all(cluster: &Cluster, stack: &Stack) -> Result<()> {
    for node in cluster.nodes() {
        begin(node, stack).await?;
    }
    for node in cluster.nodes() {
        stack
            .wait_for_view(node.id(), &[1, 2, 3], BOOT_LIMIT)
            .await?;
        are_active(node).await?;
    }
    // By the name that the distribution's mounts and units use.
    let node = cluster.node(1);
    let id = sh(node, "systemctl show -P Id dlm.service").await?;
    ensure!(id == "dlm_controld.service", "dlm.service is {id}");
    let before = sh(node, "systemctl show -P Before dlm_controld").await?;
    ensure!(before.contains("remote-fs-pre.target"), "before: {before}");
    Ok(())
}

/// Waits until all units of a node are active.
async fn are_active(node: &Node) -> Result<()> {
    let names = UNITS.map(|(name, _)| name).join(" ");
    let active = format!("test \"$(systemctl is-active {names} | sort -u)\" = active");
    let waited = node.wait_for_sh(&active, STEP_LIMIT).await;
    let Err(error) = waited else {
        return Ok(());
    };
    let log = node
        .sh("journalctl -b --no-pager -n 80; systemctl --failed --no-pager")
        .await?;
    Err(error.context(format!("{}: {}", node.name(), log.text())))
}

async fn journal_has(node: &Node, unit: &str, text: &str) -> Result<()> {
    let look = format!("journalctl -b --no-pager -u {unit} | grep -q '{text}'");
    let found = node.wait_for_sh(&look, STEP_LIMIT).await;
    let found = found.map(drop);
    found.with_context(|| format!("{}: {unit} does not say {text:?}", node.name()))
}

fn resets(cluster: &Cluster) -> usize {
    let events = cluster.power_log().events();
    events
        .iter()
        .filter(|event| event.request.action.cuts_power())
        .count()
}

/// Without a lockspace fenced and dlm_controld come back when they are killed; their node stays.
/// cmand that is killed is a failure of its node, which is reset; other scenarios have that.
async fn kill_each(cluster: &Cluster, stack: &Stack) -> Result<()> {
    let node = cluster.node(2);
    for name in ["dlm_controld", "fenced"] {
        let before = sh(node, &format!("systemctl show -P MainPID {name}")).await?;
        sh(node, &format!("systemctl kill -s KILL {name}")).await?;
        let again =
            format!("now=$(systemctl show -P MainPID {name}); test $now != 0 -a $now != {before}");
        node.wait_for_sh(&again, STEP_LIMIT).await?;
        are_active(node).await?;
        stack
            .wait_for_view(node.id(), &[1, 2, 3], STEP_LIMIT)
            .await?;
        stack.wait_for_no_victims(1).await?;
    }
    ensure!(resets(cluster) == 0, "{:?}", cluster.power_log().events());
    Ok(())
}

/// Without a lockspace, a hung daemon costs no reset: cmand kills it, and systemd restarts it.
async fn replace_hung(cluster: &Cluster) -> Result<()> {
    let node = cluster.node(2);
    let before = sh(node, "systemctl show -P MainPID dlm_controld").await?;
    sh(node, &format!("kill -STOP {before}")).await?;
    journal_has(node, "cmand", "killed dlm_controld, which had not answered").await?;
    let is_replaced = format!("now=$(pidof dlm_controld) && test \"$now\" != {before}");
    node.wait_for_sh(&is_replaced, STEP_LIMIT).await?;
    are_active(node).await?;
    ensure!(resets(cluster) == 0, "{:?}", cluster.power_log().events());
    Ok(())
}

/// A lockspace in use on all nodes.
async fn join_all(cluster: &Cluster) -> Result<Vec<Client>> {
    let mut clients = Vec::new();
    for node in cluster.nodes() {
        let client = Client::start(node)?;
        client.create("web").await?;
        clients.push(client);
    }
    Ok(clients)
}

/// A stop of everything with the lockspace in use: each daemon says why it stays, and works on.
async fn refuse(cluster: &Cluster, stack: &Stack) -> Result<()> {
    let node = cluster.node(1);
    for (name, _) in UNITS {
        let drop_in = format!("/run/systemd/system/{name}.service.d/stop.conf");
        sh(node, &format!("mkdir -p $(dirname {drop_in})")).await?;
        node.write_file(&drop_in, b"[Service]\nTimeoutStopSec=3\n", 0o644)
            .await?;
    }
    sh(node, "systemctl daemon-reload").await?;
    restart_in_use(node).await?;
    sh(node, "systemctl stop cmand").await?;
    journal_has(node, "dlm_controld", "lockspaces=web").await?;
    journal_has(node, "fenced", "refusing to stop: this node must be fenced").await?;
    journal_has(node, "cmand", "client=dlm_controld").await?;
    stack
        .wait_for_view(node.id(), &[1, 2, 3], STEP_LIMIT)
        .await?;
    let web = json(node, "dlm_tool ls web --json").await?;
    ensure!(web[0]["stopped"] == false, "{web}");
    ensure!(resets(cluster) == 0, "{:?}", cluster.power_log().events());
    Ok(())
}

/// fenced stays when it is told to end, and gives way to the one that the restart brings.
async fn restart_in_use(node: &Node) -> Result<()> {
    let before = sh(node, "systemctl show -P MainPID fenced").await?;
    sh(node, "systemctl restart fenced").await?;
    are_active(node).await?;
    // The list can also have a child of the new fenced that is about to run an agent.
    let running = sh(node, "pidof fenced").await?;
    ensure!(
        !running.split_whitespace().any(|pid| pid == before),
        "the old fenced ({before}) is among {running}"
    );
    journal_has(node, "fenced", "taking over from a fenced").await?;
    let web = json(node, "dlm_tool ls web --json").await?;
    ensure!(web[0]["stopped"] == false, "{web}");
    Ok(())
}

/// A daemon that refused to stop works on without its unit. With nothing in use any more it leaves
/// when it is told to once more, and the unit can start again.
async fn end_refused(cluster: &Cluster, stack: &Stack) -> Result<()> {
    let node = cluster.node(1);
    let names = ["dlm_controld", "fenced", "cmand"];
    for name in names {
        let script = format!("kill -TERM $(pidof {name}); while pidof {name}; do sleep 0.1; done");
        sh(node, &script).await?;
    }
    stack.wait_for_view(2, &[2, 3], STEP_LIMIT).await?;
    sh(node, &format!("systemctl start {}", names.join(" "))).await?;
    are_active(node).await?;
    stack.wait_for_view(2, &[1, 2, 3], STEP_LIMIT).await?;
    ensure!(resets(cluster) == 0, "{:?}", cluster.power_log().events());
    Ok(())
}

/// Without a lockspace a node leaves cleanly, and comes back.
async fn stop(cluster: &Cluster, stack: &Stack) -> Result<()> {
    let node = cluster.node(2);
    sh(node, "systemctl stop cmand").await?;
    stack.wait_for_view(1, &[1, 3], STEP_LIMIT).await?;
    stack.wait_for_no_victims(1).await?;
    sh(node, "systemctl start cmand fenced dlm_controld").await?;
    are_active(node).await?;
    stack.wait_for_view(1, &[1, 2, 3], STEP_LIMIT).await?;
    ensure!(resets(cluster) == 0, "{:?}", cluster.power_log().events());
    Ok(())
}

/// cmand kills a daemon that hangs, and with a lockspace its node is reset, once; the others go on.
async fn hang(cluster: &Cluster, stack: &Stack) -> Result<()> {
    let node = cluster.node(VICTIM);
    sh(node, "systemctl kill -s STOP dlm_controld").await?;
    stack
        .wait("a reset of the node that hangs", STEP_LIMIT, || async {
            Ok(resets(cluster) == 1)
        })
        .await?;
    for id in [1, 2] {
        stack.wait_for_view(id, &[1, 2], STEP_LIMIT).await?;
        stack.wait_for_no_victims(id).await?;
    }
    stack
        .wait("the lockspace of the others", STEP_LIMIT, || async {
            let web = json(cluster.node(2), "dlm_tool ls web --json").await?;
            let members = &web[0]["change"]["members"];
            Ok(*members == serde_json::json!([2]) && web[0]["stopped"] == false)
        })
        .await?;
    ensure!(resets(cluster) == 1, "{:?}", cluster.power_log().events());
    Ok(())
}

// SPDX-License-Identifier: GPL-2.0-only
//! The manual's cron job and singleton service under real cron and systemd, while a node fails.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;

use super::systemd;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::shared_fs::step;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "recipes",
    about: "the manual's cron job runs once while a node fails, and its service keeps running",
    rungs: &[Kind::Uml],
    limit: Duration::from_secs(900),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

const PAGE: &str = include_str!("../../../docs/programming.md");
const LOCKSPACE: &str = include_str!("../../../tools/packaging/etc/dlm-lockspace@.service");

/// Fencing completes only when the test says so.
const AGENT: &str = "#!/bin/sh\ngrep -q '^action=\\(off\\|reboot\\)' || exit 0
    until test -e /run/fence; do sleep 0.2; done";

/// The requests of cron's job.
const WAITING: &str = "pgrep -f '^dlm_tool-watcher.* report'";

/// Longer than cron's period.
const LIMIT: Duration = Duration::from_secs(240);

async fn run(ctx: Ctx) -> Result<()> {
    for (count, sections) in [(3, ""), (2, "[quorum]\ntwo_node = true\n")] {
        let mut spec = ClusterSpec::new(ctx.kind(), count).with_image();
        spec.append = "node.init=systemd systemd.unit=multi-user.target".to_owned();
        let cluster = ctx.boot(&spec).await?;
        let stack = Stack::new(&cluster, |_| Module::Ours).with_sections(sections);
        let stack = stack.with_cluster("detection_ms = 8000");
        let stack = stack.fenced_by("agent = \"/usr/local/bin/switch\"\n");
        ctx.timed("start", start(&cluster, &stack)).await?;
        ctx.timed("failure", fail_standby(&cluster)).await?;
        cluster.shutdown().await?;
    }
    Ok(())
}

fn block(language: &str) -> Result<&'static str> {
    let found = PAGE.split("```").find_map(|it| it.strip_prefix(language));
    found.with_context(|| format!("the manual has no block of {language:?}"))
}

/// Starts the service, first on n1.
async fn start(cluster: &Cluster, stack: &Stack) -> Result<()> {
    let service = "#!/bin/sh\necho started >>/run/scheduler; exec sleep inf";
    for node in cluster.nodes() {
        for (path, text, mode) in [
            ("/usr/local/bin/switch", AGENT, 0o755),
            ("/usr/local/bin/scheduler", service, 0o755),
            (
                "/usr/local/bin/report",
                "#!/bin/sh\necho ran >>/run/report",
                0o755,
            ),
            (
                "/usr/lib/systemd/system/scheduler.service",
                block("ini\n")?,
                0o644,
            ),
            (
                "/usr/lib/systemd/system/dlm-lockspace@.service",
                LOCKSPACE,
                0o644,
            ),
        ] {
            node.write_file(path, text.as_bytes(), mode).await?;
        }
        systemd::begin(node, stack).await?;
    }
    for node in cluster.nodes() {
        node.wait_for_sh("systemctl start scheduler", LIMIT).await?;
        let leader = cluster.node(1);
        leader
            .wait_for_sh("test -s /run/scheduler", STEP_LIMIT)
            .await?;
    }
    Ok(())
}

/// The last node fails. cron fires on the others before they have detected that.
async fn fail_standby(cluster: &Cluster) -> Result<()> {
    let (failed, survivors) = cluster.nodes().split_last().context("there are no nodes")?;
    let line = block("text\n")?.replace("0 3 * * *", "MINUTE * * * *");
    // The start of the first minute that is at least 15 s away. cron reads its files at startup.
    let due = failed.sh("echo $((($(date +%s) + 75) / 60 * 60))").await?;
    let due: u64 = due.text().parse()?;
    for node in survivors {
        let line = line.replace("MINUTE", &(due / 60 % 60).to_string());
        node.write_file("/etc/cron.d/report", line.as_bytes(), 0o644)
            .await?;
        step(node, "systemctl start cron").await?;
    }
    failed
        .wait_for_sh(&format!("test $(date +%s) -ge {}", due - 3), LIMIT)
        .await?;
    failed.power_off().await?;
    for node in survivors {
        node.wait_for_sh(WAITING, LIMIT).await?;
        let is_stopped = "dlm_tool ls | grep -i 'fencing\\|quorum'";
        node.wait_for_sh(is_stopped, STEP_LIMIT).await?;
    }
    ensure!(
        count(survivors, "report").await? == 0,
        "the job ran before the fencing"
    );
    for node in survivors {
        step(node, "touch /run/fence").await?;
    }
    for node in survivors {
        let has_ended = "! pgrep -f '^/usr/sbin/dlm_tool lock.* report'";
        node.wait_for_sh(has_ended, STEP_LIMIT).await?;
    }
    let (runs, starts) = (
        count(survivors, "report").await?,
        count(survivors, "scheduler").await?,
    );
    ensure!(
        (runs, starts) == (1, 1),
        "the job ran {runs} times, and the service {starts} times"
    );
    step(cluster.node(1), "pgrep -fx 'sleep inf'")
        .await
        .map(drop)
}

/// The lines that a program has written on all these nodes.
async fn count(nodes: &[Node], program: &str) -> Result<usize> {
    let mut lines = 0;
    for node in nodes {
        let output = node.sh(&format!("cat /run/{program}")).await?;
        lines += output.text().lines().count();
    }
    Ok(lines)
}

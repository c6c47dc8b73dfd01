// SPDX-License-Identifier: GPL-2.0-only
//! The stock `fence_ipmilan` against a management controller, which OpenIPMI's simulator plays and
//! whose power button is the node's real one.
//!
//! A node is cut off, and three methods are to fence it: by a wrong password, by a controller that
//! does not answer, and by the right one.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;

use crate::bmc;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::power::Action;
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
    name: "fence-ipmi",
    about: "the stock fence_ipmilan: wrong password, no answer, and then the power really goes",
    rungs: &[Kind::Uml, Kind::Qemu],
    limit: Duration::from_secs(400),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

const VICTIM: u32 = 3;

/// The node on which the victim's controller is simulated.
const HOST: u32 = 2;

const PASSWORD: &str = "hunter2";

const METHODS: &str = r#"[[node.fence]]
name = "wrong"
devices = [ { device = "bmc", password = "wrong" } ]
[[node.fence]]
name = "silent"
devices = [ { device = "bmc", ipport = 624, power_timeout = 5 } ]
[[node.fence]]
name = "controller"
devices = [ { device = "bmc" } ]
"#;

async fn run(ctx: Ctx) -> Result<()> {
    let spec = ClusterSpec::new(ctx.kind(), 3).with_image();
    let cluster = ctx.boot(&spec).await?;
    let host = cluster.node(HOST);
    let controller = bmc::simulate(host, "n3", host.address(), PASSWORD);
    ctx.timed("bmc", controller).await?;
    let device = format!(
        "[[fence_device]]\nname = \"bmc\"\nagent = \"fence_ipmilan\"\ntimeout_s = 60\noptions = {{ \
         ip = \"{}\", username = \"fence\", password = \"{PASSWORD}\", lanplus = true }}\n",
        host.address()
    );
    let stack = Stack::new(&cluster, |_| Module::Ours)
        .with_sections(&device)
        .with_methods(VICTIM, METHODS);
    ctx.timed("view", stack.start()).await?;
    ctx.timed("test", ask(cluster.node(1))).await?;
    ctx.timed("secrets", list_helpers(cluster.node(1))).await?;
    ctx.timed("fence", fence(&cluster, &stack)).await?;
    ctx.timed("back", async {
        let node = cluster.node(VICTIM);
        node.rejoin();
        node.wait_until_up().await?;
        stack.start_on(VICTIM).await?;
        stack.wait_for_view(1, &[1, 2, 3], STEP_LIMIT).await
    })
    .await
}

/// An operator learns which of the methods would not work, before one is needed.
async fn ask(node: &Node) -> Result<()> {
    let answers = json(node, "fence_tool test n3 --json").await?;
    let answers = answers.as_array().context("a list of answers")?;
    let of = |method: &str| {
        let found = answers.iter().find(|answer| answer["method"] == method);
        found.with_context(|| format!("no {method} in {answers:?}"))
    };
    ensure!(of("controller")?["answer"] == "on", "{answers:?}");
    for (method, said) in FAILURES {
        let answer = of(method)?;
        let failure = answer["failure"].as_str().unwrap_or_default();
        let is_failure = answer["answer"] == "failed" && failure.contains(said);
        ensure!(is_failure, "{method}: {said:?} in {answer}");
    }
    Ok(())
}

/// `ipmitool` erases its `-P` only after it has started, so the option itself must be missing.
async fn list_helpers(node: &Node) -> Result<()> {
    let script = format!(
        "{BIN}/fence_tool test n3 >/dev/null &
         while kill -0 $!; do ps -eo args; done | grep -a '[i]pmitool' | sort -u"
    );
    let listed = node.sh(&script).await?.text();
    let is_hidden = listed.contains(" -E") && !listed.contains(PASSWORD);
    ensure!(is_hidden && !listed.contains(" -P X"), "{listed}");
    Ok(())
}

/// The agent's messages for the methods that fail.
const FAILURES: [(&str, &str); 2] = [
    ("wrong", "Unable to obtain correct plug status"),
    ("silent", "Connection timed out"),
];

async fn fence(cluster: &Cluster, stack: &Stack) -> Result<()> {
    let fenced = stack.daemons(1)?.fenced;
    let since = fenced.position();
    let before = cluster.power_log().events().len();
    cluster.node(VICTIM).isolate();
    let cleared = |line: &str| line.contains("fenced node=3") && line.contains("how=agent");
    fenced
        .wait_for_line_after(since, 2 * STEP_LIMIT, cleared)
        .await?;
    cluster.node(VICTIM).wait_until_up().await?;
    let events = cluster.power_log().events();
    let pressed = events[before..].iter();
    let pressed: Vec<_> = pressed
        .map(|event| (event.by.as_str(), event.request.action))
        .collect();
    let wanted = [("n2", Action::Off), ("n2", Action::On)];
    ensure!(pressed == wanted, "{pressed:?}");
    let past = json(cluster.node(1), "fence_tool history --json").await?;
    let last = past.as_array().and_then(|past| past.last());
    let last = last.context("no history")?;
    ensure!(last["method"] == "controller", "{past}");
    let log = fenced.lines().join("\n");
    for (method, said) in FAILURES {
        let failed = format!("method {method}: ");
        let is_told = |line: &str| line.contains(&failed) && line.contains(said);
        ensure!(log.lines().any(is_told), "{said:?} of {method} in {log}");
    }
    ensure!(!log.contains(PASSWORD), "the password in {log}");
    Ok(())
}

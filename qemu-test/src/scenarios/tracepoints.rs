// SPDX-License-Identifier: GPL-2.0-only
//! Tools that watch the in-tree lock manager watch ours: the same tracepoints with the same fields,
//! and each tells what it says.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;

use crate::node::Node;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::scenarios::lock_client::Client;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::Module;
use crate::stack::Stack;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "tracepoints",
    about: "our dlm.ko has the tracepoints of the distribution's, field by field, and they tell",
    // On Debian's kernel a tracepoint that is off is an instruction that is rewritten.
    rungs: &[Kind::Uml, Kind::Qemu],
    limit: Duration::from_secs(200),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

const TRACING: &str = "/sys/kernel/tracing";

async fn run(ctx: Ctx) -> Result<()> {
    let cluster = ctx
        .boot(&ClusterSpec::new(ctx.kind(), 2).with_image())
        .await?;
    let stack = Stack::new(&cluster, |id| match id {
        2 => Module::InTree,
        _ => Module::Ours,
    });
    stack.start().await?;
    let (ours, theirs) = (cluster.node(1), cluster.node(2));
    let (mine, expected) = (formats(ours).await?, formats(theirs).await?);
    ensure!(
        expected.matches("name: dlm_").count() == 14,
        "another set of tracepoints: {expected}"
    );
    for (mine, expected) in mine.lines().zip(expected.lines()) {
        ensure!(mine == expected, "{mine:?}, in-tree {expected:?}");
    }
    ensure!(mine.len() == expected.len(), "some are missing or too many");

    let one = Client::start(ours)?;
    one.create("seen").await?;
    switch(ours, 1).await?;
    let two = Client::start(theirs)?;
    two.create("seen").await?;
    one.say("lock a door EX").await?;
    one.expect("ast a status=0 mode=EX").await?;
    two.say("lock b door PR").await?;
    one.expect_any("bast a").await?;
    one.say("convert a NL").await?;
    one.expect("ast a status=0 mode=NL").await?;
    two.expect_any("ast b status=0 mode=PR").await?;
    one.say("unlock a").await?;
    one.expect("ast a status=EUNLOCK").await?;
    switch(ours, 0).await?;
    let told = ours.exec(&["cat", &format!("{TRACING}/trace")]).await?;
    told_in_order(&told.ok()?.text())?;
    // Nothing more is told.
    ours.sh(&format!("echo >{TRACING}/trace")).await?.ok()?;
    one.say("lock c door NL").await?;
    one.expect("ast c status=0 mode=NL").await?;
    let later = ours
        .sh(&format!("grep -c ': dlm_' {TRACING}/trace; true"))
        .await?;
    ensure!(later.ok()?.text() == "0", "told although switched off");
    Ok(())
}

/// Names, fields and print formats, without the numbers that a kernel gives to events.
async fn formats(node: &Node) -> Result<String> {
    let script = format!(
        "test -d {TRACING}/events || mount -t tracefs none {TRACING}; \
         cat {TRACING}/events/dlm/*/format | grep -v '^ID: '"
    );
    Ok(node.sh(&script).await?.ok()?.text())
}

async fn switch(node: &Node, on: u32) -> Result<()> {
    // Events are sorted by a common counter: processors that write in the same tick would be shown
    // one after the other. Another clock empties the buffer, so it is set only at the beginning.
    let script = format!(
        "test {on} = 0 || echo counter >{TRACING}/trace_clock; \
         echo {on} >{TRACING}/events/dlm/enable"
    );
    node.sh(&script).await?.ok()?;
    Ok(())
}

/// `door` as tracepoints show names.
const DOOR: &str = "res_name=646f6f72";

/// Checks the order of the events for n1's calls and callbacks, and the packets by kind.
fn told_in_order(trace: &str) -> Result<()> {
    let mut lines = trace.lines();
    let mut lock = "";
    for (event, parts) in [
        ("dlm_lock_start", &["mode=EX", DOOR][..]),
        ("dlm_ast", &["sb_status=0", DOOR]),
        ("dlm_bast", &["mode=PR", DOOR]),
        ("dlm_lock_start", &["mode=NL", "flags=CONVERT", DOOR]),
        ("dlm_unlock_start", &[DOOR]),
        ("dlm_ast", &["sb_status=-65538", DOOR]),
        ("dlm_unlock_end", &["error=0", DOOR]),
    ] {
        let tag = format!(": {event}: ");
        let is_it = |line: &&str| {
            line.contains(&tag) && line.contains(lock) && parts.iter().all(|p| line.contains(p))
        };
        let line = lines.find(is_it).with_context(|| {
            format!("no {event} with {parts:?} and {lock:?} in its turn: {trace}")
        })?;
        if lock.is_empty() {
            let words = line.split(' ');
            lock = words
                .into_iter()
                .find(|w| w.starts_with("lkb_id="))
                .unwrap_or("");
        }
    }
    for (event, parts) in [
        ("dlm_lock_end", &["mode=EX", "error=0", DOOR][..]),
        ("dlm_send_rcom", &["dst=2", "h_cmd=RCOM", "rc_type=NAMES"]),
        ("dlm_recv_rcom", &["dst=1", "h_nodeid=2", "rc_type=NAMES"]),
        ("dlm_recv_message", &["dst=1", "h_cmd=MSG", "m_rqmode=PR"]),
        ("dlm_send_message", &["dst=2", "m_type=GRANT"]),
        ("dlm_send", &["nodeid=2", "ret="]),
        ("dlm_recv", &["nodeid=2", "ret="]),
    ] {
        let tag = format!(": {event}: ");
        let mut lines = trace.lines().filter(|line| line.contains(&tag));
        ensure!(
            lines.any(|line| parts.iter().all(|part| line.contains(part))),
            "no {event} with {parts:?}: {trace}"
        );
    }
    Ok(())
}

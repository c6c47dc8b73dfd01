// SPDX-License-Identifier: GPL-2.0-only
//! The requests that wait for this node's daemons.

use std::time::Duration;
use std::time::Instant;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use cluster_rt::daemons::Daemon;
use cluster_rt::files;
use cmand_client::NodeId;
use cmand_client::Reply;
use cmand_client::Request;
use cmand_client::health::Topic;
use nix::sys::signal::SigSet;
use nix::sys::signal::Signal;

use crate::cmand;
use crate::expected::present;
use crate::options::Options;
use crate::push;

const PAUSE: Duration = Duration::from_millis(200);

/// A join takes a few detection times, beside the start of the daemons.
const JOIN_LIMIT: Duration = Duration::from_secs(20);
const JOIN_DETECTIONS: u32 = 4;

/// Members share their warnings every few seconds.
const WARNING_LIMIT: Duration = Duration::from_secs(10);

/// Each member asks its agents for their metadata before it votes.
const VOTE_LIMIT: Duration = Duration::from_secs(60);

pub(super) fn wait(options: &Options, members: &[u32], fencing: &[u32]) -> Result<()> {
    let detection_ms = push::parse(&present(options)?)?.cluster.detection_ms;
    let limit = JOIN_LIMIT + Duration::from_millis(detection_ms.into()) * JOIN_DETECTIONS;
    retry(limit, |_| true, || check_joined(options, members, fencing))?;
    // A daemon that stays down is for `health` to report.
    let _ = retry(
        WARNING_LIMIT,
        |_| true,
        || check_no_daemon_down(options, fencing),
    );
    Ok(())
}

/// Fails while one of these members still reports a daemon as down, as it does just after a start.
fn check_no_daemon_down(options: &Options, nodes: &[u32]) -> Result<()> {
    if let Ok(Reply::Health(health)) = cmand::ask(options, &Request::Health) {
        let mut down = health.peers.iter().filter(|it| it.topic == Topic::Daemon);
        ensure!(!down.any(|it| nodes.contains(&it.node.0)));
    }
    Ok(())
}

/// Has a node fenced, and returns the method as soon as the first operation has ended.
pub(super) fn fence(options: &Options, node: u32) -> Result<String> {
    let (socket, node) = (Daemon::Fenced.socket(&options.socket), NodeId(node));
    let why = || {
        let fenced_client::Reply::Why(why) =
            fenced_client::call(&socket, &fenced_client::Request::Why { node })?
        else {
            bail!("fenced sent the wrong reply")
        };
        Ok(why)
    };
    let fenced_client::Reply::Plan(plan) =
        fenced_client::call(&socket, &fenced_client::Request::Plan { node })?
    else {
        bail!("fenced sent the wrong reply")
    };
    let (before, deadline) = (
        why()?.last,
        Instant::now() + 2 * Duration::from_millis(plan.limit_ms) + VOTE_LIMIT,
    );
    cluster_cli::fencing::fence(&socket, JOIN_LIMIT, node, "an operator ran cman_tool drill")?;
    while Instant::now() < deadline {
        let now = why()?;
        ensure!(now.failure.is_empty(), "{}", now.failure);
        if let Some(last) = now.last.filter(|it| Some(it) != before.as_ref()) {
            // With a watchdog, the node can be back before the wait is over.
            if let ([only], fenced_client::How::Member) = (&plan.methods[..], last.how)
                && only.wait.is_some()
            {
                return Ok(only.name.clone());
            }
            ensure!(
                last.how == fenced_client::How::Agent && !last.refuted,
                "no fence method has stopped it; see `fence_tool history`"
            );
            return Ok(last.method);
        }
        std::thread::sleep(PAUSE);
    }
    bail!("the fencing has not finished")
}

fn check_joined(options: &Options, members: &[u32], fencing: &[u32]) -> Result<()> {
    let (status, nodes) = (cmand::status(options)?, cmand::nodes(options)?);
    ensure!(status.quorate, "{}", status.reason);
    for node in nodes.iter().filter(|it| members.contains(&it.node.0)) {
        let name = &node.name;
        ensure!(
            node.member && node.heard,
            "{name} has not joined; see `cman_tool status` there"
        );
    }
    if fencing.is_empty() {
        return Ok(());
    }
    let socket = Daemon::Fenced.socket(&options.socket);
    let fenced_client::Reply::Status(fenced) =
        fenced_client::call(&socket, &fenced_client::Request::Status)?
    else {
        bail!("fenced sent the wrong reply");
    };
    let has_all = fencing
        .iter()
        .all(|id| fenced.members.iter().any(|it| it.0 == *id));
    let is_settled = has_all && fenced.wait != fenced_client::Wait::Messages;
    ensure!(
        is_settled,
        "fenced has not joined on all nodes; see `fence_tool ls`"
    );
    Ok(())
}

pub(super) fn push(options: &Options, base: &str, steps: Vec<String>) -> Result<()> {
    ensure!(
        present(options)? == base,
        "the configuration has changed meanwhile; start again"
    );
    // The first steps can leave out the witness, whose key is nowhere else.
    let goal = format!("{}.wanted", cmand_config::PATH);
    let [_, .., last] = &steps[..] else {
        return push_each(options, &steps);
    };
    SigSet::from_iter([Signal::SIGINT, Signal::SIGHUP]).thread_block()?;
    files::replace(goal.as_ref(), last.as_bytes(), files::PRIVATE_FILE)?;
    push_each(options, &steps).with_context(|| {
        format!(
            "the change may be incomplete; finish it with `cman_tool config edit --file {goal}`"
        )
    })?;
    Ok(std::fs::remove_file(goal)?)
}

fn push_each(options: &Options, steps: &[String]) -> Result<()> {
    for text in steps.iter().cloned() {
        let request = Request::PushConfig { text };
        retry(JOIN_LIMIT, push::is_busy, || {
            cmand_client::call_within(&options.socket, VOTE_LIMIT, &request)?;
            Ok(())
        })?;
    }
    Ok(())
}

fn retry(
    limit: Duration,
    may_pass: fn(&anyhow::Error) -> bool,
    attempt: impl Fn() -> Result<()>,
) -> Result<()> {
    let deadline = Instant::now() + limit;
    loop {
        match attempt() {
            Err(error) if may_pass(&error) && Instant::now() < deadline => {
                std::thread::sleep(PAUSE)
            }
            result => return result,
        }
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! The core's replies as the control socket sends them.

use fenced_client::Refusal;
use fenced_client::RefusalKind;
use fenced_client::Reply;
use fenced_core::NodeId;
use fenced_core::domain::commands;
use fenced_core::domain::ensure::Failure;
use fenced_core::node;

use crate::settings::Settings;

const STILL_WRITES: &str =
    "its locks would be granted to other nodes while it still writes; reset it, or fence it";

pub(crate) fn convert(reply: node::Reply, settings: &Settings) -> Result<Reply, Refusal> {
    match reply {
        node::Reply::Done => Ok(Reply::Done),
        node::Reply::Refused(node, why) => Err(refusal(node, settings.name(node), &why)),
        node::Reply::Ensured(node, Ok(())) => {
            tracing::info!(%node, name = settings.name(node), "fencing confirmed to a client");
            Ok(Reply::Fenced(true))
        }
        node::Reply::Ensured(node, Err(failure)) => {
            let (name, why) = (settings.name(node), explain(failure));
            tracing::warn!(%node, name, why, "cannot confirm fencing to a client");
            let message = format!("cannot confirm that {name} is fenced: {why}");
            Err(Refusal::new(RefusalKind::Busy, message))
        }
    }
}

pub(crate) fn refusal(node: NodeId, name: &str, why: &node::Refusal) -> Refusal {
    use node::Refusal as Why;
    let busy = |text: &str| Refusal::new(RefusalKind::Busy, text);
    let not_found = |text: &str| Refusal::new(RefusalKind::NotFound, text);
    match why {
        Why::Unknown => not_found(&format!("node {node} is not in cluster.toml")),
        Why::Renamed => busy(&format!(
            "cannot confirm that {name} is fenced: its id now belongs to another node"
        )),
        Why::NotVictim => not_found(&format!(
            "node {node} is not a victim; `fence_tool ls -n` lists the victims"
        )),
        Why::Member => busy(&format!(
            "node {node} ({name}) is a running member of the cluster: {STILL_WRITES}"
        )),
        Why::Alive => busy(&format!(
            "node {node} ({name}) answers heartbeats, so it is running: {STILL_WRITES}"
        )),
        Why::Unprobed(why) => busy(&format!("{why}; node {node} ({name}) may still be running")),
        Why::NotCutOff => not_found(&format!(
            "node {node} is not fabric-fenced; `fence_tool ls -n` shows which nodes are"
        )),
        Why::StillCutOff(why) => busy(&format!(
            "node {node} is still fabric-fenced: {why}; if you have reset it and restored its \
             storage access yourself, use --by-hand"
        )),
        Why::Command(commands::Failure::Inquorate) => {
            busy("this node is inquorate, so nothing was done; see `cman_tool status`")
        }
        Why::Command(commands::Failure::Outdated) => not_found(
            "the node has rejoined, failed again or been fenced in the meantime, so nothing was \
             done; see `fence_tool why`",
        ),
    }
}

fn explain(failure: Failure) -> &'static str {
    match failure {
        Failure::Inquorate => "this node is inquorate; see `cman_tool status`",
        Failure::Running => "it is still running or has rejoined; see `fence_tool history`",
        Failure::FabricOnly => {
            "it is only cut off from storage, and its addresses and services may be active; put a \
             power method first in cluster.toml, or set accept_fabric"
        }
        Failure::Victim => "this node is waiting to be fenced itself; ask on another node",
        Failure::Alone => "no other node runs fenced, and a node cannot fence itself; reset it",
    }
}

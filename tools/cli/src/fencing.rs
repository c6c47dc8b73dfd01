// SPDX-License-Identifier: GPL-2.0-only
//! Sends a command to the fence domain, and explains what a timeout means for it.

use std::path::Path;
use std::time::Duration;

use anyhow::bail;
use cmand_client::NodeId;
use fenced_client::CallError;
use fenced_client::Reply;
use fenced_client::Request;

/// Asks the fenced at `socket` to fence a node, and returns when the fence domain has agreed.
///
/// # Errors
/// The request has no later effect, unless the error says that it has begun.
pub fn fence(socket: &Path, limit: Duration, node: NodeId, reason: &str) -> anyhow::Result<()> {
    // fenced takes a request against its own node for a daemon's, which waits for quorum.
    if let Some(status) = crate::troubles::status_beside(socket)
        && status.node == node
        && !status.quorate
    {
        bail!("this node is inquorate, so nothing was done; to stop it, power it off");
    }
    let request = Request::Fence {
        node,
        boot_id: None,
        reason: reason.to_owned(),
    };
    agree(
        socket,
        limit + window_delay(socket, limit).unwrap_or_default(),
        node,
        &request,
    )
}

/// How long an open maintenance window can hold up a request: two detection times until fenced ends
/// it, one in which a silent node may return, and one for the view.
fn window_delay(socket: &Path, limit: Duration) -> Option<Duration> {
    crate::troubles::status_beside(socket)?.maintenance?;
    let (cmand, request) = (
        socket.with_file_name("cmand.sock"),
        cmand_client::Request::Health,
    );
    let Ok(cmand_client::Reply::Health(health)) =
        cmand_client::call_within(&cmand, limit, &request)
    else {
        return None;
    };
    Some(Duration::from_millis(4 * health.detection_ms))
}

/// Sends a request about a node, and returns when the fence domain has agreed.
///
/// # Errors
/// As for [`fence`]. A refusal is a [`CallError`].
pub fn agree(
    socket: &Path,
    limit: Duration,
    node: NodeId,
    request: &Request,
) -> anyhow::Result<()> {
    let timeout = match fenced_client::call_within(socket, limit, request) {
        Ok(_) => return Ok(()),
        Err(timeout @ CallError::NoAnswer { .. }) => timeout,
        Err(error) => return Err(error.into()),
    };
    // Closing the connection has withdrawn the request, unless fenced had sent it to the domain.
    let Ok(Reply::Why(why)) = fenced_client::call_within(socket, limit, &Request::Why { node })
    else {
        return Err(timeout.into());
    };
    let late = format!(
        "the fence domain did not agree within {} s",
        limit.as_secs()
    );
    let name = &why.name;
    let has_taken_effect = why.victim == matches!(request, Request::Fence { .. });
    if has_taken_effect || why.unagreed {
        bail!(
            "{late}, but the operation has begun and cannot be withdrawn; `fence_tool why {name}` \
             shows it"
        );
    }
    bail!("{late}, so the request was withdrawn and nothing was done; see `cman_tool status`")
}

// SPDX-License-Identifier: GPL-2.0-only
//! A daemon that is started while an earlier one still runs.
//!
//! Told to end, a fenced that watches a client stays: nobody else would have this node fenced
//! should that client die. The service manager gives it up and starts the next one, as a restart of
//! the unit does. So the old fenced gives way to the new one, and the client finds the new one, as
//! it does after a death. A fenced that was not told to end never gives way.

use std::path::Path;
use std::time::Duration;

use cluster_rt::client::CallError;
use cluster_rt::client::ServerFrame;
use cluster_rt::server::BindError;
use cluster_rt::server::Server;
use fenced_client::Request;
use tokio::time::Instant;

/// How long a stopping daemon waits for the group view without it.
pub(crate) const LEAVE_LIMIT: Duration = Duration::from_secs(5);

/// How long the earlier daemon may take until it is gone: its leave, and as much again.
const END_LIMIT: Duration = LEAVE_LIMIT.saturating_mul(2);

/// The interval between attempts to bind the socket.
const PAUSE: Duration = Duration::from_millis(20);

/// Opens the control socket, which an earlier daemon that stayed may have to leave before.
///
/// # Errors
/// Also [`BindError::Running`], when the earlier daemon refuses to exit.
pub(crate) async fn bind(path: &Path) -> Result<Server<Request>, BindError> {
    let running = match Server::bind(path) {
        Err(error @ BindError::Running { .. }) => error,
        other => return other,
    };
    let gives_way = tokio::time::timeout(END_LIMIT, ask(path)).await;
    if !matches!(gives_way, Ok(Ok(true))) {
        return Err(running);
    }
    tracing::info!("taking over from a fenced that had refused to stop");
    let deadline = Instant::now() + END_LIMIT;
    loop {
        match Server::bind(path) {
            Err(BindError::Running { .. }) if Instant::now() < deadline => {
                tokio::time::sleep(PAUSE).await;
            }
            other => return other,
        }
    }
}

/// Whether the daemon that has the socket gives way.
async fn ask(path: &Path) -> Result<bool, CallError> {
    let mut earlier = fenced_client::connect(path).await?;
    earlier.0.send(&Request::GiveWay).await?;
    loop {
        if let ServerFrame::Reply { reply, .. } = earlier.1.next().await? {
            return Ok(reply.is_ok());
        }
    }
}

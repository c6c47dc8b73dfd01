// SPDX-License-Identifier: GPL-2.0-only
//! The queries of tasks to cmand. They use the daemon's own connection, because cmand may refuse a
//! new one just when a node has to be fenced.

use std::time::Duration;

use cmand_client::Refusal;
use cmand_client::Reply;
use cmand_client::Request;
use fenced_core::BootId;
use fenced_core::NodeId;
use tokio::sync::mpsc;
use tokio::sync::oneshot;

/// How long cmand may take to answer. To find a node silent takes some heartbeats.
pub(crate) const QUERY_LIMIT: Duration = Duration::from_secs(10);

/// Where the daemon's loop puts cmand's reply.
pub(crate) type Answer = oneshot::Sender<Result<Reply, Refusal>>;

/// The queries that the daemon's loop has to send.
pub(crate) type Queries = mpsc::UnboundedReceiver<(Request, Answer)>;

/// A task's way to cmand.
#[derive(Debug, Clone)]
pub(crate) struct Cmand(mpsc::UnboundedSender<(Request, Answer)>);

impl Cmand {
    pub(crate) fn new() -> (Self, Queries) {
        let (sender, queries) = mpsc::unbounded_channel();
        (Self(sender), queries)
    }

    /// Sends a request whose refusal does no harm.
    pub(crate) fn tell(&self, request: Request) {
        // This fails only while the daemon exits.
        let _ = self.0.send((request, oneshot::channel().0));
    }

    pub(crate) async fn ask(&self, request: Request) -> Result<Reply, String> {
        let (answer, reply) = oneshot::channel();
        // If the daemon is exiting, this also drops `answer`.
        let _ = self.0.send((request, answer));
        match tokio::time::timeout(QUERY_LIMIT, reply).await {
            Ok(Ok(reply)) => reply.map_err(|refusal| format!("cmand refused: {refusal}")),
            Ok(Err(_)) => Err("fenced is stopping".to_owned()),
            Err(_) => Err(format!(
                "cmand did not answer in {} s",
                QUERY_LIMIT.as_secs()
            )),
        }
    }
}

/// Asks whether a node is alive. If it answers heartbeats, neither an agent nor an operator is
/// believed that it has stopped.
#[derive(Debug, Clone)]
pub(crate) struct Probe {
    pub(crate) cmand: Cmand,
    pub(crate) node: NodeId,
    /// The boot that must have ended; any, if the node was never seen.
    pub(crate) boot_id: Option<BootId>,
}

impl Probe {
    /// Whether the node answers a heartbeat sent after this question.
    ///
    /// # Errors
    /// Nobody can tell.
    pub(crate) async fn lives(&self) -> Result<bool, String> {
        let (node, boot_id) = (self.node, self.boot_id);
        match self.cmand.ask(Request::Probe { node, boot_id }).await {
            Ok(Reply::Alive(is_alive)) => Ok(is_alive),
            Ok(_) => Err("the reply of cmand does not fit the request".to_owned()),
            Err(why) => Err(format!("the liveness probe failed: {why}")),
        }
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Asks cmand whether a node is still alive. If a node answers heartbeats, neither an agent nor an
//! operator is believed that it has stopped.

use std::path::PathBuf;
use std::time::Duration;

use cluster_rt::client::CallError;
use cluster_rt::client::ServerFrame;
use fenced_core::BootId;
use fenced_core::NodeId;

/// The means to ask cmand whether a victim is still alive.
#[derive(Debug, Clone)]
pub(crate) struct Probe {
    pub(crate) cmand: PathBuf,
    pub(crate) node: NodeId,
    /// The boot that must have ended; any, if the node was never seen.
    pub(crate) boot_id: Option<BootId>,
}

/// How long cmand may take to say whether a node is silent: some heartbeats of the longest kind.
pub(crate) const PROBE_LIMIT: Duration = Duration::from_secs(10);

impl Probe {
    /// Whether the victim answers a heartbeat sent after this question.
    ///
    /// # Errors
    /// Nobody can tell.
    pub(crate) async fn lives(&self) -> Result<bool, String> {
        let (node, boot_id) = (self.node, self.boot_id);
        let ask = async {
            let mut cmand = cmand_client::connect(&self.cmand).await?;
            let request = cmand_client::Request::Probe { node, boot_id };
            cmand.0.send(&request).await?;
            loop {
                if let ServerFrame::Reply { reply, .. } = cmand.1.next().await? {
                    return Ok::<_, CallError>(reply);
                }
            }
        };
        match tokio::time::timeout(PROBE_LIMIT, ask).await {
            Ok(Ok(Ok(cmand_client::Reply::Alive(alive)))) => Ok(alive),
            Ok(Ok(Ok(_))) => Err(
                "the reply of cmand does not fit the request: restart cmand if it was upgraded"
                    .into(),
            ),
            Ok(Ok(Err(refusal))) => Err(format!("cmand refused the liveness probe: {refusal}")),
            Ok(Err(error)) => Err(format!("the liveness probe through cmand failed: {error}")),
            Err(_) => Err("the liveness probe through cmand timed out after 10 s".to_owned()),
        }
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool kill`: nodes that are to be stopped at once, by having them fenced.

use std::time::Duration;

use anyhow::Context;
use cluster_cli::complain;
use cluster_cli::tell;
use cluster_rt::exit;

use crate::cmand::beside;
use crate::cmand::nodes;
use crate::options::Options;
use crate::select::find;

/// Has each of these nodes fenced. A failure for one node does not stop the others.
pub(crate) fn kill(options: &Options, names: &[String]) -> anyhow::Result<u8> {
    let known = nodes(options)?;
    let mut status = exit::OK;
    for name in names {
        let killed = find(&known, name).and_then(|node| {
            fence(options, node.node).with_context(|| format!("killing {}", node.name))?;
            tell(&format!(
                "fencing of {} requested; `fence_tool why {}` shows the progress\n",
                node.name, node.name
            ));
            Ok(())
        });
        if let Err(error) = killed {
            complain("cman_tool", &error);
            status = exit::FAILED;
        }
    }
    Ok(status)
}

fn fence(options: &Options, node: cmand_client::NodeId) -> anyhow::Result<()> {
    let (socket, limit) = (
        beside(options, "fenced"),
        Duration::from_secs(options.timeout),
    );
    cluster_cli::fencing::fence(&socket, limit, node, "an operator ran cman_tool kill")
}

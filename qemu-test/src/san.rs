// SPDX-License-Identifier: GPL-2.0-only
//! Sets up nodes as the target and the hosts of the SAN in `san.sh`.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;

use crate::node::Node;
use crate::node::program_of;
use crate::shared_fs::DISK;

/// The node that serves the LUNs.
pub(crate) const TARGET: u32 = 4;

/// More time than any step takes on emulated nodes.
pub(crate) const LIMIT: Duration = Duration::from_secs(180);

/// Installs the script as `/run/san`, and runs one of its functions on the second network.
pub(crate) async fn set_up(node: &Node, protocol: &str, role: &str, luns: u32) -> Result<()> {
    let address = node.second_address().context("no second network")?;
    run(
        node,
        &format!("LUNS={luns} sh /run/san {protocol} {role} {address}"),
    )
    .await
}

/// Lets the last node serve the shared disk by iSCSI on the first network. All nodes then find that
/// LUN under the disk's name, so each read of the others takes a round trip.
pub(crate) async fn put_disk_on_network(nodes: &[Node]) -> Result<()> {
    let san = |node: &Node, role| format!("LUNS=1 sh /run/san scsi {role} {}", node.address());
    let target = nodes.last().context("no nodes")?;
    run(target, &format!("BACKING={DISK} {}", san(target, "serve"))).await?;
    for node in nodes {
        let link = format!("ln -sf $(readlink -f /dev/lun1) {DISK}");
        run(node, &format!("{} && {link}", san(node, "attach_directly"))).await?;
    }
    Ok(())
}

async fn run(node: &Node, script: &str) -> Result<()> {
    node.write_file("/run/san", include_bytes!("san.sh"), 0o755)
        .await?;
    node.run(program_of(&["sh", "-c", script]), LIMIT)
        .await?
        .ok()
        .map(drop)
}

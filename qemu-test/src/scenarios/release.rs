// SPDX-License-Identifier: GPL-2.0-only
//! Runs the last release or today's software on a node. `tools/xtask/src/released.rs` builds the
//! release from git history.

use anyhow::Result;
use anyhow::ensure;

use crate::node::Node;
use crate::scenario::Ctx;
use crate::shared_fs::DISK_MIB;
use crate::shared_fs::step;
use crate::spec::ClusterSpec;
use crate::stack::BIN;
use crate::stack::Stack;
use crate::stack::json;

/// Where nodes have the module of the last release.
const MODULE: &str = "/opt/dlm-released.ko";

/// The software on a node, by the version that its daemons report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Version(pub(super) &'static str);

/// The last release.
pub(super) const RELEASED: Version = Version("0.5.0");

/// The software of this source tree.
pub(super) const CURRENT: Version = Version(env!("CARGO_PKG_VERSION"));

impl Version {
    /// Three machines that have this release's module, and a shared disk for GFS2.
    pub(super) fn spec(self, ctx: &Ctx) -> Result<ClusterSpec> {
        Ok(ClusterSpec {
            // As in the other GFS2 scenarios, so that the module can be unloaded.
            append: "slab_merge".to_owned(),
            ..ClusterSpec::new(ctx.kind(), 3)
                .with_image()
                .with_shared_disk(DISK_MIB)
                .with_file(ctx.host().assets.uml_released_module(self.0)?, MODULE)
        })
    }

    /// Puts the programs into [`BIN`] on a machine where none of them runs.
    pub(super) async fn install(self, node: &Node) -> Result<()> {
        step(node, &format!("! mountpoint -q {BIN} || umount {BIN}")).await?;
        if self != CURRENT {
            let mount = format!("mount --bind /opt/conclave/release-{} {BIN}", self.0);
            step(node, &mount).await?;
        }
        Ok(())
    }

    /// Installs programs and module on a node where nothing runs, and starts the daemons.
    pub(super) async fn start(self, stack: &Stack, id: u32) -> Result<()> {
        let node = stack.node(id);
        self.install(node).await?;
        match self {
            CURRENT => stack.prepare(id).await?,
            _ => stack.prepare_with(id, &format!("insmod {MODULE}")).await?,
        }
        stack.start_daemons(id).await?;
        for command in ["cman_tool status --json", "dlm_tool status --json"] {
            let status = json(node, command).await?;
            ensure!(status["version"] == self.0, "n{id}: {status}");
        }
        Ok(())
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Detects a write of a fencing victim after its lock has been granted to another node.
//!
//! The victim rewrites the last block of a shared disk under an exclusive lock. The heir writes its
//! mark there once, as soon as it is granted that lock. Any later write destroys the mark.

use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;

use super::lock_client::Client;
use crate::node::Node;
use crate::shared_fs::step;
use crate::stack::STEP_LIMIT;

const LOCKSPACE: &str = "late";

/// A victim that writes, and an heir that waits for its lock.
pub(super) struct Writers {
    heir: Node,
    client: Client,
    device: String,
    block: u64,
}

impl Writers {
    /// Returns once the heir has read a write of the victim, which writes until it is reset.
    pub(super) async fn start(victim: &Node, heir: &Node, device: &str) -> Result<Self> {
        let size = heir.exec(&["blockdev", "--getsize64", device]).await?;
        let writers = Self {
            heir: heir.clone(),
            client: Client::start(heir)?,
            device: device.to_owned(),
            block: size.ok()?.text().trim().parse::<u64>()? / 4096 - 1,
        };
        let holder = Client::start(victim)?;
        holder.create(LOCKSPACE).await?;
        writers.client.create(LOCKSPACE).await?;
        holder.say("lock a block EX").await?;
        holder.expect("ast a status=0").await?;
        writers.client.say("lock a block EX").await?;
        holder.expect("bast a").await?;
        let write = writers.write("victim");
        let script = format!("while :; do {write} 2>/dev/null; sleep 0.02; done");
        victim.spawn_argv("writer", &["sh", "-c", &script])?;
        let is_seen = format!("{} | grep -x victim", writers.read());
        heir.wait_for_sh(&is_seen, STEP_LIMIT).await?;
        Ok(writers)
    }

    /// Waits for the grant, and writes the heir's mark.
    pub(super) async fn taken_over(&self) -> Result<()> {
        self.taken_over_within(STEP_LIMIT).await
    }

    pub(super) async fn taken_over_within(&self, limit: Duration) -> Result<()> {
        self.client.expect_within("ast a status=0", limit).await?;
        step(&self.heir, &self.write("heir")).await
    }

    /// Checks the mark. Call this once the victim can no longer write.
    pub(super) async fn check(self) -> Result<()> {
        let mark = self.heir.sh(&self.read()).await?.ok()?.text();
        ensure!(
            mark.trim() == "heir",
            "the victim wrote after its lock was granted to {}: the block holds {mark:?}",
            self.heir.name()
        );
        self.client.release(LOCKSPACE).await
    }

    fn write(&self, mark: &str) -> String {
        let Self { device, block, .. } = self;
        format!("echo {mark} | dd of={device} bs=4096 seek={block} conv=sync oflag=direct")
    }

    fn read(&self) -> String {
        let Self { device, block, .. } = self;
        format!("dd if={device} bs=4096 skip={block} count=1 iflag=direct | head -n 1")
    }
}

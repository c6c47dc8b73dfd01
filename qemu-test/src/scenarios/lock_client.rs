// SPDX-License-Identifier: GPL-2.0-only
//! The lock client `dlmtest` on a node: a program linked to the distribution's libdlm that does as
//! it is told, line by line.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use guest_init::protocol::Run as Program;
use tokio::sync::Mutex;

use crate::node::Node;
use crate::node::Running;
use crate::node::program_of;
use crate::stack::STEP_LIMIT;

/// A lock client on a node. It prints lock events as they happen, also between two commands, so the
/// search for a line starts at the command that causes it.
pub(super) struct Client {
    program: Running,
    /// How many lines it had written at the last command.
    since: Mutex<usize>,
}

impl Client {
    /// Starts the program on a node; it has no lockspace yet.
    pub(super) fn start(node: &Node) -> Result<Self> {
        let program = Program {
            is_fed: true,
            ..program_of(&["/opt/conclave/clients/dlmtest"])
        };
        let program = node.spawn("dlmtest", program)?;
        Ok(Client {
            program,
            since: Mutex::new(0),
        })
    }

    /// Sends the client a command; the result appears in its output.
    pub(super) async fn say(&self, command: &str) -> Result<()> {
        *self.since.lock().await = self.program.position();
        self.program.send_line(command).await
    }

    /// Waits for a line with this text that it has written since the last command.
    pub(super) async fn expect(&self, text: &str) -> Result<String> {
        self.expect_within(text, STEP_LIMIT).await
    }

    pub(super) async fn expect_within(&self, text: &str, limit: Duration) -> Result<String> {
        let since = *self.since.lock().await;
        let fits = |line: &str| line.contains(text);
        let line = self.program.wait_for_line_after(since, limit, fits).await;
        line.with_context(|| format!("expecting {text:?}"))
    }

    /// Waits for a line with this text, whenever it was written.
    pub(super) async fn expect_any(&self, text: &str) -> Result<String> {
        self.program
            .wait_for_line(STEP_LIMIT, |line| line.contains(text))
            .await
    }

    /// Whether it has written a line with this text.
    pub(super) fn has(&self, text: &str) -> bool {
        self.program.lines().iter().any(|line| line.contains(text))
    }

    /// How many lines with this text it has written.
    pub(super) fn count(&self, text: &str) -> usize {
        let lines = self.program.lines();
        lines.iter().filter(|line| line.contains(text)).count()
    }

    /// Creates a lockspace.
    pub(super) async fn create(&self, lockspace: &str) -> Result<()> {
        self.say(&format!("create {lockspace}")).await?;
        self.expect(&format!("ok create {lockspace}"))
            .await
            .map(drop)
    }

    /// Kills it, whatever it waits for.
    pub(super) async fn kill(&self) -> Result<()> {
        self.program.kill(9).await
    }

    /// Releases the lockspace and ends.
    pub(super) async fn release(&self, lockspace: &str) -> Result<()> {
        self.say(&format!("release {lockspace} force")).await?;
        self.expect("ok release").await?;
        self.quit().await
    }

    /// Has it end, and waits for that: until then its open files keep the module loaded.
    pub(super) async fn quit(&self) -> Result<()> {
        self.say("quit").await?;
        self.program.wait(STEP_LIMIT).await.map(drop)
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! The program `plocktest` on a node: takes POSIX locks of one file, line by line.

use anyhow::Result;
use anyhow::ensure;
use guest_init::protocol::Run as Program;
use nix::sys::signal::Signal;

use crate::node::Node;
use crate::node::Running;
use crate::node::program_of;
use crate::stack::STEP_LIMIT;

/// A process with a file open.
pub(crate) struct PlockClient {
    program: Running,
}

impl PlockClient {
    /// Starts the program on a node, and returns when it has opened `file`.
    pub(crate) async fn start(node: &Node, file: &str) -> Result<Self> {
        let program = Program {
            is_fed: true,
            ..program_of(&["/opt/conclave/clients/plocktest", file])
        };
        let program = node.spawn("plocktest", program)?;
        let is_ready = |line: &str| line.starts_with("ready");
        program.wait_for_line(STEP_LIMIT, is_ready).await?;
        Ok(Self { program })
    }

    /// Gives it a command and returns the first line that comes of it.
    pub(crate) async fn ask(&self, command: &str) -> Result<String> {
        let since = self.program.position();
        self.program.send_line(command).await?;
        self.next(since).await
    }

    async fn next(&self, since: usize) -> Result<String> {
        self.program
            .wait_for_line_after(since, STEP_LIMIT, |_| true)
            .await
    }

    /// Gives it a command of which exactly this comes.
    pub(crate) async fn expect(&self, command: &str, line: &str) -> Result<()> {
        let answer = self.ask(command).await?;
        ensure!(
            answer == line,
            "{command:?}: {answer:?} instead of {line:?}"
        );
        Ok(())
    }

    /// Gives it a command and waits for nothing.
    pub(crate) async fn tell(&self, command: &str) -> Result<()> {
        self.program.send_line(command).await
    }

    /// Waits for a line that begins so, whenever it was written, and returns it.
    pub(crate) async fn begins(&self, words: &str) -> Result<String> {
        let fits = |line: &str| line.starts_with(words);
        self.program.wait_for_line(STEP_LIMIT, fits).await
    }

    /// Waits for this line, whenever it was written.
    pub(crate) async fn comes(&self, line: &str) -> Result<()> {
        let fits = |other: &str| other == line;
        self.program.wait_for_line(STEP_LIMIT, fits).await.map(drop)
    }

    /// Whether it has written this line.
    pub(crate) fn has(&self, line: &str) -> bool {
        self.program.lines().iter().any(|other| other == line)
    }

    /// Sends it SIGUSR1, which interrupts a wait.
    pub(crate) async fn interrupt(&self) -> Result<()> {
        self.signal(Signal::SIGUSR1).await
    }

    /// Sends it a signal.
    pub(crate) async fn signal(&self, signal: Signal) -> Result<()> {
        self.program.kill(signal as i32).await
    }

    /// Kills the program with SIGKILL, so that the kernel ends its locks, and waits for its end.
    pub(crate) async fn kill(&self) -> Result<()> {
        self.signal(Signal::SIGKILL).await?;
        self.program.wait(STEP_LIMIT).await.map(drop)
    }

    /// Tells the program to end, and waits until it has.
    pub(crate) async fn quit(&self) -> Result<()> {
        self.program.send_line("quit").await?;
        self.program.wait(STEP_LIMIT).await.map(drop)
    }
}

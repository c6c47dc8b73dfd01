// SPDX-License-Identifier: GPL-2.0-only
//! Runs `lvm` for other nodes, without a shell and without blocking the daemon's loop.
//!
//! A command has no timeout and is never killed: `lvchange --refresh` suspends the volume, and an
//! interrupted one would leave it suspended.

use std::path::PathBuf;
use std::process::Stdio;

use dlm_controld_core::runs::Command;
use tokio::task::JoinSet;

/// Where `lvm` is looked for; the only variable in its environment.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Commands that run at once, as in the stock daemon. Further ones fail.
const RUNNING_MAX: usize = 32;

/// The id of a run, and whether its command succeeded.
pub(crate) type Ended = (String, bool);

/// The commands that run on this node.
pub(crate) struct Lvm {
    program: PathBuf,
    running: JoinSet<Ended>,
}

impl Lvm {
    pub(crate) fn new(program: PathBuf) -> Self {
        let running = JoinSet::new();
        Self { program, running }
    }

    /// Starts a command. Its result comes from [`Lvm::next`], also if it cannot be started.
    pub(crate) fn start(&mut self, id: String, command: &Command) {
        if self.running.len() >= RUNNING_MAX {
            tracing::error!(
                run = id,
                "cannot run lvm: {RUNNING_MAX} commands are still running"
            );
            self.running.spawn(async { (id, false) });
            return;
        }
        let mut lvm = tokio::process::Command::new(&self.program);
        lvm.args(command.arguments()).env_clear().env("PATH", PATH);
        // Its errors go to the daemon's journal. A pipe would break when the daemon exits.
        lvm.stdin(Stdio::null()).stdout(Stdio::null());
        self.running.spawn(async move {
            let status = lvm.status().await;
            match &status {
                Ok(status) if status.success() => tracing::info!(run = id, "lvm succeeded"),
                Ok(status) => tracing::error!(run = id, %status, "lvm failed"),
                Err(error) => tracing::error!(run = id, %error, "cannot run lvm"),
            }
            (id, status.is_ok_and(|status| status.success()))
        });
    }

    /// The next command that ends; `None` if none runs. Safe to cancel.
    pub(crate) async fn next(&mut self) -> Option<Ended> {
        let ended = self.running.join_next().await?;
        Some(ended.expect("these tasks neither panic nor are aborted"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_exit_status_0_is_a_success() {
        let command = Command::parse("lvm lvs").unwrap();
        for (program, ok) in [("true", true), ("false", false), ("/dev/null/lvm", false)] {
            let mut lvm = Lvm::new(program.into());
            lvm.start("a".into(), &command);
            assert_eq!(lvm.next().await, Some(("a".into(), ok)), "{program}");
            assert_eq!(lvm.next().await, None);
        }
    }

    #[tokio::test]
    async fn a_command_beyond_the_limit_fails() {
        let command = Command::parse("lvm lvs").unwrap();
        let mut lvm = Lvm::new("true".into());
        for id in 0..=RUNNING_MAX {
            lvm.start(id.to_string(), &command);
        }
        let mut ended = lvm.running.join_all().await;
        ended.retain(|(_, ok)| !ok);
        assert_eq!(ended, [(RUNNING_MAX.to_string(), false)]);
    }
}

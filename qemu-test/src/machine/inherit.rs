// SPDX-License-Identifier: GPL-2.0-only
//! Passes descriptors to a child process under fixed numbers.
//!
//! std has no safe way to pass more than three, and the crate `command-fds` is under Apache-2.0
//! alone. So the child inherits duplicates, and bash renumbers them before it executes the program.

use std::os::fd::OwnedFd;
use std::os::fd::RawFd;
use std::sync::Mutex;
use std::sync::MutexGuard;
use std::sync::PoisonError;

use nix::fcntl::FcntlArg;
use nix::fcntl::fcntl;
use tokio::process::Command;

/// Held while duplicates exist, so that no other machine inherits them.
static SPAWNING: Mutex<()> = Mutex::new(());

/// Inheritable duplicates, each with its number in the child.
pub(super) struct Inherited {
    duplicates: Vec<(RawFd, RawFd)>,
    _spawning: MutexGuard<'static, ()>,
}

impl Inherited {
    /// Duplicates each descriptor, above all numbers that the child needs.
    pub(super) fn new(fds: &[(OwnedFd, RawFd)]) -> nix::Result<Self> {
        let mut this = Self {
            duplicates: Vec::new(),
            _spawning: SPAWNING.lock().unwrap_or_else(PoisonError::into_inner),
        };
        let above = fds.iter().map(|(_, number)| number + 1).max().unwrap_or(0);
        for (fd, number) in fds {
            this.duplicates
                .push((fcntl(fd, FcntlArg::F_DUPFD(above))?, *number));
        }
        Ok(this)
    }

    /// A command that executes its arguments. Spawn it before `self` is dropped.
    pub(super) fn command(&self) -> Command {
        let moves = self
            .duplicates
            .iter()
            .map(|(from, to)| format!(" {to}<&{from}-"));
        let script = format!("exec{} && exec \"$@\"", String::from_iter(moves));
        let mut command = Command::new("bash");
        command.args(["-c", &script, "bash"]);
        command
    }
}

impl Drop for Inherited {
    fn drop(&mut self) {
        for (duplicate, _) in &self.duplicates {
            // The descriptor is closed even if this fails.
            let _ = nix::unistd::close(*duplicate);
        }
    }
}

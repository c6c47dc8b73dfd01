// SPDX-License-Identifier: GPL-2.0-only
//! A command and its descendants, as /proc shows them.
//!
//! The command has no process group of its own, which would take the terminal away from it.

use std::fs;

use nix::sys::signal::Signal;
use nix::unistd::Pid;

/// Ends the search for descendants if one that cannot be stopped keeps forking.
const SEARCH_LIMIT: usize = 16;

#[derive(Debug, Clone, Copy)]
struct Process {
    pid: i32,
    parent: i32,
    /// Distinguishes it from a later process with the same id.
    start_time: u64,
}

impl Process {
    /// `None` if the process has exited.
    fn find(pid: i32) -> Option<Self> {
        let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        // Numbered as in proc_pid_stat(5). Field 2, the name, can contain any character.
        let field = |number: usize| stat.rsplit_once(") ")?.1.split(' ').nth(number - 3);
        if field(3)? == "Z" && field(20)? == "1" {
            return None;
        }
        Some(Self {
            pid,
            parent: field(4)?.parse().ok()?,
            start_time: field(22)?.parse().ok()?,
        })
    }
}

#[derive(Debug)]
pub(super) struct Processes(Vec<Process>);

impl Processes {
    pub(super) fn of(pid: i32) -> Self {
        Self(Process::find(pid).into_iter().collect())
    }

    /// Whether the command, or an added descendant, is still running.
    pub(super) fn are_running(&mut self) -> bool {
        self.0
            .retain(|old| Process::find(old.pid).is_some_and(|it| it.start_time == old.start_time));
        !self.0.is_empty()
    }

    /// Signals each process once.
    pub(super) fn signal(&self, signal: Signal) {
        for process in &self.0 {
            // It may have exited, or belong to another user.
            let _ = nix::sys::signal::kill(Pid::from_raw(process.pid), signal);
        }
    }

    /// Adds the descendants, and signals all.
    ///
    /// They are stopped meanwhile. Otherwise one could fork after the search and die of the signal,
    /// and its child would no longer be a descendant.
    pub(super) fn signal_tree(&mut self, signal: Signal) {
        // SIGCONT would undo these.
        if matches!(
            signal,
            Signal::SIGSTOP | Signal::SIGTSTP | Signal::SIGTTIN | Signal::SIGTTOU
        ) {
            self.add_descendants();
            return self.signal(signal);
        }
        for _ in 0..SEARCH_LIMIT {
            let known = self.0.len();
            self.signal(Signal::SIGSTOP);
            self.add_descendants();
            if self.0.len() == known {
                break;
            }
        }
        self.signal(signal);
        // Children first, so that no parent finds its child stopped.
        Self(self.0.iter().rev().copied().collect()).signal(Signal::SIGCONT);
    }

    /// Adds the current descendants. They remain included when their parents exit.
    pub(super) fn add_descendants(&mut self) {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        let pids = pids.filter(|pid| self.0.iter().all(|known| known.pid != *pid));
        let mut others: Vec<_> = pids.filter_map(Process::find).collect();
        let mut next = 0;
        while let Some(&Process { pid, .. }) = self.0.get(next) {
            self.0
                .extend(others.extract_if(.., |other| other.parent == pid));
            next += 1;
        }
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! The command and everything that it has started.
//!
//! This process adopts their orphans, so the kernel tells when the last one has exited. /proc is
//! needed only to find whom to signal. The command has no process group of its own, which would
//! take the terminal away from it.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;
use std::time::Duration;
use std::time::Instant;

use clap::Args;
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use rustix::process::WaitOptions;

/// Ends the search for descendants if one that cannot be stopped keeps forking.
const SEARCH_LIMIT: usize = 16;
/// The time between two checks of processes that are being ended.
const PERIOD: Duration = Duration::from_millis(50);
/// Replaces `--kill-after 0` if no later loss could be reported to the command.
const UNWATCHED_LIMIT: Duration = Duration::from_secs(5);

/// How long a killed process may take to exit before that is reported.
const EXIT_LIMIT: Duration = Duration::from_secs(3);

#[derive(Debug, Args)]
pub(super) struct Policy {
    /// How long the command may run without quorum
    #[arg(long, value_name = "SECONDS", default_value = "30", value_parser = super::parse_seconds)]
    pub(super) grace: Duration,
    /// The signal that the command and its descendants then get
    #[arg(long, default_value = "TERM", value_parser = parse_signal)]
    pub(super) signal: Signal,
    /// Send KILL this long after the signal; with 0, signal only the command
    #[arg(long, value_name = "SECONDS", default_value = "5", value_parser = super::parse_seconds)]
    pub(super) kill_after: Duration,
}

fn parse_signal(text: &str) -> Result<Signal, &'static str> {
    let name = format!("SIG{}", text.to_uppercase().trim_start_matches("SIG"));
    let signal = text
        .parse::<i32>()
        .map_or_else(|_| name.parse(), Signal::try_from);
    signal.or(Err("not a signal, such as TERM or 15"))
}

/// Process ids are those of /proc, which can belong to an outer PID namespace.
#[derive(Debug)]
pub(super) struct Descendants {
    own: i32,
    is_foreign: bool,
    /// Children from before the `exec` of this program.
    inherited: Vec<i32>,
    /// The command, in this PID namespace, until it has exited.
    command: Option<Pid>,
    status: Option<u8>,
}

impl Descendants {
    /// Fails if this process could not find its descendants later.
    pub(super) fn adopt() -> io::Result<Self> {
        let refusal = |cause| io::Error::other(format!("{cause}, or use --no-fork"));
        let link = fs::read_link("/proc/self").ok();
        let own = link.and_then(|link| link.to_str()?.parse().ok());
        let own = own.ok_or_else(|| refusal("/proc does not show this process; mount it"))?;
        let status = fs::read("/proc/self/status")?;
        let is_nested = |line: &str| line.starts_with("NSpid:") && line.split('\t').count() > 2;
        let mut this = Self {
            own,
            is_foreign: String::from_utf8_lossy(&status).lines().any(is_nested),
            inherited: Vec::new(),
            command: None,
            status: None,
        };
        // With hidepid, a descendant can be found only as a child, once its parent has exited.
        if !Path::new("/proc/1").exists() && (this.is_foreign || this.children().is_none()) {
            return Err(refusal("/proc hides processes; mount one without hidepid"));
        }
        nix::sys::prctl::set_child_subreaper(true)?;
        if this.reap() {
            this.inherited = this.search();
        }
        Ok(this)
    }

    pub(super) fn set_command(&mut self, pid: u32) {
        self.command = Some(Pid::from_raw(pid.cast_signed()));
    }

    /// The command's exit status as a shell reports it, once it has exited.
    pub(super) fn status(&self) -> Option<u8> {
        self.status
    }

    /// Collects those that have exited, and returns whether any is left.
    pub(super) fn reap(&mut self) -> bool {
        loop {
            match rustix::process::wait(WaitOptions::NOHANG) {
                Ok(Some((pid, status))) => {
                    let pid = Pid::from_raw(pid.as_raw_nonzero().get());
                    if self.command.take_if(|command| *command == pid).is_some() {
                        let signal = status.terminating_signal().map(|signal| 128 + signal);
                        self.status = status.exit_status().or(signal).map(|code| code as u8);
                    }
                }
                Ok(None) => return self.inherited.is_empty() || !self.search().is_empty(),
                Err(_) => return false,
            }
        }
    }

    /// Signals the command, or if it has exited, all that remain.
    pub(super) fn signal_command(&self, signal: Signal) {
        match self.command {
            // It may belong to another user.
            Some(command) => _ = nix::sys::signal::kill(command, signal),
            None => self.signal_all(signal),
        }
    }

    /// Signals each descendant once.
    ///
    /// They are stopped meanwhile. Otherwise one could fork after the search, and its child would
    /// miss the signal.
    pub(super) fn signal_all(&self, signal: Signal) {
        let mut found = self.search();
        // SIGCONT would undo these.
        let stops = [
            Signal::SIGSTOP,
            Signal::SIGTSTP,
            Signal::SIGTTIN,
            Signal::SIGTTOU,
        ];
        if stops.contains(&signal) {
            return found.iter().for_each(|pid| self.signal(*pid, signal));
        }
        for _ in 0..SEARCH_LIMIT {
            found
                .iter()
                .for_each(|pid| self.signal(*pid, Signal::SIGSTOP));
            let mut new = self.search();
            new.retain(|pid| !found.contains(pid));
            if new.is_empty() {
                break;
            }
            found.append(&mut new);
        }
        found.iter().for_each(|pid| self.signal(*pid, signal));
        // Children first, so that no parent finds its child stopped.
        found
            .iter()
            .rev()
            .for_each(|pid| self.signal(*pid, Signal::SIGCONT));
    }

    /// Signals all, kills those that stay too long, and waits until none is left. `report` is
    /// called if some outlast SIGKILL.
    pub(super) fn end(&mut self, policy: &Policy, report: impl FnOnce(&str)) {
        let mut report = Some(report);
        self.signal_all(policy.signal);
        let start = Instant::now();
        let grace = match policy.kill_after {
            Duration::ZERO => UNWATCHED_LIMIT,
            time => time,
        };
        while self.reap() {
            if start.elapsed() >= grace {
                self.signal_all(Signal::SIGKILL);
            }
            let is_overdue = start.elapsed() >= grace.saturating_add(EXIT_LIMIT);
            if let Some(report) = report.take_if(|_| is_overdue) {
                report(
                    "the command still runs without a trusted lock, because it belongs to another \
                     user or hangs in the kernel; kill it as root",
                );
            }
            std::thread::sleep(PERIOD);
        }
    }

    /// The process may have exited, or belong to another user.
    fn signal(&self, pid: i32, signal: Signal) {
        if !self.is_foreign {
            let _ = nix::sys::signal::kill(Pid::from_raw(pid), signal);
        } else if let Ok(directory) = fs::File::open(format!("/proc/{pid}"))
            && let Some(signal) = rustix::process::Signal::from_named_raw(signal as i32)
        {
            let _ = rustix::process::pidfd_send_signal(directory, signal);
        }
    }

    /// The direct children, including hidden ones. `None` without `CONFIG_PROC_CHILDREN`.
    fn children(&self) -> Option<Vec<i32>> {
        let text = fs::read_to_string(format!("/proc/self/task/{}/children", self.own)).ok()?;
        Some(text.split_whitespace().flat_map(str::parse).collect())
    }

    /// All descendants, parents first.
    fn search(&self) -> Vec<i32> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        let mut parents: BTreeMap<i32, i32> =
            pids.filter_map(|pid| Some((pid, parent(pid)?))).collect();
        parents.extend(
            self.children()
                .into_iter()
                .flatten()
                .map(|pid| (pid, self.own)),
        );
        parents.retain(|pid, _| !self.inherited.contains(pid));
        let (mut found, mut next) = (vec![self.own], 0);
        while let Some(&pid) = found.get(next) {
            let children = parents.extract_if(.., |_, parent| *parent == pid);
            found.extend(children.map(|(child, _)| child));
            next += 1;
        }
        found.split_off(1)
    }
}

fn parent(pid: i32) -> Option<i32> {
    let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    // The name can contain any character. The state and the parent follow it.
    stat.rsplit_once(") ")?.1.split(' ').nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        policy: Policy,
    }

    #[test]
    fn the_defaults_are_the_times_for_which_the_survivors_wait() {
        let policy = Line::parse_from(["lock"]).policy;
        let waits = [cmand_view::PROGRAM_GRACE_MS, cmand_view::PROGRAM_KILL_MS];
        assert_eq!(
            [policy.grace, policy.kill_after],
            waits.map(Duration::from_millis)
        );
    }
}

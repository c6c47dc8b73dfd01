// SPDX-License-Identifier: GPL-2.0-only
//! The process that ends a command whose lock is in doubt.
//!
//! It is this program with the same arguments under another name. It reads the command's process
//! id from standard input, and keeps the lock open as standard output. The lock therefore outlives
//! a killed wrapper even if the command closes its descriptors.

use std::io;
use std::io::Read;
use std::io::Write;
use std::mem::ManuallyDrop;
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::process::Child;
use std::process::Command;
use std::process::Stdio;
use std::time::Duration;
use std::time::Instant;

use clap::Args;
use conclave::Error;
use conclave::Guard;
use conclave::Lockspace;
use nix::poll::PollFd;
use nix::poll::PollFlags;
use nix::sys::signal::SigSet;
use nix::sys::signal::SigmaskHow;
use nix::sys::signal::Signal;

use super::TEMPORARY;
use super::parse_seconds;
use super::processes::Processes;
use super::relay;
use super::relay::Relay;
use super::say;

const NAME: &str = "dlm_tool-watcher";
const PERIOD: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
pub(super) struct Policy {
    /// How long the command may run without quorum
    // The survivor of two nodes has no quorum until it has fenced its peer.
    #[arg(long, value_name = "SECONDS", default_value = "30", value_parser = parse_seconds)]
    grace: Duration,
    /// The signal that the command and its descendants then get
    #[arg(long, default_value = "TERM", value_parser = parse_signal)]
    signal: Signal,
    /// Send KILL this long after the signal; with 0, signal only the command and never kill
    #[arg(long, value_name = "SECONDS", default_value = "5", value_parser = parse_seconds)]
    kill_after: Duration,
}

fn parse_signal(text: &str) -> Result<Signal, &'static str> {
    let name = format!("SIG{}", text.to_uppercase().trim_start_matches("SIG"));
    let signal = text
        .parse::<i32>()
        .map_or_else(|_| name.parse(), Signal::try_from);
    signal.or(Err("not a signal, such as TERM or 15"))
}

/// The wrapper's end.
pub(super) struct Watcher(Child);

impl Watcher {
    pub(super) fn start(guard: &Guard) -> io::Result<Self> {
        let mut command = Command::new("/proc/self/exe");
        command.arg0(NAME).args(std::env::args_os().skip(1));
        command
            .stdin(Stdio::piped())
            .stdout(guard.as_fd().try_clone_to_owned()?);
        // The watcher inherits this mask, and so survives signals to the process group or unit.
        let mask = SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
        let started = command.spawn().map(Self);
        mask.thread_set_mask()?;
        started
    }

    pub(super) fn watch(&mut self, command: &Child) {
        if let Some(input) = &mut self.0.stdin
            && let Err(error) = input.write_all(&command.id().to_ne_bytes())
        {
            say(format!("cannot watch quorum: {error}"));
        }
        if let Err(error) = relay::start(&self.0, command) {
            say(format!("cannot forward SIGTERM: {error}"));
        }
    }

    /// Waits for the watcher's end, and returns whether it has ended the command.
    pub(super) fn finish(mut self) -> io::Result<bool> {
        Ok(self.0.wait()?.code() == Some(TEMPORARY.into()))
    }
}

pub(super) fn is_this_process() -> bool {
    std::env::args_os().next().is_some_and(|name| name == NAME)
}

/// The watcher's main function. Returns its exit status.
pub(super) fn run(lockspace: &str, policy: &Policy) -> u8 {
    // On the in-tree module, closing a stopped lockspace blocks. The command must be ended first.
    let lockspace = Lockspace::open(lockspace).map(ManuallyDrop::new);
    let mut pid = [0; 4];
    if io::stdin().read_exact(&mut pid).is_err() {
        return 0;
    }
    let mut command = Watched {
        processes: Processes::of(i32::from_ne_bytes(pid)),
        has_wrapper: true,
    };
    match lockspace.and_then(|lockspace| command.follow(&lockspace, policy)) {
        Ok(()) => 0,
        Err(error) => command.end(&error, policy),
    }
}

struct Watched {
    processes: Processes,
    has_wrapper: bool,
}

impl Watched {
    /// Pauses, and returns whether the command is still running.
    fn tick(&mut self) -> bool {
        // The wrapper closes the pipe when the command exits, which ends the pause early.
        let input = io::stdin();
        let mut pipe = self
            .has_wrapper
            .then(|| PollFd::new(input.as_fd(), PollFlags::POLLIN));
        self.has_wrapper &=
            nix::poll::ppoll(pipe.as_mut_slice(), Some(PERIOD.into()), None) != Ok(1);
        self.processes.are_running()
    }

    /// Returns when the command has exited, or with the reason to end it.
    fn follow(&mut self, lockspace: &Lockspace, policy: &Policy) -> Result<(), Error> {
        let (mut lost_at, mut is_told) = (None, false);
        let mut relay = Relay::new();
        while self.tick() {
            if relay.as_mut().is_ok_and(Relay::is_due) {
                // A shell would exit and leave its children running.
                self.processes.add_descendants();
                self.processes.signal(Signal::SIGTERM);
            }
            match lockspace.check() {
                Ok(()) => (lost_at, is_told) = (None, false),
                Err(Error::NoQuorum)
                    if lost_at.get_or_insert_with(Instant::now).elapsed() < policy.grace => {}
                Err(error) if !policy.kill_after.is_zero() => return Err(error),
                Err(error) if !is_told => {
                    self.processes.signal(policy.signal);
                    say(format!("sent {} to the command: {error}", policy.signal));
                    is_told = true;
                }
                Err(_) => {}
            }
        }
        Ok(())
    }

    fn end(&mut self, error: &Error, policy: &Policy) -> u8 {
        self.processes.add_descendants();
        self.processes.signal(policy.signal);
        let start = Instant::now();
        while self.tick() {
            self.processes.add_descendants();
            if !policy.kill_after.is_zero() && start.elapsed() >= policy.kill_after {
                self.processes.signal(Signal::SIGKILL);
            }
        }
        // Only now, because a write to a full pipe would block.
        say(format!("ended the command: {error}"));
        TEMPORARY
    }
}

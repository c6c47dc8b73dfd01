// SPDX-License-Identifier: GPL-2.0-only
//! The process that ends a command whose lock is in doubt.
//!
//! It is this program with the same arguments under another name. It reads the command's process
//! id from standard input, and keeps the lock open as standard output. The lock therefore outlives
//! a killed wrapper even if the command closes its descriptors.
//!
//! The command's process begins as a third copy, the starter, which sends that id before it execs.
//! So the command never runs unwatched, whenever the wrapper is killed.

use std::io;
use std::io::Read;
use std::mem::ManuallyDrop;
use std::os::fd::AsFd;
use std::os::fd::AsRawFd;
use std::os::fd::RawFd;
use std::os::unix::process::CommandExt;
use std::os::unix::process::ExitStatusExt;
use std::process::Child;
use std::process::Command;
use std::time::Duration;
use std::time::Instant;

use clap::Args;
use conclave::Error;
use conclave::Guard;
use conclave::Lockspace;
use conclave::Token;
use nix::fcntl::FcntlArg;
use nix::fcntl::FdFlag;
use nix::poll::PollFd;
use nix::poll::PollFlags;
use nix::sys::signal::SigSet;
use nix::sys::signal::SigmaskHow;
use nix::sys::signal::Signal;

use super::OS_ERROR;
use super::TEMPORARY;
use super::parse_seconds;
use super::processes::Processes;
use super::relay;
use super::relay::Relay;
use super::say;
use super::with_token;

pub(super) const NAME: &str = "dlm_tool-watcher";
pub(super) const STARTER: &str = "dlm_tool-starter";
/// The starter's descriptor of the watcher's input.
const PIPE_VARIABLE: &str = "CONCLAVE_WATCHER_FD";
const PERIOD: Duration = Duration::from_millis(100);
/// Replaces `--kill-after 0` if no later loss could be reported to the command.
const UNWATCHED_LIMIT: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub(super) struct Policy {
    /// How long the command may run without quorum
    // The survivor of two nodes has no quorum until it has fenced its peer.
    #[arg(long, value_name = "SECONDS", default_value = "30", value_parser = parse_seconds)]
    grace: Duration,
    /// The signal that the command and its descendants then get
    #[arg(long, default_value = "TERM", value_parser = parse_signal)]
    signal: Signal,
    /// Send KILL this long after the signal; with 0, signal only the command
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

fn this_program_as(name: &str) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0(name).args(std::env::args_os().skip(1));
    command
}

/// The wrapper's end.
pub(super) struct Watcher {
    process: Child,
    pipe: io::PipeWriter,
}

impl Watcher {
    pub(super) fn start(guard: &Guard) -> io::Result<Self> {
        // If the caller ignores SIGCHLD, the kernel discards exit statuses. Any handler ends that.
        signal_hook::flag::register(signal_hook::consts::SIGCHLD, Default::default())?;
        let (input, pipe) = io::pipe()?;
        let mut command = this_program_as(NAME);
        command
            .stdin(input)
            .stdout(guard.as_fd().try_clone_to_owned()?);
        // The watcher inherits this mask, and so survives signals to the process group or unit.
        let mask = SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
        let started = command.spawn().map(|process| Self { process, pipe });
        mask.thread_set_mask()?;
        started
    }

    /// Returns the exit status, once the command and the watcher have exited.
    pub(super) fn run_command(self, token: Option<Token>, policy: &Policy) -> io::Result<u8> {
        let Self { mut process, pipe } = self;
        nix::fcntl::fcntl(&pipe, FcntlArg::F_SETFD(FdFlag::empty()))?;
        let mut child = with_token(this_program_as(STARTER), token)
            .env(PIPE_VARIABLE, pipe.as_raw_fd().to_string())
            .spawn()?;
        let mut command = Watched {
            processes: Processes::of(child.id().cast_signed()),
            has_wrapper: false,
        };
        if let Err(error) = relay::start(&process) {
            say(format!("cannot forward SIGTERM: {error}"));
        }
        let exit = std::thread::Builder::new().spawn(move || child.wait().inspect(|_| drop(pipe)));
        let verdict = process.wait()?;
        if verdict.code() == Some(TEMPORARY.into()) {
            return Ok(TEMPORARY);
        } else if command.processes.are_running() {
            return Ok(command.end(format!("{NAME} has died ({verdict})"), policy));
        }
        let status = exit?.join().expect("waiting does not panic")?;
        let code = status.code().or(status.signal().map(|signal| 128 + signal));
        Ok(code.map_or(OS_ERROR, |code| code as u8))
    }
}

/// Sends the starter's process id to the watcher, and keeps the pipe from the command.
pub(super) fn register(command: &mut Command) -> io::Result<()> {
    let pipe = std::env::var(PIPE_VARIABLE).unwrap_or_default();
    let pipe: RawFd = pipe.parse().map_err(io::Error::other)?;
    command.env_remove(PIPE_VARIABLE);
    let pid = std::process::id().to_ne_bytes();
    std::fs::write(format!("/proc/self/fd/{pipe}"), pid)?;
    Ok(nix::unistd::close(pipe)?)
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
        Err(error) => command.end(error, policy),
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
                self.processes.signal_tree(Signal::SIGTERM);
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

    fn end(&mut self, reason: impl std::fmt::Display, policy: &Policy) -> u8 {
        self.processes.signal_tree(policy.signal);
        let start = Instant::now();
        let patience = match policy.kill_after {
            Duration::ZERO => UNWATCHED_LIMIT,
            time => time,
        };
        while self.tick() {
            self.processes.add_descendants();
            if start.elapsed() >= patience {
                self.processes.signal_tree(Signal::SIGKILL);
            }
        }
        // Only now, because a write to a full pipe would block.
        say(format!("ended the command: {reason}"));
        TEMPORARY
    }
}

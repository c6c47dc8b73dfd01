// SPDX-License-Identifier: GPL-2.0-only
//! The process that takes the lock, runs the command, and ends it if the lock is in doubt.
//!
//! It is this program with the same arguments under another name, and with all signals blocked. It
//! stays for as long as a background process keeps the lock. Such a process has also inherited the
//! write end of a pipe, which is how the watcher knows.

use std::io;
use std::os::fd::AsFd;
use std::os::fd::RawFd;
use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::time::Duration;
use std::time::Instant;

use conclave::Error;
use nix::poll::PollFd;
use nix::poll::PollFlags;
use nix::poll::PollTimeout;
use nix::sys::prctl;
use nix::sys::signal::SigSet;
use nix::sys::signal::Signal;
use nix::sys::signalfd::SfdFlags;
use nix::sys::signalfd::SignalFd;

use super::Held;
use super::STARTER;
use super::TEMPORARY;
use super::channel;
use super::channel::Channel;
use super::channel::Message;
use super::descendants::Descendants;
use super::descendants::Policy;
use super::fail;
use super::inheritable;
use super::relay::Receiver;
use super::relay::Relay;
use super::say;
use super::this_program_as;
use super::unsupervised;

/// The time between two checks of the lock.
const PERIOD_MS: u8 = 100;

/// The watcher's main function. `acquire` fails with an exit status.
pub(super) fn run(policy: &Policy, acquire: impl FnOnce() -> Result<Held, u8>) -> io::Result<u8> {
    let channel = Channel::inherited()?;
    let (status, is_last) = match Watcher::start(channel, acquire) {
        Ok(Ok(watcher)) => (watcher.supervise(policy), true),
        // On the in-tree module, the exit waits for a running recovery.
        Ok(Err(status)) => (status, false),
        Err(error) => (unsupervised(error), false),
    };
    channel.send(Message::Exit { status, is_last }, None);
    Ok(status)
}

/// In the starter: removes what the command must not inherit from the watcher.
pub(super) fn release(mut command: Command) -> io::Result<Command> {
    nix::unistd::close(Channel::inherited()?.0)?;
    command.env_remove(channel::VARIABLE);
    SigSet::empty().thread_set_mask()?;
    Ok(command)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Running,
    /// SIGTERM was forwarded to the command.
    Stopping,
    /// The command has then exited, and the rest have got SIGTERM.
    Sweeping,
    /// The caller has the exit status, but background processes keep the lock.
    Detached,
}

struct Watcher {
    held: Held,
    descendants: Descendants,
    /// Hangs up when no other process has the lock's file.
    holders: io::PipeReader,
    /// The caller's descriptors, except the standard ones and the channel.
    inherited: Vec<RawFd>,
    channel: Channel,
    has_wrapper: bool,
    signals: SignalFd,
    relay: Relay,
    phase: Phase,
}

impl Watcher {
    /// Takes the lock and starts the command, or returns an exit status.
    fn start(
        channel: Channel,
        acquire: impl FnOnce() -> Result<Held, u8>,
    ) -> io::Result<Result<Self, u8>> {
        prctl::set_name(&std::ffi::CString::new(dlm_waits::names::WATCHER)?)?;
        prctl::set_pdeathsig(Signal::SIGKILL)?;
        if channel.try_receive().is_some() {
            return Ok(Err(TEMPORARY));
        }
        let mut inherited = open_descriptors()?;
        inherited.retain(|fd| *fd > 2 && *fd != channel.0);
        let mut descendants = Descendants::adopt()?;
        let held = match acquire() {
            Ok(held) => held,
            Err(status) => return Ok(Err(status)),
        };
        prctl::set_pdeathsig(None)?;
        channel.send(Message::Locked, Some(held.guard.as_fd()));
        if channel.receive() != Message::Start {
            return Ok(Err(TEMPORARY));
        }
        // The wrapper may have been stopped for a long time.
        if let Err(error) = held.guard.check() {
            return Ok(Err(fail(TEMPORARY, error)));
        }
        let flags = SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC;
        let signals = SignalFd::with_flags(&(Signal::SIGTERM | Signal::SIGCHLD), flags)?;
        let (holders, writer) = io::pipe()?;
        let marker = held.copy.map(|_| inheritable(&writer)).transpose()?;
        descendants.set_command(held.prepare(this_program_as(STARTER)).spawn()?.id());
        (held.copy.into_iter().chain(marker)).for_each(|fd| _ = nix::unistd::close(fd));
        // A signal for the whole group may have come too early for the command.
        let mut relay = Relay::default();
        if signals
            .read_signal()?
            .is_some_and(|signal| signal.ssi_signo == TERM)
        {
            relay.note(Receiver::Wrapper);
        }
        Ok(Ok(Self {
            held,
            descendants,
            holders,
            inherited,
            channel,
            has_wrapper: true,
            signals,
            relay,
            phase: Phase::Running,
        }))
    }

    /// Returns the exit status, once no process has the lock.
    fn supervise(mut self, policy: &Policy) -> u8 {
        let (mut lost_at, mut is_told) = (None, false);
        loop {
            self.pause();
            if let Some(status) = self.follow_command() {
                return status;
            }
            match self.held.guard.check() {
                Ok(()) => (lost_at, is_told) = (None, false),
                Err(Error::NoQuorum)
                    if lost_at.get_or_insert_with(Instant::now).elapsed() < policy.grace => {}
                Err(error) if policy.kill_after > Duration::ZERO => {
                    self.descendants.end(policy, |it| self.phase.report(it));
                    // Only now, because a write to a full pipe would block.
                    self.phase.report(&format!("ended the command: {error}"));
                    return TEMPORARY;
                }
                Err(error) if !is_told => {
                    self.descendants.signal_command(policy.signal);
                    self.phase
                        .report(&format!("sent {} to the command: {error}", policy.signal));
                    is_told = true;
                }
                Err(_) => {}
            }
        }
    }

    /// Waits for a signal or for the next check, and notes each SIGTERM.
    fn pause(&mut self) {
        let mut fds = [PollFd::new(self.signals.as_fd(), PollFlags::POLLIN)];
        let _ = nix::poll::poll(&mut fds, PERIOD_MS);
        for signal in &mut self.signals {
            if signal.ssi_signo == TERM {
                self.relay.note(Receiver::Watcher);
            }
        }
        while self.has_wrapper
            && let Some(message) = self.channel.try_receive()
        {
            match message {
                Message::Terminate => self.relay.note(Receiver::Wrapper),
                Message::Locked | Message::Start | Message::Exit { .. } | Message::Closed => {
                    self.has_wrapper = false;
                }
            }
        }
    }

    /// Returns the command's status when there is nothing left to supervise.
    fn follow_command(&mut self) -> Option<u8> {
        let are_running = self.descendants.reap();
        if self.relay.is_due(self.has_wrapper) && self.phase != Phase::Detached {
            if self.descendants.status().is_none() {
                self.descendants.signal_command(Signal::SIGTERM);
            }
            self.phase = Phase::Stopping;
        }
        let status = self.descendants.status()?;
        match self.phase {
            _ if !are_running => return Some(status),
            // A shell exits and leaves its children running.
            Phase::Stopping => {
                self.descendants.signal_all(Signal::SIGTERM);
                self.phase = Phase::Sweeping;
            }
            Phase::Running | Phase::Detached if !self.has_holders() => return Some(status),
            Phase::Running => self.detach(status),
            Phase::Sweeping | Phase::Detached => {}
        }
        None
    }

    fn has_holders(&self) -> bool {
        let mut fds = [PollFd::new(self.holders.as_fd(), PollFlags::empty())];
        nix::poll::poll(&mut fds, PollTimeout::ZERO) != Ok(1)
    }

    /// Leaves the lock to the background processes, and lets the caller's pipes end.
    fn detach(&mut self, status: u8) {
        // Otherwise its exit could orphan the caller's process group, which would then get SIGHUP.
        let _ = nix::unistd::setsid();
        // After a failure, the lock or a pipe merely lasts until this process exits.
        let _ = conclave::disown_locks();
        if let Ok(null) = std::fs::File::options()
            .read(true)
            .write(true)
            .open("/dev/null")
        {
            let _ = nix::unistd::dup2_stdin(&null);
            let _ = nix::unistd::dup2_stdout(&null);
            let _ = nix::unistd::dup2_stderr(&null);
        }
        self.inherited
            .drain(..)
            .for_each(|fd| _ = nix::unistd::close(fd));
        let is_last = false;
        self.channel.send(Message::Exit { status, is_last }, None);
        self.phase = Phase::Detached;
    }
}

impl Phase {
    fn report(self, message: &str) {
        if self != Self::Detached {
            return say(message);
        }
        // The priority is user.warning. A host may have no system log.
        let line = format!("<12>dlm_tool[{}]: {message}", std::process::id());
        let _ = UnixDatagram::unbound().and_then(|socket| {
            socket.set_nonblocking(true)?;
            socket.send_to(line.as_bytes(), "/dev/log")
        });
    }
}

const TERM: u32 = Signal::SIGTERM as u32;

fn open_descriptors() -> io::Result<Vec<RawFd>> {
    let entries = std::fs::read_dir("/proc/self/fd")?.flatten();
    let paths: Vec<_> = entries.map(|entry| entry.path()).collect();
    // The directory's own descriptor is closed by now.
    let open = paths.iter().filter(|path| path.is_symlink());
    Ok(open
        .filter_map(|it| it.file_name()?.to_str()?.parse().ok())
        .collect())
}

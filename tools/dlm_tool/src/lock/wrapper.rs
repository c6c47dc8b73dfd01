// SPDX-License-Identifier: GPL-2.0-only
//! The process that the caller waits for. It passes on SIGTERM and the exit status, and ends the
//! command if the watcher dies.

use std::io;
use std::os::fd::AsFd;
use std::os::fd::AsRawFd;
use std::os::fd::OwnedFd;
use std::process::Child;

use nix::fcntl::FcntlArg;
use nix::fcntl::FdFlag;
use nix::poll::PollFd;
use nix::poll::PollFlags;
use nix::poll::PollTimeout;
use nix::sys::signal::SigSet;
use nix::sys::signal::SigmaskHow;
use nix::sys::signal::Signal;
use nix::sys::signalfd::SfdFlags;
use nix::sys::signalfd::SignalFd;
use nix::sys::socket;

use super::TEMPORARY;
use super::WATCHER;
use super::channel;
use super::channel::Channel;
use super::channel::Message;
use super::descendants::Descendants;
use super::descendants::Policy;
use super::fail;
use super::this_program_as;

/// Returns the exit status.
pub(super) fn run(policy: &Policy) -> io::Result<u8> {
    // If the caller ignores SIGCHLD, the kernel discards exit statuses. Any handler ends that.
    signal_hook::flag::register(signal_hook::consts::SIGCHLD, Default::default())?;
    let mut descendants = Descendants::adopt()?;
    let (mut watcher, socket) = start_watcher()?;
    let channel = Channel(socket.as_raw_fd());
    // Until the lock is granted, SIGTERM ends this process, and with it the watcher.
    let mut message = channel.receive();
    if message == Message::Locked {
        message = relay(channel, &socket)?;
    }
    if let Message::Exit { status, is_last } = message {
        if is_last {
            watcher.wait()?;
        }
        return Ok(status);
    }
    let verdict = watcher.wait()?;
    descendants.end(policy, |it| super::say(it));
    let text = format!("ended the command: {WATCHER} has died ({verdict})");
    Ok(fail(TEMPORARY, text))
}

fn start_watcher() -> io::Result<(Child, OwnedFd)> {
    let (family, flags) = (socket::AddressFamily::Unix, socket::SockFlag::SOCK_CLOEXEC);
    let (own, other) = socket::socketpair(family, socket::SockType::SeqPacket, None, flags)?;
    nix::fcntl::fcntl(&other, FcntlArg::F_SETFD(FdFlag::empty()))?;
    let mut command = this_program_as(WATCHER);
    command.env(channel::VARIABLE, other.as_raw_fd().to_string());
    // The watcher inherits this mask, and so survives signals to the process group or unit.
    let mask = SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
    let watcher = command.spawn();
    mask.thread_set_mask()?;
    Ok((watcher?, own))
}

/// Lets the command start, and reports each SIGTERM until the watcher's next message.
fn relay(channel: Channel, socket: &OwnedFd) -> io::Result<Message> {
    let term = SigSet::from(Signal::SIGTERM);
    term.thread_block()?;
    let signals = SignalFd::with_flags(&term, SfdFlags::SFD_NONBLOCK)?;
    channel.send(Message::Start, None);
    loop {
        let mut fds =
            [socket.as_fd(), signals.as_fd()].map(|it| PollFd::new(it, PollFlags::POLLIN));
        // An interruption only repeats the checks.
        let _ = nix::poll::poll(&mut fds, PollTimeout::NONE);
        if let Some(message) = channel.try_receive() {
            return Ok(message);
        } else if let Ok(Some(_)) = signals.read_signal() {
            channel.send(Message::Terminate, None);
        }
    }
}

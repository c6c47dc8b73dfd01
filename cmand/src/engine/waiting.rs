// SPDX-License-Identifier: GPL-2.0-only
//! Waits for this node's first address. No core runs meanwhile, because an unreachable node must
//! not form a view, not even alone. Commands that need a core are held for it.

use std::mem::discriminant;
use std::os::fd::AsFd;

use cmand_client::Reply;
use cmand_client::Request;
use cmand_core::Config;
use cmand_core::Core;
use cmand_core::Effect;
use cmand_core::RequestError;
use nix::errno::Errno;
use nix::poll::PollFd;
use nix::poll::PollFlags;
use nix::poll::PollTimeout;
use nix::poll::poll;

use crate::address::PAUSE_MS;
use crate::address::Sockets;
use crate::clock::clock;
use crate::commands::Command;
use crate::kernel::Finding;
use crate::mailbox;
use crate::notices::Notice;
use crate::notices::Notices;

/// The most held commands: more than all clients of a node send before the first view.
const HELD_LIMIT: usize = 1024;

/// Returns the held commands in order once a socket is open, or `None` if the daemon exits.
pub(super) fn wait(
    sockets: &mut Sockets,
    config: &Config,
    commands: &mailbox::Receiver<Command>,
    notices: &mut Notices,
) -> Option<Vec<Command>> {
    let missing = sockets.missing().unwrap_or_default();
    tracing::warn!("{missing}");
    notices.send(Notice::Waiting(missing.clone()));
    let mut waiting = Waiting {
        idle: Core::new(config.clone(), clock()),
        missing,
        held: Vec::new(),
    };
    loop {
        let mut files = [PollFd::new(commands.as_fd(), PollFlags::POLLIN)];
        match poll(&mut files, PollTimeout::from(PAUSE_MS)) {
            Ok(_) | Err(Errno::EINTR) => {}
            Err(errno) => panic!("cannot poll the command queue: {errno}"),
        }
        for command in commands.take()? {
            waiting.handle(command, notices);
        }
        if let Err(error) = sockets.open_missing() {
            notices.send(Notice::Failed(error));
            return None;
        }
        if let Some(socket) = sockets.iter().next() {
            let address = socket.local_addr().map(|address| address.ip().to_string());
            let address = address.unwrap_or_default();
            tracing::info!(address, "local address is available");
            return Some(waiting.held);
        }
    }
}

struct Waiting {
    /// A core that gets no input, for its status.
    idle: Core,
    missing: String,
    held: Vec<Command>,
}

impl Waiting {
    fn handle(&mut self, command: Command, notices: &mut Notices) {
        match command {
            Command::Turn => notices.send(Notice::Turned),
            Command::Request(
                Some(caller),
                request
                @ (Request::Status | Request::Nodes | Request::Health | Request::RoundTrips),
            ) => {
                let mut status = Box::new(self.idle.status(clock()));
                status.reason.clone_from(&self.missing);
                notices.send(Notice::Status(caller, request, status));
            }
            // No other node knows of this one.
            Command::Request(caller, Request::Leave { .. }) => {
                if let Some(caller) = caller {
                    notices.send(Notice::Reply(caller, Ok(Reply::Done)));
                }
                notices.send(Notice::Effect(Effect::Left));
            }
            Command::FailGroup(group) => self.held.retain(|held| !is_for_group(held, &group)),
            // These are repeated, or refer to nothing while there is no core.
            Command::ClientAsked(..)
            | Command::ClientAnswered(_)
            | Command::ClientGone(_)
            | Command::Stored(_)
            | Command::Account(_)
            | Command::Claim(_)
            | Command::WitnessAnswered(..)
            | Command::WitnessRecorded(..)
            | Command::Kernel(Finding::DeadWires(_))
            | Command::Request(_, Request::TieBroken { .. }) => {}
            // The last command of each kind supersedes the others.
            Command::Request(None, _)
            | Command::Kernel(_)
            | Command::Change(_)
            | Command::Priorities(_) => {
                self.held.retain(|held| !is_same_kind(held, &command));
                self.held.push(command);
            }
            Command::Request(Some(caller), _) | Command::Probe(caller, ..) => {
                if self.held.len() < HELD_LIMIT {
                    self.held.push(command);
                } else {
                    notices.send(Notice::Reply(caller, Err(RequestError::Full)));
                }
            }
        }
    }
}

fn is_same_kind(one: &Command, other: &Command) -> bool {
    match (one, other) {
        (Command::Request(_, a), Command::Request(_, b)) => discriminant(a) == discriminant(b),
        _ => discriminant(one) == discriminant(other),
    }
}

fn is_for_group(command: &Command, name: &str) -> bool {
    matches!(command, Command::Request(
        _,
        Request::GroupJoin { group }
        | Request::GroupJoinStateless { group }
        | Request::GroupLeave { group }
        | Request::GroupSend { group, .. },
    ) if group == name)
}

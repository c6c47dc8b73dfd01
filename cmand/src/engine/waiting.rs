// SPDX-License-Identifier: GPL-2.0-only
//! Waits for this node's first address, and until its watchdog is armed. No core runs meanwhile,
//! because a node that is unreachable or cannot be fenced must not form a view, not even alone.
//! Commands that need a core are held for it.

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
use crate::error::Error;
use crate::kernel::Finding;
use crate::mailbox;
use crate::notices::Notice;
use crate::notices::Notices;
use crate::watchdog::Watchdog;

/// The most held commands: more than all clients of a node send before the first view.
const HELD_LIMIT: usize = 1024;

/// What the core needs before it can start.
pub(super) struct Needs<'a> {
    pub(super) sockets: &'a mut Sockets,
    pub(super) watchdog: Option<&'a mut Watchdog>,
}

impl Needs<'_> {
    /// Tries again, and says what is still missing; empty if nothing is.
    fn missing(&mut self) -> Result<String, Error> {
        let mut missing = Vec::new();
        if self.sockets.links().is_empty() {
            self.sockets.open_missing()?;
            let first = self.sockets.iter().flat_map(|it| it.local_addr()).next();
            match first {
                Some(at) => tracing::info!(address = %at.ip(), "local address is available"),
                None => missing.extend(self.sockets.missing()),
            }
        }
        if let Some(watchdog) = &mut self.watchdog {
            missing.extend(watchdog.awaited()?);
        }
        Ok(missing.join(". "))
    }
}

/// Returns the held commands in order once nothing is missing, or `None` if the daemon exits.
pub(super) fn wait(
    mut needs: Needs<'_>,
    config: &Config,
    commands: &mailbox::Receiver<Command>,
    notices: &mut Notices,
) -> Option<Vec<Command>> {
    let mut waiting = Waiting {
        idle: Core::new(config.clone(), clock()),
        missing: String::new(),
        held: Vec::new(),
    };
    loop {
        match needs.missing() {
            Ok(missing) if missing.is_empty() => break,
            Ok(missing) => waiting.announce(missing, notices),
            Err(error) => {
                notices.send(Notice::Failed(error));
                return None;
            }
        }
        let mut files = [PollFd::new(commands.as_fd(), PollFlags::POLLIN)];
        match poll(&mut files, PollTimeout::from(PAUSE_MS)) {
            Ok(_) | Err(Errno::EINTR) => {}
            Err(errno) => panic!("cannot poll the command queue: {errno}"),
        }
        for command in commands.take()? {
            waiting.handle(command, notices);
        }
    }
    if !waiting.missing.is_empty() {
        needs.sockets.discard_received();
        notices.send(Notice::Waiting("joining".to_owned()));
    }
    Some(waiting.held)
}

struct Waiting {
    /// A core that gets no input, for its status.
    idle: Core,
    missing: String,
    held: Vec<Command>,
}

impl Waiting {
    fn announce(&mut self, missing: String, notices: &mut Notices) {
        if missing != self.missing {
            tracing::warn!("{missing}");
            notices.send(Notice::Waiting(missing.clone()));
            self.missing = missing;
        }
    }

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
            // If these were held, they could take effect after their caller has given up.
            Command::Request(
                Some(caller),
                Request::AcceptConfig | Request::Maintenance { .. } | Request::PillLease { .. },
            ) => notices.send(Notice::Reply(caller, Err(RequestError::NotStarted))),
            Command::FailGroup(group) => self.held.retain(|held| !is_for_group(held, &group)),
            // These are repeated, or refer to nothing while there is no core.
            Command::ClientAsked(..)
            | Command::ClientAnswered(_)
            | Command::ClientGone(_)
            | Command::Stored(_)
            | Command::Tell(_)
            | Command::Claim(_)
            | Command::WitnessAnswered(..)
            | Command::WitnessRecorded(..)
            | Command::Kernel(Finding::DeadWires(_))
            | Command::Request(_, Request::TieBroken { .. }) => {}
            // The last command of each kind supersedes the others.
            Command::Request(None, _)
            | Command::Kernel(_)
            | Command::Change(_)
            | Command::StartupFencing(_)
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

// SPDX-License-Identifier: GPL-2.0-only
//! The queue from the service to the membership thread.

use std::cell::Cell;

use cluster_rt::config::Config;
use cluster_rt::server::ClientId;
use cmand_client::Request;
use cmand_core::BootId;
use cmand_core::NodeId;
use cmand_core::Petition;
use cmand_core::Priorities;
use cmand_core::StateWrite;
use cmand_core::changes::CoreCall;
use cmand_core::tokens::TokenClaim;

use crate::error::Error;
use crate::kernel::Finding;
use crate::mailbox;

/// A client's request that waits for its reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Caller {
    pub(crate) client: ClientId,
    pub(crate) id: u64,
}

/// An input for the core.
#[derive(Debug)]
pub(crate) enum Command {
    /// An authorized request. Without a caller, it needs no reply.
    Request(Option<Caller>, Request),
    /// A liveness probe, with the token that identifies its result.
    Probe(Caller, u64, NodeId, Option<BootId>),
    Change(CoreCall<Config>),
    /// Broadcasts an encoded account of a failure, or this node's health warnings.
    Tell(Vec<u8>),
    Claim(TokenClaim),
    Kernel(Finding),
    Priorities(Priorities),
    /// See [`cmand_core::Core::set_startup_fencing`].
    StartupFencing(bool),
    /// Whether the witness has granted this petition.
    WitnessAnswered(Petition, bool),
    /// The witness's id, and the number of the latest view that it has granted.
    WitnessRecorded(u128, u64),
    /// The local member of this group has disconnected.
    FailGroup(String),
    /// The client with this name was pinged.
    ClientAsked(ClientId, String),
    ClientAnswered(ClientId),
    /// This client is no longer pinged.
    ClientGone(ClientId),
    /// The view number that is now on disk, or why a write failed.
    Stored(Result<StateWrite, String>),
    /// Asks whether the thread is responsive.
    Turn,
}

/// The service's end of the queue.
#[derive(Debug)]
pub(crate) struct Commands {
    sender: mailbox::Sender<Command>,
    needs_wake: Cell<bool>,
}

impl Commands {
    pub(crate) fn new(sender: mailbox::Sender<Command>) -> Self {
        let needs_wake = Cell::new(false);
        Self { sender, needs_wake }
    }

    /// Queues a command. [`Self::wake`] must follow before the service blocks.
    pub(crate) fn put(&self, command: Command) {
        self.sender.put(command);
        self.needs_wake.set(true);
    }

    /// Wakes the membership thread, if commands are queued.
    pub(crate) fn wake(&self) -> Result<(), Error> {
        if !self.needs_wake.replace(false) {
            return Ok(());
        }
        self.sender.ring().map_err(|errno| Error::System {
            what: "cannot wake the membership thread",
            source: errno.into(),
        })
    }

    /// A callback that passes the result of writing this view number to the core.
    pub(crate) fn on_stored(
        &self,
        write: StateWrite,
    ) -> impl FnOnce(Result<(), String>) + Send + use<> {
        let sender = self.sender.clone();
        move |result| {
            sender.put(Command::Stored(result.map(|()| write)));
            // This fails only while the daemon exits.
            let _ = sender.ring();
        }
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! One connection to a peer, with what comes in on it and what seals that which goes out; and the
//! few of them that a peer has.

use kernel::{
    new_mutex,
    prelude::*,
    sync::{
        Arc,
        Mutex, //
    }, //
};

use crate::ffi::crypto::Library;
use crate::ffi::socket::{
    Connection,
    Events,
    Watched, //
};
use crate::lockcore::connection::{
    ConnectionId,
    SocketState,
    CONNECTIONS_MAX, //
};
use crate::lockcore::incoming::Incoming;
use crate::lockcore::outgoing::Outgoing;
use crate::lockcore::secure::Session;

/// See the head of this file. `incoming` is guarded by its mutex, which only the peer's work item
/// for receiving takes, and `outgoing` by its own, for the work item that sends: until the peer is
/// proven, that one does nothing here.
#[pin_data]
pub(super) struct Link<E: Events> {
    pub(super) id: ConnectionId,
    pub(super) socket: Watched<E>,
    /// Whether what is sent is sealed.
    pub(super) is_sealed: bool,
    #[pin]
    pub(super) incoming: Mutex<Incoming<Library>>,
    #[pin]
    pub(super) outgoing: Mutex<Option<Outgoing<Library>>>,
}

impl<E: Events> Link<E> {
    /// A connection from its first byte on; by the session, if there is one, its peer proves
    /// itself.
    pub(super) fn new(
        id: ConnectionId,
        socket: Watched<E>,
        session: Option<Session<Library>>,
    ) -> Result<Arc<Self>> {
        let is_sealed = session.is_some();
        let incoming = match session {
            Some(session) => Incoming::greeting(session),
            None => Incoming::clear()?,
        };
        Arc::pin_init(
            pin_init!(Self {
                id,
                socket,
                is_sealed,
                incoming <- new_mutex!(incoming, "dlm_incoming"),
                outgoing <- new_mutex!(None, "dlm_outgoing"),
            }),
            GFP_KERNEL,
        )
    }

    /// State of the socket.
    pub(super) fn state(&self) -> SocketState {
        match self.socket.state() {
            Connection::Connecting => SocketState::Connecting,
            Connection::Established => SocketState::Established,
            Connection::Closed => SocketState::Closed,
        }
    }
}

/// Connections of a peer.
pub(super) struct Links<E: Events>([Option<Arc<Link<E>>>; CONNECTIONS_MAX]);

impl<E: Events> Links<E> {
    /// An empty set of connections.
    pub(super) const fn new() -> Self {
        Self([const { None }; CONNECTIONS_MAX])
    }

    /// The one with this name.
    pub(super) fn get(&self, id: ConnectionId) -> Option<&Arc<Link<E>>> {
        self.0.iter().flatten().find(|link| link.id == id)
    }

    /// Adds one; gives it back if there is no room.
    pub(super) fn add(&mut self, link: Arc<Link<E>>) -> Option<Arc<Link<E>>> {
        match self.0.iter_mut().find(|place| place.is_none()) {
            Some(place) => place.replace(link),
            None => Some(link),
        }
    }

    /// Takes the one with this name out.
    pub(super) fn take(&mut self, id: ConnectionId) -> Option<Arc<Link<E>>> {
        let mut places = self.0.iter_mut();
        let is_it =
            |place: &&mut Option<Arc<Link<E>>>| place.as_ref().is_some_and(|link| link.id == id);
        places.find(is_it)?.take()
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Accepts the connections of a control socket and its privileged twin, and finds them a place.
//!
//! An unprivileged client without a place is refused on the acceptor's thread, so a flood of
//! connections never reaches the daemon's loop.

use std::io;
use std::io::Write;
use std::os::unix::net::UnixListener;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;

use super::Peer;
use super::budget::Budget;
use super::budget::CLIENT_LIMIT;
use super::budget::Place;
use crate::client::Refusal;
use crate::client::RefusalKind;
use crate::client::ServerFrame;
use crate::frame;
use crate::listener::Acceptor;
use crate::listener::Socket;
use crate::log;

/// The pause after a privileged client was refused. It may be back at once, and the loop may have
/// real-time priority.
const REFUSED_PAUSE: Duration = Duration::from_millis(1);

/// The pause after a failed `accept`, for example for lack of descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Admission {
    private: Option<tokio::net::UnixListener>,
    /// From the acceptor. A privileged client gets its place only here, so that it waits for a busy
    /// daemon instead of being refused.
    public: mpsc::Receiver<(Socket, Option<Arc<Place>>)>,
    budget: Budget,
}

impl Admission {
    pub(super) fn start(
        private: Option<UnixListener>,
        public: Option<UnixListener>,
        budget: Budget,
    ) -> io::Result<(Self, Option<Acceptor>)> {
        let (sender, receiver) = mpsc::channel(CLIENT_LIMIT);
        let admission = Self {
            private: private.map(TryInto::try_into).transpose()?,
            public: receiver,
            budget: budget.clone(),
        };
        let hand_over = move |socket: Socket| {
            let is_privileged = socket.peer().is_privileged();
            let place = (!is_privileged).then(|| admit(&budget, &socket)).flatten();
            if is_privileged || place.is_some() {
                // This fails only when the daemon is exiting.
                let _ = sender.blocking_send((socket, place));
            }
        };
        let acceptor = public.map(|listener| Acceptor::start(listener, hand_over));
        Ok((admission, acceptor.transpose()?))
    }

    /// The next client that has a place.
    pub(super) async fn next(&mut self) -> (Socket, Arc<Place>) {
        loop {
            let (socket, place) = tokio::select! {
                socket = accept(self.private.as_ref()) => (socket, None),
                Some(handed) = self.public.recv() => handed,
            };
            if let Some(place) = place.or_else(|| admit(&self.budget, &socket)) {
                return (socket, place);
            }
            drop(socket);
            tokio::time::sleep(REFUSED_PAUSE).await;
        }
    }
}

async fn accept(listener: Option<&tokio::net::UnixListener>) -> Socket {
    let Some(listener) = listener else {
        return std::future::pending().await;
    };
    loop {
        let accepted = listener.accept().await;
        match accepted.and_then(|(stream, _)| Socket::new(stream.into_std()?)) {
            Ok(socket) => return socket,
            Err(error) if log::is_due("accepting a client", "") => {
                tracing::warn!(%error, "cannot accept a client");
            }
            Err(_) => {}
        }
        tokio::time::sleep(ACCEPT_PAUSE).await;
    }
}

/// Takes a place for a client, or tells it why there is none.
fn admit(budget: &Budget, mut socket: &Socket) -> Option<Arc<Place>> {
    let why = match budget.admit(&socket.peer()) {
        Ok(place) => return Some(place),
        Err(why) => why,
    };
    let Peer { uid, pid } = socket.peer();
    if log::is_due("client refused", uid) {
        tracing::warn!(uid, pid, %why, "client refused");
    }
    let message = format!("{why}; try again later");
    let reply = Err(Refusal::new(RefusalKind::Busy, message));
    let frame = ServerFrame::<(), ()>::Reply { id: 0, reply };
    if let Ok(bytes) = frame::encode(&frame, frame::REPLY_LIMIT) {
        // The client may be gone.
        let _ = socket.write(&bytes);
    }
    None
}

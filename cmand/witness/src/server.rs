// SPDX-License-Identifier: GPL-2.0-only
//! The daemon: threads that each receive a datagram, answer it and keep nothing about its sender.

use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;

use cluster_rt::daemon;
use cluster_rt::exit;
use cluster_rt::key::random;
use cluster_rt::log;
use cluster_rt::notify::State;
use witness_core::wire::DATAGRAM_LIMIT;
use witness_core::wire::Nonces;
use witness_core::wire::Query;
use witness_core::wire::Rejection;

use crate::clusters::Clusters;
use crate::socket::Socket;
use crate::store::Store;

/// The loss of a site makes many clusters ask at once, and their syncs should overlap.
const THREADS: usize = 8;

pub(crate) fn run(store: Store, listen: Option<SocketAddr>) -> ExitCode {
    daemon::run("witnessd", false, async |log, mut signals, manager| {
        log::abort_on_panic(&log);
        let failed = |error: anyhow::Error| (exit::FAILED, error.into());
        let Some(lock) = store.lock().map_err(failed)? else {
            return Err((
                exit::RUNNING,
                "another witnessd uses this state directory".into(),
            ));
        };
        // The threads run until the process exits, and so must the lock.
        std::mem::forget(lock);
        start(store, listen).map_err(failed)?;
        manager.tell(State::Ready);
        let signal = signals.told_to_end().await;
        tracing::info!(signal, "stopping");
        Ok(())
    })
}

fn start(store: Store, listen: Option<SocketAddr>) -> anyhow::Result<()> {
    let shared = Arc::new((Clusters::load(store)?, Socket::bind(listen)?));
    for _ in 0..THREADS {
        let (shared, nonces) = (Arc::clone(&shared), Nonces::new(random()?));
        std::thread::Builder::new().spawn(move || serve(&shared.0, &shared.1, nonces))?;
    }
    Ok(())
}

fn serve(clusters: &Clusters, socket: &Socket, mut nonces: Nonces) {
    let mut buffer = [0; DATAGRAM_LIMIT + 1];
    loop {
        let Some((length, sender)) = socket.receive(&mut buffer) else {
            continue;
        };
        // One limit for each reason, since a flood can come from any number of addresses.
        let warn = |reason| {
            if log::is_due(reason, "") {
                tracing::warn!(from = %sender.address, reason, "rejected a datagram");
            }
        };
        let Some(query) = Query::parse(&buffer[..length]) else {
            warn("unknown protocol");
            continue;
        };
        let response = clusters
            .reply(&query, &mut nonces)
            .unwrap_or_else(|rejection| {
                warn(match rejection {
                    Rejection::NotEnrolled => "unknown enrolment",
                    Rejection::Unusable => "unusable record",
                    Rejection::WrongKey => "wrong key",
                });
                Some(query.reject(rejection))
            });
        if let Some(response) = response {
            socket.respond(&sender, &response);
        }
    }
}

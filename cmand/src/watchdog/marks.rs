// SPDX-License-Identifier: GPL-2.0-only
//! Passes the peers' claims about the pill disks to the holder, and its marks back to the core. A
//! thread of its own makes the calls, so that they delay no renewal.

use std::path::Path;
use std::sync::mpsc;

use cluster_rt::client;
use cluster_rt::config;
use cluster_rt::realtime;
use cmand_core::Core;
use cmand_core::Instant;
use watchdog_core::Armed;
use watchdog_core::marks::Marks;
use watchdog_core::marks::Peer;
use watchdog_core::protocol::DAEMON;
use watchdog_core::protocol::Request;
use watchdog_core::protocol::Status;

use super::CALL_LIMIT;
use crate::error::Error;

/// The shortest interval at which a holder writes marks.
const INTERVAL_MS: u64 = 250;

/// The membership thread's end. The thread exits when this is dropped.
pub(crate) struct Exchange {
    peers: mpsc::SyncSender<Vec<(Armed, Peer)>>,
    marks: mpsc::Receiver<Marks>,
    announced: Marks,
    due: Instant,
}

impl Exchange {
    /// Starts the thread, unless there are no disks.
    pub(super) fn start(socket: &Path, config: &config::Watchdog) -> Result<Option<Self>, Error> {
        if config.disks.is_empty() {
            return Ok(None);
        }
        let (peers, requests) = mpsc::sync_channel::<Vec<(Armed, Peer)>>(1);
        let (replies, marks) = mpsc::sync_channel(1);
        let (socket, config) = (socket.to_owned(), config.clone());
        let run = move || {
            realtime::enter_below();
            for mut all in requests {
                all.retain(|(armed, peer)| armed.disks == config.armed(&peer.node).disks);
                let request = Request::Peers(all.into_iter().map(|(_, peer)| peer).collect());
                // The renewals report a failed holder.
                let reply = client::call::<_, Status, ()>(DAEMON, &socket, CALL_LIMIT, &request);
                if let Ok(status) = reply {
                    let _ = replies.try_send(status.marks());
                }
            }
        };
        let thread = std::thread::Builder::new().name("marks".to_owned());
        let what = "cannot start a thread";
        thread
            .spawn(run)
            .map_err(|source| Error::System { what, source })?;
        Ok(Some(Self {
            peers,
            marks,
            announced: Marks::default(),
            due: Instant::default(),
        }))
    }

    /// Starts a call if one is due, and returns any new marks. Never blocks.
    pub(crate) fn poll(&mut self, core: &Core, now: Instant) -> Option<Marks> {
        if now >= self.due {
            self.due = now.after(INTERVAL_MS);
            let peers = core.pill_claims().map(|(_, armed, peer)| (armed, peer));
            let _ = self.peers.try_send(peers.collect());
        }
        let marks = self.marks.try_recv().ok()?;
        (std::mem::replace(&mut self.announced, marks) != marks).then_some(marks)
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Notices when a local GFS2 withdraws. A uevent only prompts a look at sysfs, so neither a lost
//! nor a forged one can mislead the daemon.

use std::io;

use cluster_rt::watch::watch;
use netlink_sys::Socket;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::kernel::uevent;

/// GFS2's "offline" uevents. The default value receives none.
#[derive(Default)]
pub(crate) struct Withdrawals(Option<AsyncFd<Socket>>);

impl Withdrawals {
    pub(crate) fn listen() -> io::Result<Self> {
        let socket = uevent::listen(&[b"offline@/fs/gfs2/"])?;
        Ok(Self(Some(watch(socket, Interest::READABLE)?)))
    }

    /// Waits until a file system may have withdrawn. Safe to cancel.
    pub(crate) async fn next(&self) {
        match &self.0 {
            // An error means that uevents were lost.
            Some(socket) => drop(
                socket
                    .async_io(Interest::READABLE, Socket::recv_from_full)
                    .await,
            ),
            None => std::future::pending().await,
        }
    }
}

/// Whether the GFS2 with the lock table `cluster:lockspace` has withdrawn.
pub(crate) fn has_withdrawn(cluster: &str, lockspace: &str) -> bool {
    let path = format!("/sys/fs/gfs2/{cluster}:{lockspace}/withdraw");
    std::fs::read_to_string(path).is_ok_and(|text| text.trim() == "1")
}

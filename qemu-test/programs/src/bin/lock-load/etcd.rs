// SPDX-License-Identifier: GPL-2.0-only
//! A session with the lock service of this node's etcd.

use std::thread;
use std::thread::JoinHandle;
use std::time::Duration;
use std::time::Instant;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;

use crate::Held;
use crate::NAME;
use crate::Session;
use crate::grpc;
use crate::grpc::Channel;

const ADDRESS: &str = "127.0.0.1:2379";

/// The lease of `etcdctl lock`, in seconds. The Go library's default is 60.
const TTL: u64 = 10;

pub(crate) struct Etcd {
    channel: Channel,
    lease: u64,
    /// Ends when the lease is lost.
    keep_alive: JoinHandle<Result<()>>,
}

impl Etcd {
    pub(crate) fn open() -> Result<Self> {
        let mut channel = Channel::connect(ADDRESS)?;
        let request = grpc::integer(1, TTL);
        let granted = channel.call("/etcdserverpb.Lease/LeaseGrant", &request)?;
        let (lease, _) = grpc::find(&granted, 2).context("etcd granted no lease")?;
        Ok(Self {
            channel,
            lease,
            keep_alive: thread::spawn(move || keep_alive(lease)),
        })
    }
}

/// Renews the lease as often as the Go library does.
fn keep_alive(lease: u64) -> Result<()> {
    let mut channel = Channel::connect(ADDRESS)?;
    let request = grpc::integer(1, lease);
    loop {
        let sent = Instant::now();
        let renewed = channel.call("/etcdserverpb.Lease/LeaseKeepAlive", &request)?;
        grpc::find(&renewed, 3).context("the lease has expired")?;
        thread::sleep(Duration::from_secs(TTL) / 3);
        ensure!(sent.elapsed().as_secs() < TTL, "the lease has expired");
    }
}

impl Session for Etcd {
    fn with_lock(&mut self, work: &mut dyn FnMut(Held<'_>) -> Result<()>) -> Result<()> {
        let request = [
            grpc::bytes(1, NAME.as_bytes()),
            grpc::integer(2, self.lease),
        ];
        let locked = self
            .channel
            .call("/v3lockpb.Lock/Lock", &request.concat())?;
        let (_, header) = grpc::find(&locked, 1).context("a grant without a header")?;
        let (revision, _) = grpc::find(header, 3).context("a grant without a revision")?;
        let (_, key) = grpc::find(&locked, 2).context("a grant without a key")?;
        work(Held {
            // Finding out would cost etcd another request.
            is_handed_over: true,
            token: &|| Ok(revision),
            is_lost: &|| self.keep_alive.is_finished(),
        })?;
        let request = grpc::bytes(1, key);
        self.channel.call("/v3lockpb.Lock/Unlock", &request)?;
        Ok(())
    }
}

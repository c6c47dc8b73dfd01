// SPDX-License-Identifier: GPL-2.0-only
//! Asks the kernel what happened while the membership thread did not run.
//!
//! All of it is optional. A part that cannot be had is logged once, and the failure detector then
//! goes by heartbeats alone. The maps are read only after a pause.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::mpsc;
use std::time::Duration;

use cluster_bpf::Arrivals;
use cluster_bpf::Scheduling;
use cmand_core::Core;
use cmand_core::Instant;
use cmand_core::NodeId;
use nix::ifaddrs::getifaddrs;
use nix::net::if_::if_nametoindex;

use crate::address::Sockets;
use crate::datagrams;

/// The kernel's record of arrivals and of who had the processor, where BPF is used.
pub(crate) struct Observer {
    own: NodeId,
    /// With the way to the thread that puts the filter on interfaces, which may have to wait.
    arrivals: Option<(Arc<Arrivals>, mpsc::Sender<IpAddr>)>,
    scheduling: Option<Scheduling>,
    /// When the membership thread ran last.
    ran_at: Instant,
}

impl Observer {
    /// To be called by the membership thread before it becomes a real-time one.
    pub(crate) fn start(own: NodeId, bpf: bool) -> Self {
        let arrivals = optional(
            bpf.then(Arrivals::load),
            "cannot record packet arrivals during a pause",
        );
        let scheduling = bpf.then(Scheduling::watch_this_thread);
        Self {
            own,
            arrivals: arrivals.and_then(spawn),
            scheduling: optional(scheduling, "cannot record the cause of a pause"),
            ran_at: Instant::default(),
        }
    }

    /// Has packets to all these sockets noted from now on.
    pub(crate) fn watch(&self, sockets: &Sockets) {
        let Some((_, addresses)) = &self.arrivals else {
            return;
        };
        for address in sockets.iter().flat_map(|socket| socket.local_addr()) {
            // The thread ends only with this sender.
            let _ = addresses.send(address.ip());
        }
    }

    /// Called in each turn before the core gets any input.
    pub(crate) fn look(&mut self, core: &mut Core, now: Instant) {
        let ran_at = std::mem::replace(&mut self.ran_at, now);
        if !core.has_paused(now) {
            return;
        }
        if let Some((arrivals, _)) = &self.arrivals {
            core.note_arrivals(|node| arrivals.last(node.0, self.own.0).map(instant));
        }
        let Some(scheduling) = &self.scheduling else {
            return;
        };
        match scheduling.last_wait() {
            Some(wait) if instant(wait.ended) > ran_at => tracing::warn!(
                task = %wait.name.escape_default(),
                pid = wait.pid,
                waited_ms = instant(wait.waited).0,
                "another task occupied the CPU"
            ),
            Some(_) | None => tracing::warn!(
                "no other task occupied the CPU: cmand was stopped or blocked, or the whole \
                 machine was paused"
            ),
        }
    }
}

fn instant(since_boot: Duration) -> Instant {
    Instant(since_boot.as_millis() as u64)
}

fn optional<T>(started: Option<Result<T, cluster_bpf::Error>>, otherwise: &str) -> Option<T> {
    if let Some(Err(error)) = &started {
        tracing::warn!(%error, "{otherwise}");
    }
    started?.ok()
}

fn spawn(arrivals: Arrivals) -> Option<(Arc<Arrivals>, mpsc::Sender<IpAddr>)> {
    let arrivals = Arc::new(arrivals);
    let (sender, addresses) = mpsc::channel();
    let filter = Arc::clone(&arrivals);
    let run = move || {
        for address in addresses {
            match attach(&filter, address) {
                Ok(interface) => tracing::info!(interface, "recording packet arrivals with BPF"),
                Err(error) => tracing::warn!(%address, %error, "cannot record packet arrivals"),
            }
        }
    };
    let spawned = std::thread::Builder::new()
        .name("filter".to_owned())
        .spawn(run);
    let complain = |error: &_| tracing::warn!(%error, "cannot record packet arrivals");
    spawned.inspect_err(complain).ok()?;
    Some((arrivals, sender))
}

/// Puts the filter on the interface that has this address, and returns the name of that.
fn attach(arrivals: &Arrivals, own: IpAddr) -> Result<String, Box<dyn std::error::Error>> {
    let found = getifaddrs()?.find(|interface| {
        let address = interface.address.as_ref().and_then(datagrams::address);
        address.is_some_and(|address| address.ip() == own)
    });
    let name = found.ok_or("no interface has the address")?.interface_name;
    arrivals.watch(if_nametoindex(name.as_str())?)?;
    Ok(name)
}

// SPDX-License-Identifier: GPL-2.0-only
//! The thread that serves the `conclave` library.
//!
//! It has normal priority and its own connection to cmand, and answers no pings. So a busy program
//! can neither preempt the service of corosync's clients nor get the node evicted.

mod memory;
mod sockets;

use std::io::Read;
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::Weak;
use std::time::Duration;
use std::time::Instant;

use anyhow::Context;
use anyhow::Result;
use cluster_rt::client::ServerFrame;
use cluster_rt::log;
use cmand_client::Event;
use cmand_client::Reply;
use cmand_client::Request;
use cmand_client::binary;
use conclave_services::protocol::SOCKET;
use groupd_core::Cluster;
use groupd_core::NodeId;
use groupd_core::programs::GROUP;
use groupd_core::programs::Programs;
use nix::errno::Errno;
use nix::sys::epoll::Epoll;
use nix::sys::epoll::EpollCreateFlags;
use nix::sys::epoll::EpollEvent;
use nix::sys::epoll::EpollFlags;
use nix::sys::epoll::EpollTimeout;

use crate::cmand;
use crate::cmand::Link;
use crate::worker::STACK_BYTES;
use memory::MemoryWarning;
use sockets::Sockets;

/// The time between two attempts to connect or join.
const RETRY_MS: u16 = 250;

/// How long readiness waits for quorum. A cmand that has just started needs a moment to find its
/// peers, but the first node of a cluster must not wait for the others.
const JOIN_TIME: Duration = Duration::from_secs(5);

/// epoll tokens. All others belong to [`Sockets`].
const CMAND: u64 = u64::MAX;
const STOP: u64 = u64::MAX - 1;

const TRANSFER_FAILED: &str = "the state transfer failed";

/// The main thread's handle. After [`Self::stop`], a drop waits until the group is left.
#[derive(Debug)]
pub(crate) struct Thread {
    /// End of file means "stop" in one direction, and "stopped" in the other.
    pipe: UnixStream,
    stop_by: Option<Instant>,
    starting: Weak<()>,
}

impl Thread {
    pub(crate) fn start(cmand: &Path, node: NodeId, cluster: &Cluster) -> Result<Self> {
        let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
        let (pipe, other_end) = UnixStream::pair()?;
        epoll.add(
            &other_end,
            EpollEvent::new(EpollFlags::EPOLLIN | EpollFlags::EPOLLONESHOT, STOP),
        )?;
        let path = cmand.with_file_name(SOCKET);
        let mut sockets = Sockets::bind(&path, &epoll)
            .with_context(|| format!("cannot listen on {}", path.display()))?;
        sockets.admit(cluster.socket_group.as_deref());
        let alive = Arc::new(());
        let starting = Arc::downgrade(&alive);
        let server = Server {
            starting: Some(alive),
            memory: MemoryWarning::new(cmand),
            cmand: cmand.to_owned(),
            node,
            core: Programs::new(node),
            epoll,
            sockets,
            link: None,
            is_connecting: false,
        };
        let builder = std::thread::Builder::new().name("programs".to_owned());
        builder.stack_size(STACK_BYTES).spawn(move || {
            // All replicas apply the same input, so an abort would stop Pacemaker on every node.
            let result = log::contain_panic(|| server.run()).context("internal error");
            if let Err(error) = result.flatten() {
                tracing::error!(
                    "the group services have stopped: {error:#}; stop Pacemaker on this node if it \
                     runs, and restart groupd"
                );
            }
            drop(other_end);
        })?;
        Ok(Self {
            pipe,
            stop_by: None,
            starting,
        })
    }

    /// Whether the state of the groups is yet to come from another node.
    pub(crate) fn is_starting(&self) -> bool {
        self.starting.strong_count() > 0
    }

    pub(crate) fn stop(&mut self, limit_ms: u64) {
        self.stop_by
            .get_or_insert(Instant::now() + Duration::from_millis(limit_ms));
        // This fails only if the thread is gone.
        let _ = self.pipe.shutdown(Shutdown::Write);
    }
}

impl Drop for Thread {
    fn drop(&mut self) {
        let left = self
            .stop_by
            .and_then(|at| at.checked_duration_since(Instant::now()));
        if left.is_some() && self.pipe.set_read_timeout(left).is_ok() {
            let _ = self.pipe.read_exact(&mut [0]);
        }
    }
}

struct Server {
    cmand: PathBuf,
    node: NodeId,
    core: Programs,
    epoll: Epoll,
    sockets: Sockets,
    link: Option<Link>,
    /// cmand has yet to report its quorum state, so new programs wait.
    is_connecting: bool,
    /// Dropped once this node has the state or cannot get it, or with the thread.
    starting: Option<Arc<()>>,
    memory: MemoryWarning,
}

impl Server {
    fn run(mut self) -> Result<()> {
        let mut events = [EpollEvent::empty(); 64];
        let (mut retry_at, mut is_stopping) = (Instant::now(), false);
        let join_by = Instant::now() + JOIN_TIME;
        loop {
            if retry_at <= Instant::now() {
                retry_at = Instant::now() + Duration::from_millis(RETRY_MS.into());
                self.join()?;
            }
            if self.starting.is_some() && !self.may_get_state(join_by) {
                self.starting = None;
            }
            let is_current = self.memory.follow(&self.core);
            // The main thread limits this wait.
            if is_stopping && !self.core.is_needed() && self.link.as_mut().is_none_or(Link::leave) {
                return Ok(());
            }
            let has_accepted_all =
                self.is_connecting || self.sockets.accept(&mut self.core, &self.epoll);
            let timeout = match self.flush() && has_accepted_all {
                false => 1_u16.into(),
                true if self.core.registry().is_none() || !is_current => RETRY_MS.into(),
                true => EpollTimeout::NONE,
            };
            let count = match self.epoll.wait(&mut events, timeout) {
                Err(Errno::EINTR) => 0,
                result => result?,
            };
            for event in &events[..count] {
                match event.data() {
                    STOP => is_stopping = true,
                    CMAND => self.receive(),
                    _ => self.sockets.handle(event, &mut self.core),
                }
            }
        }
    }

    /// Whether a peer may still send the state, if this node becomes quorate before `join_by`.
    fn may_get_state(&self, join_by: Instant) -> bool {
        let may_join = self.core.registry().is_none() && Instant::now() < join_by;
        self.link.is_none() || self.is_connecting || self.core.awaits_state() || may_join
    }

    fn join(&mut self) -> Result<()> {
        if self.link.is_none()
            && let Ok(link) = Link::connect(&self.cmand, self.node, GROUP, false)
        {
            self.epoll
                .add(link.socket(), EpollEvent::new(EpollFlags::EPOLLIN, CMAND))?;
            (self.link, self.is_connecting) = (Some(link), true);
        }
        self.link.iter_mut().for_each(Link::join);
        Ok(())
    }

    /// Returns false if some output for cmand must wait.
    fn flush(&mut self) -> bool {
        while let Some(client) = self.core.next_ready() {
            self.sockets.flush(client, &mut self.core);
        }
        let mut frames = Vec::new();
        while let Some(message) = self.core.next_message() {
            binary::encode_send(&mut frames, GROUP, &message);
        }
        self.link.as_mut().is_none_or(|link| link.flush(&frames))
    }

    fn receive(&mut self) {
        let Some(mut link) = self.link.take() else {
            return;
        };
        match self.read(&mut link) {
            Ok(()) => self.link = Some(link),
            Err(error) => {
                if log::is_due("group services lost", "") {
                    tracing::warn!("group services: reconnecting to cmand: {error:#}");
                }
                self.is_connecting = false;
                self.core.handle_disconnect();
            }
        }
    }

    fn read(&mut self, link: &mut Link) -> Result<()> {
        link.read()?;
        while let Some(body) = link.take_body()? {
            if let Some((_, from, payload)) = binary::decode_message(body) {
                let had_state = self.core.registry().is_some();
                self.core
                    .handle_message(from, payload)
                    .ok()
                    .context(TRANSFER_FAILED)?;
                if !had_state && self.core.registry().is_some() {
                    tracing::info!("group services: state synchronized");
                }
                continue;
            }
            match serde_json::from_slice(body)? {
                ServerFrame::Event(event) => self.handle_event(event, link)?,
                ServerFrame::Reply { id, reply } => match reply {
                    Ok(Reply::Config(text)) => {
                        self.is_connecting = false;
                        // The main thread reports an invalid configuration.
                        if let Ok(cluster) = cmand::cluster(&text) {
                            self.sockets.admit(cluster.socket_group.as_deref());
                        }
                    }
                    Ok(_) => {}
                    Err(refusal) => {
                        link.handle_refusal(id, &refusal)?;
                        if log::is_due("group services refused", "") {
                            tracing::info!("group services: waiting for cmand: {refusal}");
                        }
                    }
                },
            }
        }
        Ok(())
    }

    fn handle_event(&mut self, event: Event, link: &mut Link) -> Result<()> {
        link.handle_event(&event);
        match event {
            Event::Quorum { quorate, .. } => self.core.handle_quorum(quorate),
            Event::Group(group) if group.members.contains(&self.node) => {
                let had_state = self.core.registry().is_some();
                self.core
                    .handle_group(&group)
                    .ok()
                    .context(TRANSFER_FAILED)?;
                if !had_state && self.core.registry().is_some() {
                    tracing::info!("group services: starting empty; no other node has their state");
                }
            }

            Event::Expelled { .. } => self.core.handle_disconnect(),
            Event::Config { .. } => link.ask(Request::Config),
            Event::View(_)
            | Event::Ping
            | Event::Message { .. }
            | Event::Returned { .. }
            | Event::Tie(_)
            | Event::Group(_)
            | Event::Remnant
            | Event::Late(_)
            | Event::PeerExpelled { .. } => {}
        }
        Ok(())
    }
}

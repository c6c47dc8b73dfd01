// SPDX-License-Identifier: GPL-2.0-only
//! The cfg service: addresses, link status, killing a node, reloading, and shutdown with a veto.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::ClientId;
use crate::Cluster;
use crate::Effect;
use crate::Host;
use crate::Instant;
use crate::NodeId;
use crate::Reachability;
use crate::Rejected;
use crate::ipc;
use crate::ipc::DONE;
use crate::ipc::Error;
use crate::ipc::Fields;
use crate::ipc::Message;
use crate::ipc::Outcome;
use crate::rings::Rings;
use crate::stream::Outbox;
use crate::wire::Operation;
use crate::wire::Record;

const KILL_NODE: u32 = 2;
const TRY_SHUTDOWN: u32 = 3;
const REPLY_TO_SHUTDOWN: u32 = 4;
const GET_NODE_ADDRS: u32 = 5;
const LOCAL_GET: u32 = 6;
const RELOAD_CONFIG: u32 = 7;
const REOPEN_LOG_FILES: u32 = 8;
const NODE_STATUS: u32 = 9;
const TRACK_START: u32 = 10;
const TRACK_STOP: u32 = 11;

const KILL_RESPONSE: u32 = 8;
const SHUTDOWN_RESPONSE: u32 = 9;
const SHUTDOWN_EVENT: u32 = 10;

/// Values of `corosync_cfg_shutdown_flags_t`.
const REGARDLESS: u32 = 1;
const IMMEDIATE: u32 = 2;

/// A tracker that has not replied after this time vetoes the shutdown.
const VETO_TIMEOUT_MS: u64 = 5000;

/// `CFG_MAX_LINKS`.
const LINKS: u8 = 8;

/// A shutdown request that waits for the trackers' replies.
#[derive(Debug)]
struct Shutdown {
    requester: ClientId,
    is_forced: bool,
    is_vetoed: bool,
    awaited: BTreeSet<ClientId>,
    deadline: Option<Instant>,
}

#[derive(Debug)]
pub(crate) struct Cfg {
    local: NodeId,
    trackers: BTreeSet<ClientId>,
    shutdown: Option<Shutdown>,
    /// The client whose request is with fenced. Further requests to kill wait for it.
    fencing: Option<ClientId>,
    /// Likewise for a reload.
    reloading: Option<ClientId>,
}

impl Cfg {
    pub(crate) fn new(local: NodeId) -> Self {
        Self {
            local,
            trackers: BTreeSet::new(),
            shutdown: None,
            fencing: None,
            reloading: None,
        }
    }

    pub(crate) fn disconnect(&mut self, client: ClientId) {
        self.trackers.remove(&client);
        self.shutdown
            .take_if(|shutdown| shutdown.requester == client);
        let _ = self.vote(client, true);
    }

    pub(crate) fn handle(
        &mut self,
        client: ClientId,
        request: Message<'_>,
        cluster: &Cluster,
        rings: &Rings,
        outbox: &mut Outbox,
        host: &mut dyn Host,
    ) -> Result<(), Rejected> {
        let mut submit = |operation| {
            outbox.check_room(client)?;
            outbox.push(
                client,
                Record {
                    pid: 0,
                    group: &[],
                    operation,
                },
            );
            Ok(())
        };
        let (id, outcome) = match request.u32(0)? {
            KILL_NODE => match rings.member(NodeId(request.u32(16)?)) {
                None => (KILL_RESPONSE, Err(Error::NotExist)),
                Some(member) if !cluster.has_fenced => {
                    submit(Operation::Kill(member.node))?;
                    (KILL_RESPONSE, DONE)
                }
                // In a tie, fenced would take the request for the operator's, and skip its delay.
                Some(_) if !rings.is_cmand_usable() => (KILL_RESPONSE, Err(Error::TryAgain)),
                Some(_) if self.fencing.is_some() => return Err(Rejected::Throttled),
                Some(member) => {
                    let reason = request.text(24)?;
                    self.fencing = Some(client);
                    host.push(Effect::Fence { member, reason });
                    return Ok(());
                }
            },
            TRY_SHUTDOWN if self.shutdown.is_some() && request.u32(16)? != IMMEDIATE => {
                (SHUTDOWN_RESPONSE, Err(Error::Exist))
            }
            TRY_SHUTDOWN => {
                self.start_shutdown(client, request.u32(16)?, host);
                return Ok(());
            }
            REPLY_TO_SHUTDOWN => (13, self.vote(client, request.u32(16)? != 0)),
            GET_NODE_ADDRS => match addresses(cluster, request.node(16, self.local)?) {
                Ok(fields) => (11, Ok(fields)),
                Err(error) => {
                    // libcfg reads the count before the status.
                    host.respond(
                        client,
                        &Fields::new().slot(error as u64).count(0).request(11),
                    );
                    return Ok(());
                }
            },
            LOCAL_GET => (12, Ok(Fields::new().slot(self.local.0))),
            RELOAD_CONFIG if self.reloading.is_some() => return Err(Rejected::Throttled),
            RELOAD_CONFIG => {
                submit(Operation::Reload)?;
                self.reloading = Some(client);
                host.push(Effect::Reload);
                return Ok(());
            }
            // groupd logs to standard error only.
            REOPEN_LOG_FILES => (15, DONE),
            NODE_STATUS if request.u32(24)? != 1 => (16, Err(Error::NotSupported)),
            NODE_STATUS => (
                16,
                self.node_status(cluster, rings.reachable(), NodeId(request.u32(16)?)),
            ),
            TRACK_START => {
                self.trackers.insert(client);
                (2, DONE)
            }
            TRACK_STOP => {
                self.disconnect(client);
                (3, DONE)
            }
            _ => (0, Err(Error::NotSupported)),
        };
        host.respond(client, &ipc::response(id, outcome));
        Ok(())
    }

    pub(crate) fn handle_fenced(&mut self, is_accepted: bool, host: &mut dyn Host) {
        if let Some(client) = self.fencing.take() {
            let outcome = if is_accepted {
                DONE
            } else {
                Err(Error::FailedOperation)
            };
            host.respond(client, &ipc::response(KILL_RESPONSE, outcome));
        }
    }

    pub(crate) fn handle_reloaded(&mut self, host: &mut dyn Host) {
        if let Some(client) = self.reloading.take() {
            host.respond(client, &ipc::response(14, DONE));
        }
    }

    fn start_shutdown(&mut self, requester: ClientId, flags: u32, host: &mut dyn Host) {
        let mut awaited = self.trackers.clone();
        awaited.retain(|client| *client != requester && flags != IMMEDIATE);
        for client in &awaited {
            host.notify(
                *client,
                &Fields::new().slot(flags).event(SHUTDOWN_EVENT, 0),
                &[],
            );
        }
        let is_forced = flags == REGARDLESS;
        self.shutdown = Some(Shutdown {
            requester,
            is_forced,
            is_vetoed: false,
            awaited,
            deadline: None,
        });
    }

    fn vote(&mut self, client: ClientId, agrees: bool) -> Outcome {
        let shutdown = self.shutdown.as_mut().ok_or(Error::Access)?;
        shutdown.is_vetoed |= shutdown.awaited.remove(&client) && !agrees;
        DONE
    }

    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        self.shutdown.as_ref()?.deadline
    }

    /// Decides a shutdown once all trackers have replied or timed out.
    pub(crate) fn advance(&mut self, now: Instant, host: &mut dyn Host) {
        let is_due = |shutdown: &mut Shutdown| {
            let deadline = *shutdown.deadline.get_or_insert(now.after(VETO_TIMEOUT_MS));
            shutdown.awaited.is_empty() || deadline <= now
        };
        let Some(shutdown) = self.shutdown.take_if(is_due) else {
            return;
        };
        let outcome = if shutdown.is_forced || (shutdown.awaited.is_empty() && !shutdown.is_vetoed)
        {
            host.push(Effect::Stop("a client requested a shutdown".to_owned()));
            DONE
        } else {
            Err(Error::Busy)
        };
        host.respond(
            shutdown.requester,
            &ipc::response(SHUTDOWN_RESPONSE, outcome),
        );
    }

    /// A `corosync_cfg_node_status_v1`. cmand does not report the MTU, so that field is zero.
    fn node_status(&self, cluster: &Cluster, reachable: &Reachability, node: NodeId) -> Outcome {
        let [own, other] = [self.local, node].map(|id| cluster.nodes.get(&id));
        let (own, other) = own.zip(other).ok_or(Error::FailedOperation)?;
        let working = reachable.get(&node);
        let mut fields = Fields::new().u32(1).u32(node.0).slot(working.is_some());
        for link in 0..LINKS {
            let ends = [own, other].map(|end| end.addresses.get(&link).map(IpAddr::to_string));
            let is_enabled = ends.iter().all(Option::is_some);
            let is_connected = working.is_some_and(|links| links.contains(&link));
            fields = fields.padded(&[is_enabled.into(), is_connected.into()], 8);
            for end in ends {
                fields = fields.padded(end.unwrap_or_default().as_bytes(), 256);
            }
        }
        Ok(fields)
    }
}

/// A node's addresses in the family of link 0; the response has room for one family only.
fn addresses(cluster: &Cluster, node: NodeId) -> Outcome {
    const AF_INET: u32 = 2;
    const AF_INET6: u32 = 10;
    let all = &cluster.nodes.get(&node).ok_or(Error::NotExist)?.addresses;
    let is_v4 = all.values().next().is_some_and(IpAddr::is_ipv4);
    let same = all.values().filter(|address| address.is_ipv4() == is_v4);
    let fields = Fields::new().u32(if is_v4 { AF_INET } else { AF_INET6 });
    let fields = fields.u32(same.clone().count() as u32);
    Ok(same.fold(fields, |fields, address| match address {
        IpAddr::V4(address) => fields.padded(&address.octets(), 16),
        IpAddr::V6(address) => fields.bytes(&address.octets()),
    }))
}

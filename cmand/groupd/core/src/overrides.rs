// SPDX-License-Identifier: GPL-2.0-only
//! `corosync-quorumtool -e` and `pcs quorum unblock`, which change quorum by hand.

use crate::ClientId;
use crate::Cluster;
use crate::Effect;
use crate::Host;
use crate::NodeId;
use crate::Rejected;
use crate::Service;
use crate::cmap;
use crate::forced::Cause;
use crate::ipc;
use crate::ipc::DONE;
use crate::ipc::Error;
use crate::ipc::Message;
use crate::ipc::Outcome;
use crate::rings::Rings;

const SET_EXPECTED: u32 = 1;

/// The id of the responses to both requests.
const RESPONSE: u32 = 0;

/// A request of either kind.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Override {
    Expect(u32),
    Unblock,
}

impl Override {
    pub(crate) fn of(service: Service, request: Message<'_>) -> Result<Option<Self>, Rejected> {
        Ok(match (service, request.u32(0)?) {
            (Service::Votequorum, SET_EXPECTED) => Some(Self::Expect(request.u32(16)?)),
            (Service::Cmap, cmap::SET) if request.text(16)? == "quorum.cancel_wait_for_all" => {
                let is_set = request.bytes(296, request.u64(280)? as usize)? == [1];
                is_set.then_some(Self::Unblock)
            }
            _ => None,
        })
    }
}

/// What an override acts on.
pub(crate) struct Target<'a> {
    pub(crate) local: NodeId,
    pub(crate) cluster: &'a Cluster,
    pub(crate) rings: &'a mut Rings,
    /// Whether a dlm_controld is a client.
    pub(crate) serves_dlm: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Overrides {
    /// The client whose change of votes is with cmand. Further ones wait for it.
    waiting: Option<ClientId>,
}

impl Overrides {
    pub(crate) fn handle(
        &mut self,
        client: ClientId,
        request: Override,
        target: Target<'_>,
        host: &mut dyn Host,
    ) -> Result<(), Rejected> {
        let (cluster, has_quorum) = (target.cluster, target.rings.has_quorum());
        // Several nodes need a view of cmand in order to see each other.
        let can_lower = cluster.is_permissive
            && !target.rings.is_alone()
            && !target.serves_dlm
            && !host.has_lockspaces();
        let outcome = match request {
            Override::Expect(_) if self.waiting.is_some() => return Err(Rejected::Throttled),
            Override::Expect(votes) if !has_quorum && !can_lower => {
                force(target, Cause::Expected(votes), host)
            }
            Override::Expect(votes) if votes == cluster.expected_votes => DONE,
            Override::Expect(votes) => {
                self.waiting = Some(client);
                host.push(Effect::Expect(votes));
                return Ok(());
            }
            Override::Unblock if !target.rings.waits_for_all(cluster) => DONE,
            // With fenced, the confirmation that pcs has sent before lets one of two nodes start.
            Override::Unblock if cluster.two_node && !cluster.has_fenced => {
                force(target, Cause::Unblocked, host)
            }
            Override::Unblock => {
                host.push(Effect::Unblock);
                DONE
            }
        };
        host.respond(client, &ipc::response(RESPONSE, outcome));
        Ok(())
    }

    pub(crate) fn handle_expected(&mut self, is_done: bool, host: &mut dyn Host) {
        if let Some(client) = self.waiting.take() {
            let outcome = if is_done {
                DONE
            } else {
                Err(Error::InvalidParam)
            };
            host.respond(client, &ipc::response(RESPONSE, outcome));
        }
    }
}

fn force(target: Target<'_>, cause: Cause, host: &mut dyn Host) -> Outcome {
    let (cluster, rings) = (target.cluster, target.rings);
    let expected = cause.expected_votes();
    let (error, reason) = if cluster.has_fenced {
        (Error::NotSupported, "this cluster runs fenced")
    } else if cause.excludes_dlm() && (target.serves_dlm || host.has_lockspaces()) {
        (Error::Busy, "this node runs dlm_controld or has lockspaces")
    } else if !rings.is_alone() {
        (Error::Busy, "this node is not known to be alone")
    } else if expected == 0 || cluster.votes(&[target.local]) < cmand_quorum::majority(expected) {
        (Error::InvalidParam, "this node has too few votes")
    } else {
        rings.force(cause);
        return DONE;
    };
    host.push(Effect::Warn(format!(
        "cannot force quorum, because {reason}; see LOST QUORUM in cman_tool(8)"
    )));
    Err(error)
}

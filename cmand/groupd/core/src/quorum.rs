// SPDX-License-Identifier: GPL-2.0-only
//! The quorum and votequorum services, which report the ring and its quorum state.

use std::collections::BTreeMap;

use crate::ClientId;
use crate::Cluster;
use crate::Host;
use crate::NodeId;
use crate::Rejected;
use crate::Ring;
use crate::ipc;
use crate::ipc::DONE;
use crate::ipc::Error;
use crate::ipc::Fields;
use crate::ipc::Message;
use crate::ipc::Outcome;
use crate::rings::Rings;
use crate::rings::Transition;

const TRACK_CURRENT: u32 = 1;
const TRACK_CHANGES: u32 = 2;
const TRACK_CHANGES_ONLY: u32 = 4;

/// The state that clients are shown.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Status<'a> {
    pub(crate) local: NodeId,
    pub(crate) cluster: &'a Cluster,
    pub(crate) ring: &'a Ring,
    forced_votes: Option<u32>,
}

impl<'a> Status<'a> {
    pub(crate) fn new(local: NodeId, cluster: &'a Cluster, rings: &'a Rings) -> Self {
        Self {
            local,
            cluster,
            ring: rings.ring(),
            forced_votes: rings.forced_votes(),
        }
    }

    /// `VOTEQUORUM_NODESTATE_MEMBER` or `VOTEQUORUM_NODESTATE_DEAD`.
    fn state(self, node: NodeId) -> u32 {
        if self.ring.members.contains(&node) {
            1
        } else {
            2
        }
    }

    fn info(self, node: NodeId) -> Outcome {
        let Self { cluster, ring, .. } = self;
        let own = cluster.nodes.get(&node).ok_or(Error::NotExist)?.votes;
        // cmand counts these a little after the join. crmsh looks once, to set `two_node`.
        let returned: u32 = ring
            .members
            .iter()
            .filter_map(|it| cluster.absent.get(it))
            .sum();
        let total = cluster.votes(&ring.members) + returned;
        let expected = self
            .forced_votes
            .unwrap_or(cluster.expected_votes + returned);
        // A half may be able to continue, and pcs uses this number to decide whether one may stop.
        let half_suffices = cluster.two_node || cluster.has_witness && expected.is_multiple_of(2);
        let quorum = (cmand_quorum::majority(expected) - u32::from(half_suffices)).max(1);
        let flags = u32::from(cluster.two_node)
            | u32::from(ring.is_quorate) << 1
            | u32::from(cluster.wait_for_all) << 2
            | u32::from(cluster.last_man_standing) << 3
            | u32::from(cluster.auto_tie_breaker) << 4;
        let words = [
            node.0,
            self.state(node),
            own,
            expected,
            expected,
            total,
            quorum,
            flags,
        ];
        // The rest describes the quorum device.
        Ok(words
            .into_iter()
            .fold(Fields::new(), Fields::u32)
            .padded(&[], 264))
    }
}

/// The format of a client's events.
#[derive(Debug, Clone, Copy, Default)]
enum Model {
    #[default]
    V0,
    V1,
    Votequorum {
        context: u64,
    },
}

impl Model {
    fn node_list_event(self, ring: &Ring, transition: &Transition) -> Option<Vec<u8>> {
        let Transition { joined, left, .. } = transition;
        match self {
            Self::V0 => None,
            Self::V1 => {
                let fields = Fields::new().ring_id(ring).count(ring.members.len());
                let fields = fields.count(joined.len()).u32(left.len() as u32);
                Some(
                    fields
                        .nodes(&ring.members)
                        .nodes(joined)
                        .nodes(left)
                        .event(7, 0),
                )
            }
            Self::Votequorum { context } => {
                let fields = Fields::new().slot(context).ring_id(ring);
                Some(
                    fields
                        .count(ring.members.len())
                        .nodes(&ring.members)
                        .event(5, 0),
                )
            }
        }
    }

    fn quorum_event(self, status: Status<'_>) -> Vec<u8> {
        let Status { cluster, ring, .. } = status;
        let fields = Fields::new().slot(ring.is_quorate);
        match self {
            Self::V0 => fields
                .slot(ring.number)
                .node_list(&ring.members)
                .event(3, 0),
            Self::V1 => fields.ring_id(ring).node_list(&ring.members).event(6, 0),
            Self::Votequorum { context } => {
                let fields = fields.slot(context).count(cluster.nodes.len());
                let states = cluster
                    .nodes
                    .keys()
                    .flat_map(|node| [node.0, status.state(*node)]);
                states.fold(fields, Fields::u32).event(3, 0)
            }
        }
    }

    fn notify(
        self,
        client: ClientId,
        status: Status<'_>,
        transition: Option<&Transition>,
        host: &mut dyn Host,
    ) {
        if let Some(event) = transition.and_then(|change| self.node_list_event(status.ring, change))
        {
            host.notify(client, &event, &[]);
        }
        host.notify(client, &self.quorum_event(status), &[]);
    }
}

#[derive(Debug, Default)]
pub(crate) struct Quorum {
    models: BTreeMap<ClientId, Model>,
    trackers: BTreeMap<ClientId, Model>,
}

impl Quorum {
    pub(crate) fn disconnect(&mut self, client: ClientId) {
        self.models.remove(&client);
        self.trackers.remove(&client);
    }

    pub(crate) fn handle_quorum(
        &mut self,
        client: ClientId,
        request: Message<'_>,
        status: Status<'_>,
        host: &mut dyn Host,
    ) -> Result<(), Rejected> {
        const GETQUORATE: u32 = 0;
        const TRACKSTART: u32 = 1;
        const TRACKSTOP: u32 = 2;
        const GETTYPE: u32 = 3;
        const MODEL_GETTYPE: u32 = 4;
        let has_provider = Ok(Fields::new().slot(true));
        let (id, outcome) = match request.u32(0)? {
            GETQUORATE => (0, Ok(Fields::new().slot(status.ring.is_quorate))),
            TRACKSTART => {
                let model = self.models.get(&client).copied().unwrap_or_default();
                (1, self.track(client, model, request.u32(16)?, status, host))
            }
            // corosync-quorumtool stops tracking without having started, and expects success.
            TRACKSTOP => (2, self.untrack(client).or(DONE)),
            GETTYPE => (4, has_provider),
            MODEL_GETTYPE => match [Model::V0, Model::V1].get(request.u32(16)? as usize) {
                Some(model) => {
                    self.models.insert(client, *model);
                    (5, has_provider)
                }
                None => (5, Err(Error::InvalidParam)),
            },
            _ => (0, Err(Error::InvalidParam)),
        };
        host.respond(client, &ipc::response(id, outcome));
        Ok(())
    }

    pub(crate) fn handle_votequorum(
        &mut self,
        client: ClientId,
        request: Message<'_>,
        status: Status<'_>,
        is_cmand_hung: bool,
        host: &mut dyn Host,
    ) -> Result<(), Rejected> {
        const GETINFO: u32 = 0;
        const TRACKSTART: u32 = 3;
        const TRACKSTOP: u32 = 4;
        let (id, outcome) = match request.u32(0)? {
            // sbd takes any successful answer as a sign of life.
            GETINFO if is_cmand_hung => (1, Err(Error::TryAgain)),
            GETINFO => (1, status.info(request.node(16, status.local)?)),
            TRACKSTART => {
                let model = Model::Votequorum {
                    context: request.u64(16)?,
                };
                (0, self.track(client, model, request.u32(24)?, status, host))
            }
            TRACKSTOP => (0, self.untrack(client)),
            // Setting a node's votes, and quorum devices.
            _ => (0, Err(Error::NotSupported)),
        };
        host.respond(client, &ipc::response(id, outcome));
        Ok(())
    }

    fn track(
        &mut self,
        client: ClientId,
        model: Model,
        flags: u32,
        status: Status<'_>,
        host: &mut dyn Host,
    ) -> Outcome {
        if flags & (TRACK_CURRENT | TRACK_CHANGES) != 0 {
            model.notify(client, status, Some(&Transition::default()), host);
        }
        if self.trackers.contains_key(&client) {
            return Err(Error::Exist);
        }
        if flags & (TRACK_CHANGES | TRACK_CHANGES_ONLY) != 0 {
            self.trackers.insert(client, model);
        }
        DONE
    }

    fn untrack(&mut self, client: ClientId) -> Outcome {
        self.trackers
            .remove(&client)
            .ok_or(Error::NotExist)
            .and(DONE)
    }

    /// Reports a new quorum state, and a new ring if there is a transition.
    pub(crate) fn notify(
        &self,
        status: Status<'_>,
        transition: Option<&Transition>,
        host: &mut dyn Host,
    ) {
        for (client, model) in &self.trackers {
            model.notify(*client, status, transition, host);
        }
    }

    pub(crate) fn notify_expected(&self, votes: u32, host: &mut dyn Host) {
        for (client, model) in &self.trackers {
            if let Model::Votequorum { context } = model {
                host.notify(
                    *client,
                    &Fields::new().slot(*context).slot(votes).event(4, 0),
                    &[],
                );
            }
        }
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Authenticated senders that the configuration does not list, or that use a wrong id for this
//! node. Their messages serve only to detect and repair mismatched configurations.

use std::collections::BTreeMap;

use crate::Endpoint;
use crate::Incarnation;
use crate::Instant;
use crate::NodeId;
use crate::endpoint::Origin;
use crate::env::Env;
use crate::seal::Drop;
use crate::seal::Header;
use crate::seal::Replay;
use crate::wire::Assembly;
use crate::wire::Message;

/// The number of senders that are tracked. The least recently seen one is evicted first.
const LIMIT: usize = 64;

#[derive(Debug, Default)]
struct Stream {
    replay: Replay,
    assembly: Assembly,
    /// The timestamp of the newest heartbeat, or 0.
    time: u64,
    came_at: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct UnlistedSenders(BTreeMap<Origin, Stream>);

impl UnlistedSenders {
    /// Checks an authentic packet for replay, and returns the message that it completes.
    pub(super) fn receive(
        &mut self,
        now: Instant,
        at: Endpoint,
        header: &Header,
        body: &[u8],
    ) -> Result<Option<Message>, Drop> {
        let origin = header.origin(at);
        if !self.0.contains_key(&origin)
            && self.0.len() >= LIMIT
            && let Some((&oldest, _)) = self.0.iter().min_by_key(|(_, stream)| stream.came_at)
        {
            self.0.remove(&oldest);
        }
        let stream = self.0.entry(origin).or_default();
        stream.came_at = now;
        stream.replay.accept(header.counter)?;
        let whole = stream.assembly.take(body).map_err(|_| Drop::Malformed)?;
        let message = whole.map(|bytes| Message::decode(&bytes)).transpose();
        if let Ok(Some(Message::Heartbeat(beat))) = &message {
            stream.time = stream.time.max(beat.time);
        }
        message.map_err(|_| Drop::Malformed)
    }

    pub(super) fn forget(&mut self, node: NodeId) {
        self.0.retain(|origin, _| origin.node != node);
    }

    /// The incarnations seen within the detection time.
    pub(crate) fn recent(&self, env: Env) -> impl Iterator<Item = Incarnation> {
        let recent = self
            .0
            .iter()
            .filter(move |(_, it)| env.is_recent(it.came_at));
        recent.map(|(origin, _)| origin.incarnation)
    }

    /// Forgets the senders that have gone quiet, and returns the timestamps to echo to the others.
    pub(super) fn echoes(&mut self, env: Env) -> Vec<(Origin, u64)> {
        self.0.retain(|_, stream| env.is_recent(stream.came_at));
        let echoes = self.0.iter().map(|(origin, stream)| (*origin, stream.time));
        echoes.filter(|(_, time)| *time > 0).collect()
    }
}

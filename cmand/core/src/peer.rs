// SPDX-License-Identifier: GPL-2.0-only
//! A core's record of another node: which incarnation of it is heard, and how long ago. The rules
//! for that are in `core/detector.rs`.

use std::collections::BTreeMap;
use std::collections::VecDeque;
use std::net::SocketAddr;

use crate::Endpoint;
use crate::Incarnation;
use crate::Instant;
use crate::LinkId;
use crate::core::Unopened;
use crate::link::Link;
use crate::seal::Key;
use crate::wire::Heartbeat;

/// Ended incarnations remembered per node, so that recordings of them change nothing.
const RETIRED: usize = 16;

/// One incarnation of another node.
#[derive(Debug)]
pub(crate) struct RemoteIncarnation {
    pub(crate) incarnation: Incarnation,
    pub(crate) key: Key,
    /// The state of each link on which a packet arrived.
    pub(crate) links: BTreeMap<LinkId, Link>,
    /// The time since which the link reported as the best has been unsteady.
    pub(crate) unsteady_since: Option<Instant>,
    /// Times of its last heartbeats on any link, the newest first.
    pub(crate) rounds: [u64; 3],
    /// Time of its newest heartbeat on its clock, to be carried back.
    pub(crate) time: u64,
    /// When its newest heartbeat came.
    pub(crate) came_at: Instant,
    /// When it was first proven to be alive.
    pub(crate) met_at: Option<Instant>,
    /// When it was last proven to be alive.
    pub(crate) heard_at: Option<Instant>,
    /// The longest it was silent and heard again in time.
    pub(crate) longest_silent_ms: u64,
    /// When the last gap of two or more heartbeats ended.
    pub(crate) gap_at: Option<Instant>,
    /// How often a pause of this node has given it more time since its last proof.
    pub(crate) graces: u8,
    /// The newest heartbeat that proved it alive; none before the first.
    pub(crate) beat: Option<Heartbeat>,
    /// The time since which its heartbeats say that it is blocked.
    pub(crate) blocked_since: Option<Instant>,
    /// Its last word came: it is never heard again.
    pub(crate) has_ended: bool,
}

impl RemoteIncarnation {
    pub(crate) fn new(incarnation: Incarnation, key: Key) -> Self {
        Self {
            incarnation,
            key,
            links: BTreeMap::new(),
            unsteady_since: None,
            rounds: [0; 3],
            time: 0,
            came_at: Instant::default(),
            met_at: None,
            heard_at: None,
            longest_silent_ms: 0,
            gap_at: None,
            graces: 0,
            beat: None,
            blocked_since: None,
            has_ended: false,
        }
    }

    /// The state of a link to this incarnation.
    pub(crate) fn link(&mut self, link: LinkId) -> &mut Link {
        self.links.entry(link).or_default()
    }
}

/// A second incarnation heard beside the known one.
#[derive(Debug)]
pub(crate) struct Rival {
    pub(crate) remote: RemoteIncarnation,
    /// When it was first proven to be alive.
    pub(crate) heard_since: Option<Instant>,
    /// When the known incarnation was last proven alive by an answer to a heartbeat
    /// younger than the rival: then both live.
    pub(crate) both: bool,
}

/// This node's record of another configured node.
#[derive(Debug)]
pub(crate) struct Peer {
    /// Its addresses on the links it shares with this node; at least one.
    pub(crate) addresses: BTreeMap<LinkId, SocketAddr>,
    /// When a change of the configuration brought or moved each of these links.
    pub(crate) changed_at: BTreeMap<LinkId, Instant>,
    /// Where group messages to it go.
    pub(crate) used: Endpoint,
    /// The link that was told last as the best one to it.
    pub(crate) best: Option<LinkId>,
    /// The number of group messages from the peer on other links since its last message on the link
    /// in use.
    pub(crate) elsewhere: usize,
    pub(crate) remote: Option<RemoteIncarnation>,
    pub(crate) rival: Option<Rival>,
    pub(crate) retired: VecDeque<Incarnation>,
    /// An incarnation that is only heard from addresses that are not the node's, and since when.
    pub(crate) misplaced: Option<(Incarnation, Instant)>,
    /// When a second holder of its id was last told that it is refused.
    pub(crate) refused_at: Option<Instant>,
    /// When it is offered this node's file, while it waits to join and misses a node.
    pub(crate) offer_at: Option<Instant>,
    /// Packets from its address that were sealed with another key.
    pub(crate) unopened: Option<Unopened>,
    /// Whether its configuration differs from ours.
    pub(crate) other_config: bool,
    /// Whether it was heard at the last look, to log changes.
    pub(crate) was_heard: bool,
    /// When the kernel last saw a packet in its name, as of the last pause of this node.
    pub(crate) arrived_at: Option<Instant>,
}

impl Peer {
    /// # Panics
    /// If there are no addresses.
    pub(crate) fn new(addresses: BTreeMap<LinkId, SocketAddr>) -> Self {
        let first = addresses.iter().next();
        let (link, address) = first.expect("every two nodes share a link");
        Self {
            used: Endpoint {
                link: *link,
                address: *address,
            },
            addresses,
            changed_at: BTreeMap::new(),
            best: None,
            elsewhere: 0,
            misplaced: None,
            remote: None,
            rival: None,
            retired: VecDeque::new(),
            refused_at: None,
            offer_at: None,
            unopened: None,
            other_config: false,
            was_heard: false,
            arrived_at: None,
        }
    }

    /// Replaces the peer's addresses; there must be at least one.
    pub(crate) fn move_to(&mut self, now: Instant, addresses: BTreeMap<LinkId, SocketAddr>) {
        assert!(!addresses.is_empty(), "every two nodes share a link");
        for (link, address) in &addresses {
            if self.addresses.get(link) != Some(address) {
                self.changed_at.insert(*link, now);
            }
        }
        self.addresses = addresses;
        self.elsewhere = 0;
        if !self.is_at(self.used) {
            let first = self.endpoints().next();
            self.used = first.unwrap_or(self.used);
        }
    }

    /// Where it is, on all links it shares with this node.
    pub(crate) fn endpoints(&self) -> impl Iterator<Item = Endpoint> {
        let addresses = self.addresses.iter();
        addresses.map(|(link, address)| Endpoint {
            link: *link,
            address: *address,
        })
    }

    /// Whether this is where it is on a link.
    pub(crate) fn is_at(&self, from: Endpoint) -> bool {
        self.addresses.get(&from.link) == Some(&from.address)
    }

    /// The address by which it is called in texts: that on its first link.
    pub(crate) fn address(&self) -> SocketAddr {
        let first = self.addresses.values().next();
        *first.expect("there is one since it was made")
    }

    /// The state of this incarnation, if it is one of those known.
    pub(crate) fn known(&self, incarnation: Incarnation) -> Option<&RemoteIncarnation> {
        let rival = self.rival.as_ref().map(|rival| &rival.remote);
        let mut known = self.remote.iter().chain(rival);
        known.find(|remote| remote.incarnation == incarnation)
    }

    /// Puts the rival in the place of the known incarnation. An incarnation that was alive has
    /// ended; one that never proved it may yet do.
    pub(crate) fn promote_rival(&mut self) {
        let Some(rival) = self.rival.take() else {
            return;
        };
        self.other_config = false;
        let Some(old) = self.remote.replace(rival.remote) else {
            return;
        };
        if old.has_ended {
            return;
        }
        if old.heard_at.is_none() {
            self.rival = Some(Rival {
                remote: old,
                heard_since: None,
                both: false,
            });
            return;
        }
        self.retire(old.incarnation);
    }

    /// Nothing of this incarnation counts any more.
    fn retire(&mut self, incarnation: Incarnation) {
        if self.retired.len() == RETIRED {
            self.retired.pop_front();
        }
        self.retired.push_back(incarnation);
    }

    /// The last word of an incarnation came. `false`: it is none of those known, and nothing
    /// changed.
    pub(crate) fn end(&mut self, incarnation: Incarnation) -> bool {
        let is_rival = |rival: &Rival| rival.remote.incarnation == incarnation;
        if self.rival.as_ref().is_some_and(is_rival) {
            self.rival = None;
        } else {
            let remote = self.remote.as_mut();
            match remote.filter(|remote| remote.incarnation == incarnation && !remote.has_ended) {
                Some(remote) => remote.has_ended = true,
                None => return false,
            }
        }
        self.retire(incarnation);
        true
    }
}

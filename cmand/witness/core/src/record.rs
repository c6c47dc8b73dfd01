// SPDX-License-Identifier: GPL-2.0-only
//! The witness's rule: each view is granted to one set of nodes, durably, before the answer.

use cmand_view::NodeId;

/// The most nodes in a request, as in a cluster.
pub(crate) const NODE_LIMIT: usize = 64;

/// "May these nodes decide the successor of this view?"
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// The view's number.
    pub number: u64,
    /// The view's tag.
    pub tag: u64,
    /// The half that asks, in ascending order.
    pub nodes: Vec<NodeId>,
}

impl Request {
    /// The number, the tag and the node ids, little-endian. No request is 16 zero bytes.
    pub(crate) fn encode(request: Option<&Self>) -> Vec<u8> {
        let Some(Self { number, tag, nodes }) = request else {
            return vec![0; 16];
        };
        assert!(Self::is_valid(nodes), "not a set of nodes: {nodes:?}");
        let mut bytes = [number.to_le_bytes(), tag.to_le_bytes()].concat();
        bytes.extend(nodes.iter().flat_map(|node| node.0.to_le_bytes()));
        bytes
    }

    /// The inverse of [`Self::encode`], ignoring trailing zeros. The outer `None` means malformed.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Option<Self>> {
        let (number, rest) = bytes.split_first_chunk()?;
        let (tag, rest) = rest.split_first_chunk()?;
        let ids = rest.as_chunks().0.iter().map(|id| u32::from_le_bytes(*id));
        let nodes: Vec<NodeId> = ids.take_while(|id| *id != 0).map(NodeId).collect();
        let request = Self::is_valid(&nodes).then_some(Self {
            number: u64::from_le_bytes(*number),
            tag: u64::from_le_bytes(*tag),
            nodes,
        });
        let padding = bytes.strip_prefix(&Self::encode(request.as_ref())[..])?;
        padding.iter().all(|byte| *byte == 0).then_some(request)
    }

    fn is_valid(nodes: &[NodeId]) -> bool {
        (1..=NODE_LIMIT).contains(&nodes.len())
            && nodes[0] != NodeId(0)
            && nodes.is_sorted_by(|one, next| one < next)
    }
}

/// The answer to a [`Request`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    /// No other set of nodes has been or will be granted this view.
    Granted,
    /// The witness has recorded another set for this view, or a later view.
    Refused,
    /// The witness could not write its record. The request may be repeated.
    Unavailable,
}

/// What the witness knows about one cluster: the latest request that it granted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    latest: Option<Request>,
    /// This process has synced `latest`. What it read at startup may be in the page cache only,
    /// if its predecessor died between the write and the sync.
    synced: bool,
}

impl Record {
    /// The record of a witness that starts and finds `stored` on its disk.
    #[must_use]
    pub fn new(stored: Option<Request>) -> Self {
        Self {
            latest: stored,
            synced: false,
        }
    }

    /// The latest request that may have been granted.
    #[must_use]
    pub fn latest(&self) -> Option<&Request> {
        self.latest.as_ref()
    }

    /// Whether the disk takes writes. Rewrites the record unless the last write succeeded.
    pub fn probe(&mut self, store: impl FnOnce(Option<&Request>) -> bool) -> bool {
        self.synced = self.synced || store(self.latest());
        self.synced
    }

    /// Answers a request. `store` replaces the stored request, and returns whether that is
    /// durable. After a failure the disk may hold either one.
    pub fn decide(&mut self, request: &Request, store: impl FnOnce(&Request) -> bool) -> Answer {
        let repeated = self.latest() == Some(request);
        let later = self.latest().is_none_or(|old| request.number > old.number);
        if !repeated && !later {
            return Answer::Refused;
        }
        if later || !self.synced {
            self.synced = store(request);
            if !self.synced {
                return Answer::Unavailable;
            }
            self.latest = Some(request.clone());
        }
        Answer::Granted
    }
}

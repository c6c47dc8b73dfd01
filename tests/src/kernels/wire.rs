// SPDX-License-Identifier: GPL-2.0-only
//! Authentication on the lock wire: the keys that membership gives the kernels, a cipher that is
//! quick and keeps nothing secret, and a forger that connects from a node's address without its
//! key.

use std::hash::{DefaultHasher, Hash, Hasher};

use dlm_core::lockcore::connection::Proof;
use dlm_core::lockcore::incoming::Incoming;
use dlm_core::lockcore::members::NodeId;
use dlm_core::lockcore::secure::{
    COMPRESSION, Cipher, Extensions, HELLO_LEN, Key, NONCE_LEN, NodeIncarnation, RECORD_TAG,
    Session, Side,
};
use dlm_core::lockcore::wire::header::{ack, fin};

use super::Kernels;
use crate::env::{Env, trace};
use crate::summary::Count;

/// Tells a record that was changed, and keys apart; that is all that matters here.
pub(crate) struct Plain;

fn tag(key: &Key, nonce: u64, associated: &[u8], plain: &[u8]) -> [u8; RECORD_TAG] {
    let mut hasher = DefaultHasher::new();
    (key.bytes(), nonce, associated, plain).hash(&mut hasher);
    let first = hasher.finish();
    hasher.write_u8(0);
    let mut tag = [0; RECORD_TAG];
    tag[..8].copy_from_slice(&first.to_le_bytes());
    tag[8..].copy_from_slice(&hasher.finish().to_le_bytes());
    tag
}

impl Cipher for Plain {
    fn mac(key: &Key, data: &[u8]) -> [u8; 32] {
        let mut mac = [0; 32];
        mac[..RECORD_TAG].copy_from_slice(&tag(key, 0, &[], data));
        mac[RECORD_TAG..].copy_from_slice(&tag(key, 1, &[], data));
        mac
    }

    fn seal(key: &Key, nonce: u64, associated: &[u8], plain: &[u8], out: &mut [u8]) {
        let (text, end) = out.split_at_mut(plain.len());
        text.copy_from_slice(plain);
        end.copy_from_slice(&tag(key, nonce, associated, plain));
    }

    fn open(key: &Key, nonce: u64, associated: &[u8], sealed: &[u8], out: &mut [u8]) -> bool {
        let (text, end) = sealed.split_at(sealed.len() - RECORD_TAG);
        out.copy_from_slice(text);
        end == tag(key, nonce, associated, text)
    }
}

/// The key of two incarnations.
fn key(cluster_key: u8, one: NodeIncarnation, other: NodeIncarnation) -> Key {
    let (first, second) = match one.node < other.node {
        true => (one, other),
        false => (other, one),
    };
    let mut bytes = [cluster_key; 32];
    for (place, identity) in bytes.chunks_mut(16).zip([first, second]) {
        place[..4].copy_from_slice(&identity.node.0.to_le_bytes());
        place[8..].copy_from_slice(&identity.incarnation.to_le_bytes());
    }
    Key::new(bytes)
}

impl Kernels {
    /// The beginning of a connection of `node` with a peer.
    pub(super) fn incoming(
        &self,
        env: &mut Env,
        node: u32,
        with: u32,
        side: Side,
    ) -> Incoming<Plain> {
        if env.plan.network.clear_wire {
            return Incoming::clear().expect("no allocation is made to fail here");
        }
        let identity = |node, incarnation| NodeIncarnation {
            node: NodeId(node),
            incarnation,
        };
        let kernel = self.nodes.get(&node);
        let own = identity(node, kernel.map_or(0, |kernel| kernel.incarnation));
        let link = kernel.and_then(|kernel| kernel.links.get(&with));
        let peer = identity(with, link.map_or(0, |l| l.machine.config().incarnation));
        let mut nonce = [0; NONCE_LEN];
        for place in nonce.chunks_mut(8) {
            place.copy_from_slice(&env.random.below(u64::MAX).to_le_bytes());
        }
        // One end in four has `extensions=0`.
        let extensions = match nonce[0] % 4 {
            0 => Extensions::NONE,
            _ => COMPRESSION,
        };
        let key = key(self.nodes[node].key, own, peer);
        let session = Session::new(side, own, peer, key, &nonce);
        Incoming::greeting(session.announcing(extensions))
    }

    /// A program on a machine connects to another one from its address, and says what a node might
    /// say, but for what it would need the key for.
    pub(crate) fn forge(&mut self, env: &mut Env) {
        if env.plan.network.clear_wire {
            return;
        }
        let up = env.machines.iter().filter(|(_, machine)| machine.up);
        let up: Vec<u32> = up.map(|(id, _)| *id).collect();
        let (Some(from), Some(to)) = (env.random.pick(&up), env.random.pick(&up)) else {
            return;
        };
        let name = self.link(from, to).map(|link| link.machine.name());
        let Some(name) = name.filter(|_| from != to) else {
            return;
        };
        trace!(env, "a program on node {from} speaks as it to {to}");
        env.summary[Count::Forgeries] += 1;
        self.dial_forged(env, from, to, name);
    }

    /// The bytes that the forger sends once it is connected.
    pub(super) fn forged_words(&self, env: &mut Env, from: u32, to: u32) -> Vec<u8> {
        let seq = env.random.below(2_000) as u32;
        match env.random.below(4) {
            0 => ack(NodeId(from), seq).to_vec(),
            1 => fin(NodeId(from)).to_vec(),
            2 => (0..env.random.below(200))
                .map(|_| env.random.below(256) as u8)
                .collect(),
            _ => {
                // The incarnations it can learn; the key it cannot.
                let mut session = self.incoming(env, from, to, Side::Connector);
                let mut out = [0; dlm_core::lockcore::secure::PREFACE_MAX];
                let len = session.preface(&mut out);
                let mut words = out[..len.min(HELLO_LEN)].to_vec();
                words.extend([0; 4 + RECORD_TAG]);
                words
            }
        }
    }
}

/// The proof that kernels give each other.
pub(super) fn proof(env: &Env) -> Proof {
    match env.plan.network.clear_wire {
        true => Proof::None,
        false => Proof::Key,
    }
}

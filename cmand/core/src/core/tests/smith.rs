// SPDX-License-Identifier: GPL-2.0-only
//! A model of how daemons change the cluster's key, here for all nodes of a cluster: they agree on
//! it, keep it on their disks, and give it to their cores. How it is sealed on the way is left out.

use std::collections::BTreeSet;

use crate::Effect;
use crate::KeyNews;
use crate::NodeId;
use crate::agreement;
use crate::rotation::Rotation;
use crate::rotation::Step;
use crate::rotation::Word;
use crate::seal::Fingerprint;
use crate::seal::Secret;

use super::cluster::Cluster;

/// Messages about keys are numbered from this value on.
pub(super) const KEY_WORDS: u64 = 1 << 32;

/// A mistake that the tests must find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flaw {
    /// A node goes over to a key as soon as it has agreed itself.
    Hasty,
}

/// The key files of a node, which outlive it.
#[derive(Debug)]
pub(super) struct Disk {
    pub(super) key: Secret,
    pub(super) next: Option<Secret>,
    /// Nothing can be written.
    pub(super) is_full: bool,
}

impl Default for Disk {
    fn default() -> Self {
        Self {
            key: secret(7),
            next: None,
            is_full: false,
        }
    }
}

/// The daemon of a node, as far as it has to do with keys.
#[derive(Debug)]
pub(super) struct Smith {
    rotation: Rotation,
    /// The nodes that can hand this daemon a key in this view.
    halves: BTreeSet<NodeId>,
    /// The key that an operator wants here.
    wish: Option<u8>,
}

impl Smith {
    pub(super) fn new(node: NodeId) -> Self {
        Self {
            rotation: Rotation::new(node),
            halves: BTreeSet::new(),
            wish: None,
        }
    }

    /// The node is in no view any more.
    pub(super) fn leave(&mut self) {
        self.rotation.leave();
        self.wish = None;
    }
}

pub(super) fn secret(number: u8) -> Secret {
    Secret(vec![number; 32])
}

fn is(key: &Secret, name: Fingerprint) -> bool {
    Fingerprint::of(&key.0) == name
}

impl Cluster {
    /// An operator wants all nodes to have this key.
    pub(super) fn rotate(&mut self, node: NodeId, key: u8) {
        let smith = &mut self.nodes.get_mut(&node).unwrap().clerk.smith;
        smith.wish = Some(key);
        let word = smith.rotation.begin();
        self.say_key(node, word);
    }

    fn say_key(&mut self, node: NodeId, word: Word) {
        self.desk.key_words.push(word);
        let number = KEY_WORDS + self.desk.key_words.len() as u64 - 1;
        // Refused where the node is leaving: then nobody waits for it.
        let _ = self.with(node, |core, now, fx| {
            core.tell(now, &number.to_le_bytes(), fx)
        });
    }

    /// An incarnation begins, perhaps with a key that the one before agreed to.
    pub(super) fn doubt_key(&mut self, node: NodeId) {
        if let Some(next) = self.nodes[&node].disk.next.clone() {
            self.with(node, |core, _, _| core.doubt_key(&next));
        }
    }

    pub(super) fn tell_smith(&mut self, node: NodeId, news: &Effect) {
        let slot = self.nodes.get_mut(&node).unwrap();
        let Smith {
            rotation, halves, ..
        } = &mut slot.clerk.smith;
        let steps = match news {
            Effect::View(view) => {
                halves.clear();
                let members: Vec<NodeId> = view.members.iter().map(|m| m.node).collect();
                rotation.handle_view((view.number, view.tag), &members)
            }
            Effect::Told { from, payload } => {
                let number = payload.first_chunk::<8>().map(|n| u64::from_le_bytes(*n));
                match number.and_then(|number| number.checked_sub(KEY_WORDS)) {
                    Some(number) => {
                        let word = self.desk.key_words[number as usize].clone();
                        rotation.handle_word(*from, word)
                    }
                    None => Vec::new(),
                }
            }
            Effect::Key(news) => return self.take_key_news(node, *news),
            _ => Vec::new(),
        };
        for step in steps {
            if self.nodes[&node].core.is_some() {
                self.forge(node, step);
            }
        }
    }

    fn take_key_news(&mut self, node: NodeId, news: KeyNews) {
        let slot = self.nodes.get_mut(&node).unwrap();
        let next = slot.disk.next.as_ref();
        match news {
            KeyNews::InForce(name) if next.is_some_and(|next| is(next, name)) => {
                self.take_next(node);
            }
            KeyNews::Dropped(name) if next.is_some_and(|next| is(next, name)) => {
                slot.disk.next = None;
            }
            KeyNews::Settled(name) => {
                let smith = &mut slot.clerk.smith;
                if let Some(key) = smith.wish.take_if(|key| is(&secret(*key), name)) {
                    self.desk.rotated.push(Ok(key));
                }
            }
            KeyNews::InForce(_) | KeyNews::Dropped(_) => {}
        }
    }

    /// The new key is in the file, and then the core goes over to it.
    fn take_next(&mut self, node: NodeId) {
        let disk = &mut self.nodes.get_mut(&node).unwrap().disk;
        if let Some(next) = disk.next.take() {
            disk.key = next;
            self.with(node, |core, now, fx| core.take_key(now, fx));
        }
    }

    fn forge(&mut self, node: NodeId, step: Step) {
        let public = [0; 32];
        match step {
            Step::Introduce { to } => {
                let smith = &mut self.nodes.get_mut(&node).unwrap().clerk.smith;
                smith.halves.insert(to);
                self.say_key(node, Word::Ready { to, public });
            }
            Step::HandOver { .. } => {
                let wish = self.nodes[&node].clerk.smith.wish;
                if let Some(wish) = wish {
                    let text = wish.to_string();
                    self.say_key(node, Word::Agree(agreement::Word::Propose { text }));
                }
            }
            Step::Look { of, by, text } => {
                let key = secret(text.parse().unwrap());
                let slot = self.nodes.get_mut(&node).unwrap();
                let disk = &mut slot.disk;
                let objection = if !slot.clerk.smith.halves.remove(&by) {
                    Some("of another view".to_owned())
                } else if disk.is_full {
                    Some("no space".to_owned())
                } else {
                    disk.next = Some(key.clone());
                    self.with(node, |core, now, _| core.expect_key(now, &key))
                        .err()
                };
                let verdict = agreement::Word::Verdict { of, objection };
                self.say_key(node, Word::Agree(verdict));
                if self.desk.flaw == Some(Flaw::Hasty) {
                    self.take_next(node);
                }
            }
            Step::Take { .. } => self.take_next(node),
            Step::Forget { .. } => {
                self.nodes.get_mut(&node).unwrap().disk.next = None;
                self.with(node, |core, _, _| core.forget_key());
            }
            Step::Refuse { reason } => {
                let smith = &mut self.nodes.get_mut(&node).unwrap().clerk.smith;
                if smith.wish.take().is_some() {
                    self.desk.rotated.push(Err(reason));
                }
            }
            Step::Tell(word) => self.say_key(node, word),
        }
    }

    /// Whether all nodes that run use one key, and have no other one on their disks.
    pub(super) fn has_one_key(&self) -> bool {
        let mut running = self.nodes.values().filter(|node| node.core.is_some());
        let first = running.clone().next().map(|node| &node.disk.key);
        running.all(|node| {
            let name = node.core.as_ref().map(|core| core.key_name());
            let is_used = name == Some(Fingerprint::of(&node.disk.key.0));
            Some(&node.disk.key) == first && node.disk.next.is_none() && is_used
        })
    }
}

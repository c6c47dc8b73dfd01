// SPDX-License-Identifier: GPL-2.0-only
//! A model of how daemons handle a pushed configuration, here for all nodes of a cluster: they
//! agree on it, keep it, and give it to their cores.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::collections::VecDeque;

use crate::Absent;
use crate::Departure;
use crate::Effect;
use crate::Instant;
use crate::LiveConfig;
use crate::NodeConfig;
use crate::NodeId;
use crate::Ties;
use crate::View;
use crate::agreement::Agreement;
use crate::agreement::Step;
use crate::agreement::Word;
use crate::rotation;

use super::check::NodeIncarnation;
use super::cluster::ANSWER_MS;
use super::cluster::Cluster;
use super::cluster::DETECTION_MS;
use super::cluster::endpoint;
use super::smith::Flaw;
use super::smith::KEY_WORDS;
use super::smith::Smith;

/// The daemon of a node, as far as it has to do with its file.
#[derive(Debug)]
pub(super) struct Clerk {
    agreement: Agreement,
    /// It has agreed to a file that it does not have yet.
    pub(super) is_looking: bool,
    /// The file that all agreed to.
    next: Option<LiveConfig>,
    /// Number of the last view it heard of.
    view: u64,
    /// The daemon's part in a key rotation.
    pub(super) smith: Smith,
    /// The effects that the daemon received, each with the time at which it is handled.
    inbox: VecDeque<(Instant, Effect)>,
}

impl Clerk {
    pub(super) fn new(node: NodeId) -> Self {
        Self {
            agreement: Agreement::new(node),
            is_looking: false,
            next: None,
            view: 0,
            smith: Smith::new(node),
            inbox: VecDeque::new(),
        }
    }
}

/// A mistake that the checkers must find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Planted {
    /// A node remembers the new file when it has it, and not before it agrees.
    Unremembered,
    /// Any number of votes may change at once.
    AnyVotes,
}

/// State shared by all simulated daemons, so that a message between them is only a number.
#[derive(Debug, Default)]
pub(super) struct Desk {
    pub(super) words: Vec<Word>,
    files: Vec<LiveConfig>,
    pub(super) planted: Option<Planted>,
    /// Each file that was taken, for each node that took it.
    pub(super) in_force: Vec<LiveConfig>,
    /// Whether who can act offers its file to who joins with another one.
    pub(super) offers: bool,
    /// How long a daemon may take to hear of something.
    pub(super) late_ms: u64,
    /// The result of each push: taken, or why not.
    pub(super) answers: Vec<Result<(), String>>,
    /// The members' messages about keys.
    pub(super) key_words: Vec<rotation::Word>,
    /// The result of each request for a new key.
    pub(super) rotated: Vec<Result<u8, String>>,
    pub(super) flaw: Option<Flaw>,
    /// Incarnations that failed as members of a view, in any part of the cluster.
    failed: BTreeSet<NodeIncarnation>,
}

impl Desk {
    /// Whether so many nodes have agreed to the last file.
    pub(super) fn has_agreed(&self, count: usize) -> bool {
        let last = self.words.iter().rev();
        let verdicts = last.take_while(|word| matches!(word, Word::Verdict { .. }));
        verdicts.count() >= count
    }
}

/// A file with these votes of these nodes.
pub(super) fn file(votes: &[(u32, u32)], ties: Ties) -> LiveConfig {
    let nodes = votes.iter().map(|(node, votes)| {
        let node = NodeId(*node);
        let at = endpoint(node, crate::LinkId(0));
        let config = NodeConfig {
            name: format!("n{node}"),
            addresses: BTreeMap::from([(at.link, at.address)]),
            votes: *votes,
            locks_on_link_0: false,
        };
        (node, config)
    });
    LiveConfig {
        nodes: nodes.collect(),
        expected_votes: votes.iter().map(|(_, votes)| votes).sum(),
        ties,
        wait_for_all: false,
        absent: Absent::default(),
        priorities: BTreeMap::new(),
        detection_ms: DETECTION_MS,
        answer_ms: ANSWER_MS,
    }
}

/// Two nodes with as many votes each go on alone by fencing.
pub(super) fn ties(votes: impl Iterator<Item = u32>) -> Ties {
    let voters: Vec<u32> = votes.filter(|votes| *votes > 0).collect();
    match voters[..] {
        [one, two] if one == two => Ties::Fencing,
        _ => Ties::Nobody,
    }
}

/// The same file with the votes of a node counted, or not.
pub(super) fn counting(mut file: LiveConfig, node: NodeId, counts: bool) -> LiveConfig {
    let config = file.nodes.get_mut(&node).unwrap();
    if counts {
        config.votes = file.absent.votes.remove(&node).unwrap();
    } else {
        let votes = std::mem::take(&mut config.votes);
        file.absent.votes.insert(node, votes);
    }
    let votes = file.nodes.values().map(|node| node.votes);
    file.expected_votes = votes.clone().sum();
    file.ties = ties(votes);
    file
}

impl Cluster {
    /// An operator wants all nodes to have this file.
    pub(super) fn push(&mut self, node: NodeId, live: LiveConfig) {
        self.desk.files.push(live);
        let text = (self.desk.files.len() - 1).to_string();
        self.say(node, Word::Propose { text });
    }

    fn say(&mut self, node: NodeId, word: Word) {
        self.desk.words.push(word);
        let number = self.desk.words.len() as u64 - 1;
        // Refused where the node is leaving: then nobody waits for it.
        let _ = self.with(node, |core, now, fx| {
            core.tell(now, &number.to_le_bytes(), fx)
        });
    }

    /// Something for the daemon of a node, which is busy with other things now and then.
    pub(super) fn tell_clerk(&mut self, node: NodeId, effect: Effect) {
        let news = match effect {
            Effect::View(_)
            | Effect::Told { .. }
            | Effect::Reconfigured
            | Effect::Count { .. }
            | Effect::Key(_)
            | Effect::Behind { .. }
            | Effect::Offered { .. } => effect,
            _ => return,
        };
        let late_ms = if self.desk.late_ms > 0 {
            self.random.below(self.desk.late_ms)
        } else {
            0
        };
        let inbox = &mut self.nodes.get_mut(&node).unwrap().clerk.inbox;
        let after = inbox.back().map_or(self.now, |(at, _)| *at);
        inbox.push_back((after.max(self.now.after(late_ms)), news));
    }

    /// When a daemon has something to do next.
    pub(super) fn clerk_at(&self, node: NodeId) -> Option<Instant> {
        let inbox = &self.nodes[&node].clerk.inbox;
        inbox.front().map(|(at, _)| *at)
    }

    pub(super) fn wake_clerk(&mut self, node: NodeId) {
        while self.clerk_at(node).is_some_and(|at| at <= self.now) {
            let clerk = &mut self.nodes.get_mut(&node).unwrap().clerk;
            let (_, news) = clerk.inbox.pop_front().unwrap();
            if self.nodes[&node].core.is_none() {
                continue;
            }
            self.tell_smith(node, &news);
            for step in self.steps(node, news) {
                self.follow(node, step);
            }
        }
    }

    /// A fence daemon hears of a view: who failed has to be fenced, and for one that begins, who is
    /// not there.
    fn note_failed(&mut self, node: NodeId, view: &View) {
        let gone = view.departed.iter();
        let failed = gone.filter(|gone| gone.why == Departure::NodeFailed);
        let failed = failed.map(|gone| (gone.member.node, gone.member.incarnation));
        self.desk.failed.extend(failed);
        if view.joined.contains(&node) {
            let absent = self.history.present();
            let absent = absent.filter(|(node, _)| view.member(*node).is_none());
            self.desk.failed.extend(absent);
        }
    }

    /// Whether the present incarnation of a node failed in some view.
    pub(super) fn has_failed(&self, node: NodeId) -> bool {
        let mut present = self.history.present();
        present.any(|member| member.0 == node && self.desk.failed.contains(&member))
    }

    /// The fence daemon of a node names all who failed and still run.
    pub(super) fn name_victims(&mut self, node: NodeId) {
        let victims = self.history.present();
        let victims = victims.filter(|member| self.desk.failed.contains(member));
        let victims: Vec<NodeId> = victims.map(|(node, _)| node).collect();
        let view = self.nodes[&node].clerk.view;
        self.with(node, |core, _, _| core.keep_listed(view, &victims));
    }

    fn steps(&mut self, node: NodeId, news: Effect) -> Vec<Step> {
        if let Effect::View(view) = &news {
            self.note_failed(node, view);
            self.nodes.get_mut(&node).unwrap().clerk.view = view.number;
            self.name_victims(node);
        }
        let slot = self.nodes.get_mut(&node).unwrap();
        let clerk = &mut slot.clerk;
        match news {
            Effect::View(view) => {
                let members: Vec<NodeId> = view.members.iter().map(|m| m.node).collect();
                let id = (view.number, view.tag);
                clerk.agreement.handle_view(id, &members, &view.joined)
            }
            Effect::Told { from, payload } => match payload.first_chunk::<8>() {
                Some(number) if u64::from_le_bytes(*number) < KEY_WORDS => {
                    let word = &self.desk.words[u64::from_le_bytes(*number) as usize];
                    clerk.agreement.handle_word(from, word.clone())
                }
                Some(_) | None => Vec::new(),
            },
            Effect::Reconfigured => self.put_in_force(node),
            Effect::Count {
                node: other,
                counts,
            } => {
                let present = self.present(node);
                self.push(node, counting(present, other, counts));
                Vec::new()
            }
            Effect::Behind { node: other, at } => {
                if let (true, Some(given)) = (self.desk.offers, slot.given.clone()) {
                    self.desk.files.push(given);
                    let text = (self.desk.files.len() - 1).to_string();
                    self.with(node, |core, _, fx| core.offer_config(other, at, text, fx));
                }
                Vec::new()
            }
            Effect::Offered { text, .. } => {
                let live = self.desk.files[text.parse::<usize>().unwrap()].clone();
                // Files have no version here: the one that was taken last is the newest.
                let taken = &self.desk.in_force;
                let version = |file: &LiveConfig| taken.iter().rposition(|other| other == file);
                if version(&live) <= version(&self.present(node)) {
                    return Vec::new();
                }
                self.nodes.get_mut(&node).unwrap().given = Some(live.clone());
                self.with(node, |core, now, fx| core.adopt_config(now, live, fx));
                Vec::new()
            }
            _ => Vec::new(),
        }
    }

    /// The file that a node has.
    fn present(&self, node: NodeId) -> LiveConfig {
        let given = self.nodes[&node].given.clone();
        given.unwrap_or_else(|| {
            let votes: Vec<(u32, u32)> = self.nodes[&node]
                .file
                .iter()
                .map(|id| (id.0, self.nodes[id].votes))
                .collect();
            file(&votes, self.ties.clone())
        })
    }

    fn follow(&mut self, node: NodeId, step: Step) {
        if self.nodes[&node].core.is_none() {
            return;
        }
        match step {
            Step::Look { of, text } => {
                let live = self.desk.files[text.parse::<usize>().unwrap()].clone();
                self.nodes.get_mut(&node).unwrap().clerk.is_looking = true;
                let planted = self.desk.planted;
                let looked = self.with(node, |core, _, fx| match planted {
                    Some(Planted::AnyVotes) => core.expect_unchecked(&live, fx),
                    _ => core.expect_config(&live, fx),
                });
                let objection = looked.err();
                self.say(node, Word::Verdict { of, objection });
            }
            Step::Take { text, .. } => {
                let live = self.desk.files[text.parse::<usize>().unwrap()].clone();
                let is_simple = self.present(node).counts_as(&live);
                self.nodes.get_mut(&node).unwrap().clerk.next = Some(live.clone());
                if is_simple {
                    self.with(node, |core, now, fx| core.take_config(now, live, fx));
                } else {
                    return self.with(node, |core, now, fx| core.await_config(now, &live, fx));
                }
                for step in self.put_in_force(node) {
                    self.follow(node, step);
                }
            }
            Step::Forget { .. } => {
                let clerk = &mut self.nodes.get_mut(&node).unwrap().clerk;
                (clerk.next, clerk.is_looking) = (None, false);
                self.with(node, |core, _, fx| core.forget_config(fx));
            }
            Step::Answer(result) => self.desk.answers.push(result),
            Step::Busy { .. } => self.desk.answers.push(Err("busy".to_owned())),
            // No file here has a version.
            Step::Present | Step::Compare { .. } => {}
        }
    }

    /// The file that all agreed to is this node's from now on.
    fn put_in_force(&mut self, node: NodeId) -> Vec<Step> {
        let slot = self.nodes.get_mut(&node).unwrap();
        slot.clerk.is_looking = false;
        let next = slot.clerk.next.take();
        let next = next.expect("all agreed to it before");
        self.desk.in_force.push(next.clone());
        slot.given = Some(next);
        slot.clerk.agreement.handle_taken().into_iter().collect()
    }
}

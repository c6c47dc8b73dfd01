// SPDX-License-Identifier: GPL-2.0-only
//! Many members, an order they all follow at their own pace, and random joins, failures and
//! messages. A seed decides everything.

use cmand_view::Departure;
use kit::Delivery;
use kit::Order;
use kit::Random;

use super::*;

const NODES: u32 = 5;

/// Seeds of one run of the tests.
const SEEDS: u64 = 3_000;

/// Small, so that they are met.
const SMALL: Limits = Limits {
    heard: 6,
    heard_bytes: 1_000,
    parts: 200,
    snapshot_bytes: 10_000,
};

/// How many messages one part of a snapshot names.
const PER_PART: usize = 3;

/// The messages applied so far.
type State = Vec<u64>;

#[derive(Debug, Clone)]
enum Said {
    Message(u64),
    Part(Part<State>),
    Ask,
}

/// A mistake planted in what the members are told, or in what they do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Planted {
    Nothing,
    /// A joiner forgets the first thing it wrote down.
    HeardForgotten,
    /// A snapshot lacks the last message before its mark.
    SnapshotShort,
    /// The ask of one who gave up gets lost.
    AskLost,
    /// One who knows does not send.
    SenderSilent,
}

struct Record {
    begun: usize,
    ended: Option<usize>,
    /// Where it came to know the state.
    known: Option<usize>,
}

struct Member {
    /// Tells incarnations of a node apart.
    incarnation: u64,
    transfer: Transfer<u64, State>,
    state: State,
}

struct World {
    random: Random,
    planted: Planted,
    order: Order<Said>,
    members: BTreeMap<NodeId, Member>,

    messages: u64,
    /// The state before each event, as the first member that came there has it.
    truth: BTreeMap<usize, State>,
    records: BTreeMap<u64, Record>,
    /// The incarnations that founded the state, each with its place in the order.
    founded: Vec<(u64, usize)>,
    gave_up: u32,
}

type Checked = Result<(), String>;

impl World {
    fn new(seed: u64, planted: Planted) -> Self {
        Self {
            random: Random::new(seed),
            planted,
            order: Order::new("g"),
            members: BTreeMap::new(),

            messages: 0,
            truth: BTreeMap::new(),
            records: BTreeMap::new(),
            founded: Vec::new(),
            gave_up: 0,
        }
    }

    fn join(&mut self, node: NodeId) {
        let begun = self.order.end();
        let incarnation = self.records.len() as u64 + 1;
        let member = Member {
            incarnation,
            transfer: Transfer::new(node, SMALL),
            state: State::new(),
        };
        let known = Record {
            begun,
            ended: None,
            known: None,
        };
        self.records.insert(incarnation, known);
        self.members.insert(node, member);
        self.order.join(node);
    }

    /// It is gone with what has no place in the order yet; the others hear of that later.
    fn depart(&mut self, node: NodeId) {
        let member = self.members.remove(&node).unwrap();
        self.records.get_mut(&member.incarnation).unwrap().ended = Some(self.order.end());
        self.order.depart(node, Departure::NodeFailed);
    }

    /// A member is told the next event.
    fn step(&mut self, node: NodeId) -> Checked {
        let member = self.members.get_mut(&node).unwrap();
        let at = self.order.position(node);
        let Some(event) = self.order.deliver(node) else {
            return Ok(());
        };

        match event {
            Delivery::View(group) => {
                let turn = member.transfer.handle_group(&group);
                self.turn(node, at, turn);
            }
            Delivery::Message(from, Said::Ask) => {
                let turn = member.transfer.handle_ask(from);
                self.turn(node, at, turn);
            }
            Delivery::Message(from, Said::Part(part)) => {
                let bytes = part.content.len() + 1;
                let begin = member.transfer.take(from, part, bytes);
                self.begin(node, at, begin);
            }
            Delivery::Message(_, Said::Message(number)) => match member.transfer.hear(number, 1) {
                Hearing::Apply(number) => member.state.push(number),
                Hearing::GaveUp { .. } => {
                    if self.planted != Planted::AskLost {
                        self.order.send(node, Said::Ask);
                    }
                    self.gave_up += 1;
                }
                Hearing::Kept | Hearing::Missed => {}
            },
        }
        self.check(node)
    }

    fn turn(&mut self, node: NodeId, at: usize, turn: Turn<u64, State>) {
        self.begin(node, at, turn.begin);
        let planted = self.planted;
        let member = self.members.get_mut(&node).unwrap();
        let Some(as_of) = turn.offer.filter(|_| planted != Planted::SenderSilent) else {
            return;
        };
        let mut state = member.state.clone();
        if planted == Planted::SnapshotShort {
            state.pop();
        }
        // An empty state is one empty part.
        let mut parts: Vec<State> = state.chunks(PER_PART).map(<[u64]>::to_vec).collect();
        parts.resize(parts.len().max(1), State::new());
        let weighed = parts.into_iter().map(|part| {
            let bytes = part.len() + 1;
            (part, bytes)
        });
        let parts = member.transfer.cut(as_of, weighed.collect());
        let parts = parts.expect("the order is short");
        for part in parts {
            self.order.send(node, Said::Part(part));
        }
    }

    fn begin(&mut self, node: NodeId, at: usize, begin: Option<Begin<u64, State>>) {
        let forgotten = usize::from(self.planted == Planted::HeardForgotten);
        let member = self.members.get_mut(&node).unwrap();
        let (parts, heard) = match begin {
            None => return,
            Some(Begin::Founded { heard }) => {
                self.founded.push((member.incarnation, at));
                (Vec::new(), heard)
            }
            Some(Begin::Adopted { parts, heard }) => (parts, heard),
        };
        member.state = parts.concat();
        member.state.extend(heard.into_iter().skip(forgotten));
        self.records.get_mut(&member.incarnation).unwrap().known = Some(at);
    }

    /// Members that know the state have the same state at the same place, and nothing is kept
    /// beyond the limits.
    fn check(&mut self, node: NodeId) -> Checked {
        let member = &self.members[&node];
        if let Knowledge::Joining { heard, bytes } = &member.transfer.knowledge
            && (heard.len() > SMALL.heard || *bytes > SMALL.heard_bytes)
        {
            return Err(format!("{node} keeps {} messages", heard.len()));
        }
        if !member.transfer.is_known() {
            return Ok(());
        }
        let known = self.truth.entry(self.order.position(node));
        let known = known.or_insert_with(|| member.state.clone());
        if *known == member.state {
            return Ok(());
        }
        Err(format!(
            "{node} has {:?} at {}, another had {known:?}",
            member.state,
            self.order.position(node)
        ))
    }

    /// Nobody founded while somebody who knew was there.
    fn check_founders(&self) -> Checked {
        for (founder, at) in &self.founded {
            for (other, record) in &self.records {
                let was_there = record.begun <= *at && record.ended.is_none_or(|ended| ended > *at);
                let knew = record.known.is_some_and(|known| known < *at);
                if other != founder && was_there && knew {
                    return Err(format!(
                        "incarnation {founder} founds at {at} beside incarnation {other}"
                    ));
                }
            }
        }
        Ok(())
    }

    /// All is said and told.
    fn settle(&mut self) -> Checked {
        for _ in 0..10_000 {
            let nodes: Vec<NodeId> = self.members.keys().copied().collect();
            for node in nodes {
                self.order.sequence(node);
                self.step(node)?;
            }
            if self.order.is_drained() {
                break;
            }
        }
        for (node, member) in &self.members {
            if !member.transfer.is_known() {
                return Err(format!("{node} never knows the state"));
            }
            let knowing: BTreeSet<NodeId> = member.transfer.knowing().collect();
            if knowing != *self.order.group().members() {
                return Err(format!("{node} takes {knowing:?} for knowing"));
            }
            let mut partial = member.transfer.partial.values();
            if partial.any(|partial| !partial.contents.is_empty()) {
                return Err(format!("{node} keeps parts that nobody needs"));
            }
        }
        self.check_founders()
    }

    fn chaos(&mut self) -> Checked {
        for _ in 0..150 {
            let node = NodeId(1 + self.random.below(NODES.into()) as u32);
            let is_in = self.members.contains_key(&node);
            match self.random.below(100) {
                0..8 if !is_in => self.join(node),
                0..3 if is_in => self.depart(node),
                8..30 if is_in => {
                    self.messages += 1;
                    let said = Said::Message(self.messages);
                    self.order.send(node, said);
                }
                30..60 if is_in => drop(self.order.sequence(node)),
                60..100 if is_in => self.step(node)?,
                _ => {}
            }
        }
        Ok(())
    }
}

/// Runs a seed; answers how often a member gave up and how many adopted a state.
fn run(seed: u64, planted: Planted) -> Result<(u32, usize), String> {
    let mut world = World::new(seed, planted);
    world.chaos()?;
    world.settle()?;
    let known = world
        .records
        .values()
        .filter(|record| record.known.is_some());
    Ok((world.gave_up, known.count() - world.founded.len()))
}

#[test]
fn members_agree_whatever_happens() {
    let (mut gave_up, mut adopted) = (0, 0);
    for seed in 0..SEEDS {
        match run(seed, Planted::Nothing) {
            Ok((more, others)) => {
                gave_up += more;
                adopted += others;
            }
            Err(why) => panic!("seed {seed}: {why}"),
        }
    }
    assert!(
        gave_up > 100 && adopted > 5_000,
        "{gave_up} gave up, {adopted} adopted"
    );
}

/// A check that finds nothing proves nothing.
#[test]
fn planted_mistakes_are_found() {
    for planted in [
        Planted::HeardForgotten,
        Planted::SnapshotShort,
        Planted::AskLost,
        Planted::SenderSilent,
    ] {
        let found = (0..SEEDS).any(|seed| run(seed, planted).is_err());
        assert!(found, "{planted:?} was not found");
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Single steps of the membership layer, including those that seeded runs rarely reach.

use super::*;
use crate::detector::Detector;
use crate::fixture::*;
use crate::groups::Groups;
use crate::transport::Transport;
use crate::wire::NodeIdOrNone;

/// For the tests of whole clusters.
impl Membership {
    pub(crate) fn observe_round(&mut self, round: u64) -> bool {
        capture(|out| self.proposer.observe_round(round, out)).0
    }
}

const BASE: Option<ViewId> = Some(ViewId { number: 1, tag: 0 });

fn ballot(round: u64, proposer: u32) -> Ballot {
    let proposer = NodeIdOrNone(proposer);
    Ballot { round, proposer }
}

/// View 1 of five nodes, or a successor of it.
fn value(number: u64) -> Value {
    Value {
        id: ViewId { number, tag: 0 },
        base: BASE.filter(|_| number > 1),
        flush: 0,
        quorate: true,
        takes: None,
        members: (1..=5).map(|id| (member(id), number == 1)).collect(),
        departed: Vec::new(),
        groups: Groups::default().encode(),
    }
}

fn with_context<T>(config: &ActiveConfig, action: impl FnOnce(&mut Context) -> T) -> T {
    let (detector, transport) = (Detector::new(START), Transport::new(config.at(START)));
    let (result, _) = capture(|out| {
        action(&mut Context {
            peers: detector.peers(config.at(START), &transport),
            limits: Constraints::default(),
            out,
            messages: Vec::new(),
        })
    });
    result
}

/// Makes every view number durable at once.
fn skip_disk(node: &mut Membership) {
    node.state.storage.note_result(Ok(StateWrite {
        view_floor: u64::MAX,
        open: None,
        config: RememberedConfig::Nothing,
        half: None,
        serial: u64::MAX,
    }));
}

/// Runs a step on node 1, including its messages to itself.
fn step<T>(node: &mut Membership, action: impl FnOnce(&mut Membership, &mut Context) -> T) -> T {
    skip_disk(node);
    with_context(&config(1), |cx| {
        let result = action(node, cx);
        while let Some((to, message)) = cx.messages.pop() {
            assert!(to != NodeId(1) || node.handle_message(cx, to, message).is_none());
        }
        result
    })
}

fn receive(node: &mut Membership, from: u32, message: Message) -> Option<Transition> {
    step(node, |it, cx| it.handle_message(cx, NodeId(from), message))
}

fn in_first_view() -> Membership {
    in_view(value(1))
}

/// Nodes 1 and 2, after the others have left.
fn in_inquorate_view() -> Membership {
    let mut view = value(2);
    view.members.truncate(2);
    view.quorate = false;
    in_view(view)
}

fn in_view(value: Value) -> Membership {
    let mut node = Membership::new(config(1).at(START));
    let message = Message::Install { value };
    let Some(Transition::Install(decided)) = receive(&mut node, 2, message) else {
        panic!("the view is legal");
    };
    step(&mut node, |node, cx| node.install(cx, decided));
    node
}

/// Node 1 after all nodes have promised its ballot of round 10, with these pending values.
fn promised(pending: impl Fn(u32) -> Option<(Ballot, Value)>) -> Membership {
    let (mut node, all) = (in_first_view(), value(1).incarnations().collect());
    node.observe_round(9);
    step(&mut node, |it, cx| {
        it.proposer.begin(&it.state, &it.acceptor, cx, all)
    });
    for from in 2..=5 {
        let promise = Message::Promise {
            open: None,
            ballot: ballot(10, 1),
            base: BASE,
            received: 0,
            floor: 0,
            pending: pending(from),
        };
        receive(&mut node, from, promise);
    }
    node
}

#[test]
fn a_promise_is_never_taken_back() {
    let (mut node, high, higher) = (in_first_view(), ballot(70, 3), ballot(70, 4));
    for ballot in [high, ballot(69, 5), ballot(70, 2), higher] {
        let propose = Message::Propose {
            ballot,
            base: BASE,
            members: value(1).incarnations().collect(),
        };
        receive(&mut node, ballot.proposer.0, propose);
        assert_eq!(node.acceptor.promised(), ballot.max(high));
    }
    for ballot in [high, ballot(71, 4), higher] {
        let (from, value) = (ballot.proposer.0, value(2));
        receive(&mut node, from, Message::Accept { ballot, value });
        assert_eq!(node.pending().is_some(), ballot == higher, "{ballot:?}");
    }
}

#[test]
fn a_view_is_decided_when_all_targets_have_accepted() {
    let (mut node, ballot) = (promised(|_| None), ballot(10, 1));
    for from in 2..=4 {
        assert!(receive(&mut node, from, Message::Accepted { ballot }).is_none());
    }
    let result = receive(&mut node, 5, Message::Accepted { ballot });
    assert!(matches!(result, Some(Transition::Install(it)) if it.value.id.number == 2));
}

#[test]
fn the_value_of_the_latest_earlier_ballot_is_proposed_again() {
    let node = promised(|from| match from {
        3 => Some((ballot(1, 3), value(50))),
        4 => Some((ballot(1, 4), value(40))),
        _ => None,
    });
    assert_eq!(node.pending(), Some(&value(40)));
}

#[test]
fn a_view_with_a_wrong_group_table_evicts_and_trips_no_assertion() {
    let mut value = value(2);
    value.groups.push(0);
    let result = receive(&mut in_first_view(), 2, Message::Install { value });
    let expected = crate::event::Eviction::Diverged { view: 2 };
    assert!(matches!(result, Some(Transition::Evicted(why)) if why == expected));
}

#[test]
fn a_new_incarnation_forgets_its_ballots_but_not_the_view_floor_or_barred_nodes() {
    let mut node = promised(|_| None);
    node.waive_wait_for_all();
    node.bar(&[(NodeId(3), None)]);
    step(&mut node, |it, cx| it.restart(cx.peers.env(), cx.out));
    assert_eq!((node.state.view_id(), node.pending()), (None, None));
    assert!(!node.is_busy() && !node.state.skips_wait);
    assert_eq!(node.state.storage.floor(), 2);
    assert!(node.state.barred.contains(NodeId(3), member(3).boot));
}

/// Node 1 proposes a view with node 2, which promises. Returns the value of the second phase.
fn proposed_to_two(base: Option<ViewId>, pending: Option<Value>) -> Option<Value> {
    let mut node = in_inquorate_view();
    step(&mut node, |it, cx| {
        it.proposer
            .begin(&it.state, &it.acceptor, cx, vec![member(1), member(2)])
    });
    let promise = Message::Promise {
        open: None,
        ballot: ballot(1, 1),
        base,
        received: 0,
        floor: 0,
        pending: pending.map(|value| (ballot(0, 2), value)),
    };
    receive(&mut node, 2, promise);
    node.pending().cloned()
}

#[test]
fn the_promise_of_a_member_counts_only_once_it_has_installed_the_base() {
    assert_eq!(proposed_to_two(None, None), None);
    assert!(proposed_to_two(Some(value(2).id), None).is_some());
}

#[test]
fn a_ballot_without_quorum_adopts_no_quorate_value() {
    let base = Some(value(2).id);
    let proposed = proposed_to_two(base, Some(Value { base, ..value(3) }));
    assert!(!proposed.unwrap().quorate);
}

#[test]
fn the_tie_breaker_does_not_restore_the_quorum_of_an_inquorate_view() {
    let config = ActiveConfig::new(crate::Config {
        expected_votes: 4,
        ties: crate::Ties::Breaker(cmand_quorum::Breaker::Lowest),
        ..config(1).clone()
    });
    let half = [member(1), member(2)];
    let ground = |node: Membership| node.state.ground(&config, &half, node.state.leaving());
    assert!(ground(in_first_view()).unwrap().is_quorate());
    assert!(!ground(in_inquorate_view()).unwrap().is_quorate());
}

#[test]
fn a_joining_node_installs_no_view_older_than_one_that_it_has_accepted() {
    for (decided, is_installed) in [(2, false), (3, true), (4, true)] {
        let mut node = Membership::new(config(1).at(START));
        let accept = Message::Accept {
            ballot: Ballot::default(),
            value: value(3),
        };
        receive(&mut node, 2, accept);
        let value = value(decided);
        let result = receive(&mut node, 2, Message::Install { value }).unwrap();
        assert_eq!(matches!(result, Transition::Install(_)), is_installed);
    }
}

/// Five nodes in view 1, whose messages the test delivers. All commits are lost.
struct Five {
    nodes: BTreeMap<NodeId, (ActiveConfig, Membership)>,
    decided: Vec<Value>,
}

impl Five {
    fn new() -> Self {
        let node = |id| (config(id), Membership::new(config(id).at(START)));
        let mut five = Self {
            nodes: (1..=5).map(|id| (member(id).node, node(id))).collect(),
            decided: Vec::new(),
        };
        for id in (1..=5).map(NodeId) {
            let message = Message::Install { value: value(1) };
            five.step(id, |it, cx| it.handle_message(cx, id, message));
        }
        five.decided.clear();
        five
    }

    /// Returns the messages that the node sends, with sender and receiver.
    fn step(
        &mut self,
        id: NodeId,
        action: impl FnOnce(&mut Membership, &mut Context) -> Option<Transition>,
    ) -> Vec<(NodeId, (NodeId, Message))> {
        let (config, node) = self.nodes.get_mut(&id).unwrap();
        skip_disk(node);
        with_context(config, |cx| {
            if let Some(Transition::Install(decided)) = action(node, cx) {
                self.decided.push(decided.value.clone());
                node.install(cx, decided);
            }
            cx.messages.drain(..).map(|sent| (id, sent)).collect()
        })
    }

    /// Runs a ballot of the first member. Only `accepting` receive the second phase.
    fn ballot(&mut self, members: [u32; 3], accepting: &[u32]) {
        let mut targets = members.map(|id| self.nodes[&NodeId(id)].0.me()).to_vec();
        targets.sort_by_key(|it| it.node);
        let mut queue = self.step(NodeId(members[0]), |it, cx| {
            it.proposer.begin(&it.state, &it.acceptor, cx, targets);
            None
        });
        while let Some((from, (to, message))) = queue.pop() {
            let is_lost = matches!(message, Message::Commit { .. })
                || matches!(message, Message::Accept { .. }) && !accepting.contains(&to.0);
            if !is_lost {
                queue.extend(self.step(to, |it, cx| it.handle_message(cx, from, message)));
            }
        }
    }
}

#[test]
fn a_promise_that_is_lost_in_a_restart_does_not_give_a_view_two_successors() {
    let mut five = Five::new();
    five.ballot([4, 5, 3], &[4]);
    let (config, node) = five.nodes.get_mut(&NodeId(3)).unwrap();
    config.advance_incarnation();
    capture(|out| node.restart(config.at(START), out));
    // This ballot is lower than the one that node 3 has promised.
    five.ballot([1, 2, 3], &[1, 2, 3]);
    five.ballot([4, 5, 2], &[4, 5, 2]);
    let members = |view: &Value| Vec::from_iter(view.nodes().map(|it| it.0));
    assert_eq!(
        Vec::from_iter(five.decided.iter().map(members)),
        [[3, 4, 5]]
    );
}

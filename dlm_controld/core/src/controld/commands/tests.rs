// SPDX-License-Identifier: GPL-2.0-only
//! Runs among several cores whose own group delivers every message at once.

use std::collections::BTreeMap;
use std::collections::VecDeque;

use crate::Config;
use crate::Departure;
use crate::GroupView;
use crate::Instant;
use crate::runs::CommandError;

use super::*;

const REFRESH: &str = "lvm lvchange --refresh vg/lv";
const OTHERS: Targets = Targets {
    only: None,
    own: false,
};

#[derive(Default)]
struct Group {
    cores: BTreeMap<u32, Controld>,
    number: u64,
    sent: VecDeque<(u32, Message)>,
    /// The nodes that were told to run a command.
    ran: Vec<u32>,
}

impl Group {
    fn of_three() -> Self {
        let mut group = Self::default();
        for node in 1..=3 {
            group.join(node);
        }
        group
    }

    fn join(&mut self, node: u32) {
        let config = Config::new(NodeId(node));
        self.cores.insert(node, Controld::new(config));
        self.change(vec![NodeId(node)], vec![]);
    }

    fn depart(&mut self, node: u32) {
        self.cores.remove(&node);
        self.change(vec![], vec![(NodeId(node), Departure::NodeFailed)]);
    }

    fn change(&mut self, joined: Vec<NodeId>, departed: Vec<(NodeId, Departure)>) {
        self.number += 1;
        let view = GroupView {
            group: OWN_GROUP.into(),
            number: self.number,
            view: 1,
            members: self.cores.keys().copied().map(NodeId).collect(),
            joined,
            departed,
            lost: vec![],
        };
        self.all(|core, fx| core.handle_group(Instant(0), &view, fx));
        self.deliver();
    }

    fn all(&mut self, step: impl Fn(&mut Controld, &mut Vec<Effect>)) {
        for node in self.cores.keys().copied().collect::<Vec<_>>() {
            self.on(node, &step);
        }
    }

    fn on<T>(&mut self, node: u32, step: impl FnOnce(&mut Controld, &mut Vec<Effect>) -> T) -> T {
        let mut fx = Vec::new();
        let result = step(self.cores.get_mut(&node).unwrap(), &mut fx);
        for effect in fx {
            if let Effect::Send { message, .. } = effect {
                self.sent.push_back((node, message));
            } else if let Effect::Run { .. } = effect {
                self.ran.push(node);
            }
        }
        result
    }

    fn deliver(&mut self) {
        while let Some((from, message)) = self.sent.pop_front() {
            let (from, bytes) = (NodeId(from), message.encode());
            self.all(|core, fx| core.handle_message(Instant(0), OWN_GROUP, from, &bytes, fx));
        }
    }

    /// Starts run `a` on node 1, and returns the nodes that run the command.
    fn start(&mut self, line: &str, targets: Targets) -> Result<Vec<u32>, RunError> {
        self.on(1, |core, fx| core.start_run("a", line, targets, fx))?;
        self.deliver();
        Ok(std::mem::take(&mut self.ran))
    }

    fn finish(&mut self, node: u32, ok: bool) {
        self.on(node, |core, fx| core.handle_ran("a".into(), ok, fx));
        self.deliver();
    }

    /// The nodes that run `a` waits for, and those on which it failed.
    fn progress(&self) -> [Vec<u32>; 2] {
        let Progress { waiting, failed } = self.cores[&1].run_progress("a").unwrap();
        [waiting, failed].map(|nodes| nodes.iter().map(|node| node.0).collect())
    }
}

#[test]
fn the_asking_node_collects_the_results() {
    let mut group = Group::of_three();
    assert_eq!(group.start(REFRESH, OTHERS), Ok(vec![2, 3]));
    group.finish(3, false);
    assert_eq!(group.progress(), [vec![2], vec![3]]);
    group.finish(2, true);
    assert_eq!(group.progress(), [vec![], vec![3]]);
    assert_eq!(group.cores[&2].run_progress("a"), None);
}

#[test]
fn only_the_targets_run_the_command() {
    for (only, own, expected) in [
        (None, true, Ok(vec![1, 2, 3])),
        (Some(3), true, Ok(vec![3])),
        (Some(1), false, Ok(vec![])),
        (Some(4), true, Err(RunError::Absent(NodeId(4)))),
    ] {
        let only = only.map(NodeId);
        assert_eq!(
            Group::of_three().start(REFRESH, Targets { only, own }),
            expected
        );
    }
}

#[test]
fn nodes_that_depart_or_join_later_are_not_waited_for() {
    let mut group = Group::of_three();
    group.start(REFRESH, OTHERS).unwrap();
    group.depart(3);
    group.join(3);
    assert_eq!(group.progress(), [vec![2], vec![]]);
}

#[test]
fn sender_and_receiver_both_refuse_other_commands() {
    let mut group = Group::of_three();
    let refused = group.start("lvm version", OTHERS);
    assert_eq!(refused, Err(CommandError::NotAllowed.into()));
    group
        .on(1, |core, fx| core.start_run("a", REFRESH, OTHERS, fx))
        .unwrap();
    let Some((_, Message::Run { command, .. })) = group.sent.front_mut() else {
        panic!("{:?}", group.sent);
    };
    *command = "lvm version".into();
    group.deliver();
    assert!(group.ran.is_empty());
    assert_eq!(group.progress(), [vec![], vec![2, 3]]);
}

#[test]
fn uncollected_results_do_not_pile_up() {
    let mut group = Group::of_three();
    for id in 0..1000 {
        let started = group.on(1, |core, fx| {
            core.start_run(&id.to_string(), REFRESH, OTHERS, fx)
        });
        started.unwrap();
    }
    assert!(group.cores[&1].run_progress("0").is_none());
    assert!(group.cores[&1].run_progress("999").is_some());
}

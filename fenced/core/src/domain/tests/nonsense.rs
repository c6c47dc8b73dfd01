// SPDX-License-Identifier: GPL-2.0-only
//! Inputs in an order and with contents that no cmand and no daemon would give: none of them trips
//! an assertion. All numbers are small, so that they often fit by chance.

use super::*;
use crate::victim::Reason;
use crate::wire::Snapshot;

struct Dice(kit::Random);

impl Dice {
    fn below(&mut self, bound: u64) -> u64 {
        self.0.below(bound)
    }

    fn node(&mut self) -> NodeId {
        NodeId(1 + self.below(4) as u32)
    }

    fn some<T>(&mut self, mut one: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..self.below(4)).map(|_| one(self)).collect()
    }

    fn member(&mut self) -> Member {
        Member {
            node: self.node(),
            incarnation: Incarnation(self.below(3)),
            boot: BootId([self.below(3) as u8; 16]),
        }
    }

    fn victim(&mut self) -> Victim {
        let member = self.member();
        Victim {
            incarnation: Some(member.incarnation),
            boot_id: Some(member.boot),
            view: self.below(3),
            reason: Reason::Failed,
            place: Place::default(),
            is_fenced: self.below(4) == 0,
            first_reason: None,
        }
    }

    fn record(&mut self) -> Record {
        let member = self.member();
        Record {
            how: How::Agent,
            by: member.node,
            at: 0,
            ended: Some(member.incarnation),
            boot_id: Some(member.boot),
            method: None,
            cut_off: (self.below(4) == 0).then_some(CutOff::Fenced),
            took_ms: None,
            place: Place {
                view: self.below(3),
                ..Place::default()
            },
        }
    }

    fn contents(&mut self, run: u64) -> Contents {
        let run_by = |by| Run {
            id: RunId { by, number: run },
            limit_ms: 5000,
        };
        Contents {
            victims: self.some(|dice| (dice.node(), dice.victim())),
            history: self.some(|dice| (dice.node(), dice.record())),
            runs: self.some(|dice| (dice.node(), run_by(dice.node()))),
            ..Contents::default()
        }
    }

    fn view(&mut self) -> View {
        View {
            number: self.below(3),
            tag: 0,
            members: self.some(Self::member),
            joined: self.some(Self::node),
            departed: self.some(|dice| Departed {
                member: dice.member(),
                why: Departure::NodeFailed,
                fenced: None,
            }),
            quorate: self.below(4) > 0,
        }
    }

    fn group(&mut self) -> GroupView {
        GroupView {
            group: String::new(),
            number: self.below(3),
            view: self.below(3),
            members: self.some(Self::node),
            joined: self.some(Self::node),
            departed: self.some(|dice| (dice.node(), Departure::Left)),
            lost: Vec::new(),
        }
    }

    fn message(&mut self, run: u64) -> Message {
        let node = self.node();
        match self.below(6) {
            0 => Message::Ask {},
            1 => Message::Snapshot(Snapshot {
                group_view: self.below(3),
                content: self.contents(run),
            }),
            2 => Message::Recall {
                content: self.contents(run),
                is_last: true,
            },
            3 => Message::Done {
                node,
                victim: self.victim(),
                record: self.record(),
            },
            4 => Message::Begin {
                node,
                run,
                limit_ms: 5000,
                instead_of: None,
                doing: String::new(),
            },
            _ => accuse(node.0),
        }
    }

    fn tie(&mut self) -> Option<Tie> {
        let member = self.member();
        let tie = Tie {
            view: self.below(2),
            tag: 0,
            node: member.node,
            incarnation: Some(member.incarnation),
            boot_id: Some(member.boot),
            preferred: None,
            is_agreed: None,
            postponed_ms: 0,
            early_ms: 0,
            has_exited: false,
        };
        (self.below(2) == 0).then_some(tie)
    }
}

#[test]
fn no_input_trips_an_assertion() {
    let (bus, mut agents) = (Bus::new(), 0);
    for seed in 0..1000 {
        let (mut dice, mut domain) = (Dice(kit::Random::new(seed)), Domain::new(bus.config(N1)));
        let (mut now, mut said) = (Instant(0), Vec::new());
        for _ in 0..200 {
            now = now.after(dice.below(2000));
            let (node, run, mut all) = (dice.node(), domain.operations.last_number, Vec::new());
            let fx = &mut all;
            match dice.below(12) {
                0 => domain.handle_view(now, dice.view(), fx),
                1 => domain.handle_group(now, &dice.group(), fx),
                2 => domain.handle_quorum(now, dice.below(4) > 0, fx),
                3 => domain.handle_tie(now, dice.tie(), fx),
                4 => domain.handle_agent(now, node, run, Ok(bus.success), 0, fx),
                5 => domain.handle_agent(now, node, run, Err(String::new()), 0, fx),
                6 | 7 => domain.handle_begin(now, node, run, (5000, String::new()), fx),
                8 | 9 => domain.handle_message(now, node, dice.message(run), fx),
                _ => match said.pop() {
                    Some(message) => domain.handle_message(now, N1, message, fx),
                    None => domain.handle_timeout(now, fx),
                },
            }
            for effect in all {
                if let Effect::Send(message) = effect {
                    said.push(message);
                } else if let Effect::Fence { is_tie: false, .. } = effect {
                    agents += 1;
                }
            }
        }
    }
    assert!(agents > 100, "only {agents} runs against victims began");
}

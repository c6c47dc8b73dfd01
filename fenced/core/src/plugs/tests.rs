// SPDX-License-Identifier: GPL-2.0-only
//! The daemon of n1 in a cluster of three. Only n3 has methods: a controller, and then a PDU.

use super::*;
use crate::domain::tests::lowest_of_three;

const N3: NodeId = NodeId(3);

struct Lab {
    plugs: Plugs,
    domain: Domain,
    now: Instant,
    outputs: Vec<Output>,
}

fn switch(method: &str) -> Switch {
    Switch {
        node: N3,
        method: method.into(),
    }
}

impl Lab {
    /// n3 has just joined.
    fn new() -> Self {
        let mut domain = lowest_of_three();
        let mut config = domain.config().clone();
        for (index, name) in (0..).zip(["bmc", "pdu"]) {
            config.readable.insert(
                switch(name),
                Readable {
                    index,
                    asks_early: index == 0,
                    target: String::new(),
                },
            );
        }
        domain.reconfigure(Instant(0), config, &mut Vec::new());
        let mut lab = Self {
            plugs: Plugs::default(),
            domain,
            now: Instant(0),
            outputs: Vec::new(),
        };
        lab.advance(0);
        lab
    }

    fn trusted() -> Self {
        let mut lab = Self::new();
        lab.answer(Outcome::Success);
        lab.advance(60_000);
        lab
    }

    fn advance(&mut self, ms: u64) {
        self.now = self.now.after(ms);
        let outputs = self.plugs.poll(self.now, &mut self.domain, &mut Vec::new());
        self.outputs.extend(outputs);
        assert!(
            self.plugs
                .next_timeout(&self.domain)
                .is_none_or(|due| due > self.now)
        );
    }

    fn feed(&mut self, input: Input) {
        let outputs = self.plugs.handle(self.now, input, &mut self.domain);
        self.outputs.extend(outputs);
        self.advance(0);
    }

    /// Answers the one open question.
    #[track_caller]
    fn answer(&mut self, outcome: Outcome) {
        assert_eq!(
            std::mem::take(&mut self.outputs),
            [Output::Read(switch("bmc"))]
        );
        self.feed(Input::Read(switch("bmc"), vec![outcome]));
    }

    fn check(&mut self, outcome: Outcome, took_ms: u64) {
        self.feed(Input::Checked {
            switch: switch("bmc"),
            outcome,
            took_ms,
        });
    }

    /// Pushes a configuration in which the controller has this target.
    fn push(&mut self, target: &str) {
        let mut config = self.domain.config().clone();
        config.readable.get_mut(&switch("bmc")).unwrap().target = target.into();
        self.plugs
            .note_reconfigured(self.now, self.domain.config(), &config);
        self.domain.reconfigure(self.now, config, &mut Vec::new());
    }

    fn rank(&self) -> Rank {
        self.plugs.rank(self.now, &switch("bmc"))
    }

    fn asks_when_late(mut self) -> bool {
        self.outputs.clear();
        self.feed(Input::Late(vec![N3]));
        self.advance(SPACING_MS);
        self.outputs.contains(&Output::Read(switch("bmc")))
    }
}

#[test]
fn an_off_for_a_late_member_is_reported_and_its_method_goes_first() {
    let mut lab = Lab::trusted();
    lab.feed(Input::Late(vec![N3]));
    lab.answer(Outcome::Off);
    assert_eq!(
        (&lab.outputs[0], lab.rank()),
        (&Output::ReportOff(N3), Rank::SaidOff)
    );
}

#[test]
fn an_off_that_arrives_after_the_next_heartbeat_is_not_reported() {
    let mut lab = Lab::trusted();
    lab.feed(Input::Late(vec![N3]));
    lab.feed(Input::Late(vec![]));
    lab.answer(Outcome::Off);
    assert!(matches!(lab.outputs[..], [Output::Probe(..)]) && lab.rank() == Rank::Usual);
}

#[test]
fn only_a_method_whose_last_check_promptly_said_on_is_asked_early() {
    assert!(Lab::trusted().asks_when_late());
    let bad = [
        (Outcome::Success, PROMPT_MS + 1),
        (Outcome::Failure(String::new()), 1),
        (Outcome::Off, 1),
    ];
    for (outcome, took_ms) in bad {
        let mut at_join = Lab::new();
        at_join.advance(took_ms);
        at_join.answer(outcome.clone());
        assert!(!at_join.asks_when_late(), "{outcome:?}");
        let mut later = Lab::trusted();
        later.check(outcome.clone(), took_ms);
        if outcome == Outcome::Off {
            later.answer(Outcome::Off);
            later.feed(Input::Probed(switch("bmc"), false));
        }
        assert!(!later.asks_when_late(), "{outcome:?}");
    }
}

#[test]
fn a_repaired_device_is_trusted_again_after_its_next_periodic_check() {
    let mut lab = Lab::new();
    lab.answer(Outcome::Failure("wrong password".into()));
    lab.advance(600_000);
    assert_eq!(lab.outputs, [], "a failure is not repeated");
    lab.check(Outcome::Success, 100);
    lab.answer(Outcome::Success);
    assert!(lab.asks_when_late());
}

#[test]
fn a_device_gets_one_question_at_a_time_and_goes_last_if_it_is_silent() {
    let mut lab = Lab::trusted();
    lab.feed(Input::Late(vec![N3]));
    lab.answer(Outcome::Success);
    lab.advance(SPACING_MS - 1);
    assert_eq!(lab.outputs, []);
    lab.advance(1);
    lab.advance(SILENT_MS - 1);
    assert_eq!(lab.rank(), Rank::Usual);
    lab.advance(60_000);
    assert_eq!((lab.outputs.len(), lab.rank()), (1, Rank::Silent));
}

#[test]
fn a_method_is_wrong_from_an_off_that_the_node_survives_until_an_on() {
    let mut lab = Lab::trusted();
    lab.check(Outcome::Off, 100);
    lab.answer(Outcome::Off);
    assert!(matches!(lab.outputs.remove(0), Output::Probe(..)));
    assert_eq!(lab.plugs.wrong().count(), 0);
    lab.feed(Input::Probed(switch("bmc"), true));
    lab.advance(RECHECK_MS);
    lab.answer(Outcome::Failure(String::new()));
    assert!(lab.plugs.wrong().eq([&switch("bmc")]));
    lab.advance(RECHECK_MS);
    lab.answer(Outcome::Success);
    assert_eq!(lab.plugs.wrong().count(), 0);
}

#[test]
fn an_answer_from_before_a_push_says_nothing_about_the_new_plug() {
    let mut lab = Lab::new();
    lab.push("");
    lab.answer(Outcome::Success);
    lab.answer(Outcome::Off);
    assert!(!lab.asks_when_late());
}

#[test]
fn the_other_daemons_hear_of_a_wrong_plug_and_only_a_push_that_changes_it_clears_it() {
    let mut lab = Lab::trusted();
    lab.feed(Input::Suspected(switch("bmc")));
    lab.answer(Outcome::Off);
    assert_eq!(lab.plugs.take_announcements(), []);
    lab.feed(Input::Probed(switch("bmc"), true));
    assert_eq!(lab.plugs.take_announcements(), [switch("bmc")]);
    lab.push("");
    assert_eq!(lab.plugs.wrong().count(), 1);
    lab.push("another host");
    assert_eq!(lab.plugs.wrong().count(), 0);
}

// SPDX-License-Identifier: GPL-2.0-only
//! Sequences against scripted devices. Each agent takes a second, and has a timeout of five.

use super::Role::*;
use super::*;

const ONE: &[Role] = &[PowerOff, PowerOn];
const TWO: &[Role] = &[PowerOff, PowerOff, Confirm, Confirm, PowerOn, PowerOn];

fn method(index: u32, roles: &[Role]) -> Method {
    let step = |role: &Role| Step {
        role: *role,
        timeout_ms: 5000,
        label: format!("{role:?}"),
    };
    Method {
        index,
        name: format!("m{index}"),
        end: Ok(End::Boot),
        steps: roles.iter().map(step).collect(),
        attempts: 1,
        timeout_ms: None,
        may_resume: false,
        confirms_all_supplies: roles.contains(&Confirm),
        is_watchdog: false,
    }
}

#[derive(Default)]
struct Trace {
    tasks: Vec<Task>,
    notices: String,
    took_ms: u64,
}

impl Trace {
    /// `answer` gets each task and the time. Without an answer, agents work and the node is silent.
    fn of(methods: Vec<Method>, mut answer: impl FnMut(&Task, u64) -> Option<Outcome>) -> Self {
        let mut sequence = Sequence::new(NodeId(2), methods.clone());
        let mut trace = Self::default();
        let mut outcome = Outcome::Success;
        while !matches!(trace.tasks.last(), Some(Task::Finish(_))) {
            assert!(trace.tasks.len() < 100);
            let (notices, task) = sequence.advance(Instant(trace.took_ms), outcome);
            trace.notices += &format!("{notices:?}");
            let usual = match task {
                Task::Run { at, timeout_ms } => {
                    trace.took_ms += timeout_ms.min(1000);
                    match methods[at.method as usize].steps[at.step].role {
                        Confirm => Outcome::Off,
                        PowerOff | Fence | Restore => Outcome::Success,
                        PowerOn => panic!("the on is not a step"),
                    }
                }
                Task::Pause(ms) => {
                    trace.took_ms += ms;
                    Outcome::Success
                }
                Task::Probe => Outcome::Off,
                Task::Announce { .. } | Task::Watchdog(_) | Task::Finish(_) => Outcome::Success,
            };
            outcome = answer(&task, trace.took_ms).unwrap_or(usual);
            trace.tasks.push(task);
        }
        trace
    }

    fn result(&self) -> Result<u32, String> {
        let Some(Task::Finish(result)) = self.tasks.last().cloned() else {
            unreachable!()
        };
        result.map(|done| done.success.method)
    }

    fn announced_s(&self) -> Vec<u64> {
        let limit = |task: &Task| {
            if let Task::Announce { limit_ms, .. } = task {
                Some(limit_ms / 1000)
            } else {
                None
            }
        };
        self.tasks.iter().filter_map(limit).collect()
    }
}

fn failing(task: &Task, _: u64) -> Option<Outcome> {
    matches!(task, Task::Run { .. }).then(|| Outcome::Failure("no".into()))
}

#[test]
fn the_off_of_one_device_is_believed() {
    let trace = Trace::of(vec![method(0, ONE)], |_, _| None);
    assert_eq!((trace.result(), trace.took_ms), (Ok(0), 1000));
    assert_eq!(trace.announced_s(), [5]);
    let places =
        ["SwitchingOff(", "Succeeded", "(Off("].map(|word| trace.notices.find(word).unwrap());
    assert!(places.is_sorted(), "{}", trace.notices);
}

#[test]
fn several_devices_are_read_until_they_are_off() {
    let acts_at = |at_ms| {
        Trace::of(vec![method(0, TWO)], move |task, now_ms| {
            (matches!(task, Task::Run { .. }) && now_ms < at_ms).then_some(Outcome::Success)
        })
    };
    assert_eq!(acts_at(6000).result(), Ok(0));
    assert_eq!(acts_at(6000).announced_s(), [5, 15]);
    assert!(
        acts_at(99_000)
            .result()
            .unwrap_err()
            .contains("still reports on")
    );
    assert!(acts_at(99_000).took_ms <= 20_000);
}

#[test]
fn only_an_on_that_the_method_would_notice_may_come_from_another_node() {
    for (roles, is_transferable) in [
        (ONE, true),
        (TWO, true),
        (&[PowerOff, PowerOff, PowerOn], false),
    ] {
        let trace = Trace::of(vec![method(0, roles)], |_, _| None);
        assert!(
            trace
                .notices
                .contains(&format!("is_transferable: {is_transferable}"))
        );
    }
}

#[test]
fn a_node_that_answers_refutes_the_method_and_the_next_one_is_tried() {
    let mut lives = vec![Outcome::Success];
    let methods = vec![method(0, ONE), method(1, ONE)];
    let trace = Trace::of(methods, |task, _| lives.pop_if(|_| *task == Task::Probe));
    assert_eq!(trace.result(), Ok(1));
    assert!(
        trace.notices.contains("Refuted(NodeId(2), 0)"),
        "{}",
        trace.notices
    );
    assert_eq!(
        trace.notices.matches("(Off(").count(),
        2,
        "each is switched on again"
    );
}

#[test]
fn a_method_is_tried_as_often_and_as_long_as_it_may() {
    let trace = |attempts, timeout_ms| {
        Trace::of(
            vec![Method {
                attempts,
                timeout_ms,
                ..method(0, ONE)
            }],
            failing,
        )
    };
    let error = "method m0: 2 attempts failed, the last with: PowerOff: no";
    assert_eq!(trace(2, None).result(), Err(error.to_owned()));
    assert_eq!(
        trace(2, None).announced_s(),
        [5, 5],
        "a retry has the whole timeout"
    );
    assert_eq!(trace(9, Some(4000)).announced_s(), [4, 2]);
}

#[test]
fn no_agent_starts_without_its_announcement() {
    let refused = |task: &Task, _| {
        matches!(task, Task::Announce { .. }).then(|| Outcome::Failure("taken over".into()))
    };
    let trace = Trace::of(vec![method(0, ONE), method(1, ONE)], refused);
    assert_eq!(
        (trace.result(), trace.tasks.len()),
        (Err("taken over".to_owned()), 2)
    );
    assert!(!trace.notices.contains("SwitchingOff"));
}

#[test]
fn a_failed_restore_does_not_undo_the_fencing() {
    let restore_fails = |task: &Task, now_ms| failing(task, now_ms).filter(|_| now_ms > 1000);
    let trace = Trace::of(vec![method(0, &[PowerOff, Restore])], restore_fails);
    assert_eq!(trace.result(), Ok(0));
    assert!(trace.notices.contains("NotRestored"));
}

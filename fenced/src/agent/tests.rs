// SPDX-License-Identifier: GPL-2.0-only
//! Runs with programs of the system in place of agents.

use std::collections::VecDeque;
use std::time::Duration;

use cluster_rt::config::Options;
use fence_agent::Course;
use fence_agent::Delay;
use fence_agent::Metadata;
use fence_agent::Method;
use fenced_core::Success;

use super::*;

/// A method whose only device ends as a program of the system does.
fn method(name: &str, agent: &str) -> Method {
    let call = AgentCall {
        source: None,
        helpers: None,
        device: "test".into(),
        agent: agent.into(),
        options: Options::default(),
        timeout: Duration::from_secs(20),
    };
    Method {
        name: name.into(),
        calls: vec![(call, Some(Action::Off))],
        attempts: 1,
        timeout: None,
        delay: Delay::default(),
    }
}

/// The course of a run without a delay, with nothing known of agents.
fn at_once(methods: &[Method]) -> (Duration, Vec<Level>) {
    let course = Course::new(Purpose::Victim, methods, &BTreeMap::new());
    (Duration::ZERO, course.levels)
}

async fn run(purpose: Purpose, methods: &[Method], probe: &Probe) -> Result<Done, String> {
    let san = "<resource-agent><actions><action name=\"off\"/><action name=\"on\"/></actions>\
               </resource-agent>";
    let known = BTreeMap::from([("echo".to_owned(), Metadata::parse(san).unwrap())]);
    let course = Course::new(purpose, methods, &known);
    let mut agents = Agents::new(probe.cmand.clone(), Path::new("/s"));
    agents.fence(
        purpose,
        (probe.node, None),
        "n2".into(),
        1,
        (Duration::ZERO, course.levels),
    );
    loop {
        let report = agents.next().await.unwrap();
        if let Report::Begin { permit, .. } = report {
            permit.give(Instant::now());
        } else if let Report::Ended { result, .. } = report {
            return result;
        }
    }
}

fn done(name: &str, method: u32) -> Done {
    let cut_off = None;
    Done {
        name: name.into(),
        success: Success { method, cut_off },
        failures: Vec::new(),
    }
}

/// Without what the methods before said.
fn bare(result: Result<Done, String>) -> Result<Done, String> {
    let failures = Vec::new();
    result.map(|done| Done { failures, ..done })
}

/// A cmand that answers questions whether a node lives, in this order, then always no.
fn cmand(alive: &[bool]) -> Cmand {
    let (cmand, mut queries) = Cmand::new();
    let mut answers = VecDeque::from(alive.to_vec());
    tokio::spawn(async move {
        while let Some((_, answer)) = queries.recv().await {
            let alive = answers.pop_front().unwrap_or(false);
            let _ = answer.send(Ok(cmand_client::Reply::Alive(alive)));
        }
    });
    cmand
}

fn probe(cmand: Cmand) -> Probe {
    Probe {
        cmand,
        node: NodeId(2),
        boot_id: None,
    }
}

#[tokio::test]
async fn an_agent_is_not_believed_while_the_node_lives() {
    let both = [method("first", "true"), method("second", "true")];
    let one_lie = probe(cmand(&[true]));
    let result = run(Purpose::Victim, &both, &one_lie).await;
    let said = &result.as_ref().unwrap().failures;
    assert!(
        said[0].contains("method first: the agent reported success"),
        "{said:?}"
    );
    assert_eq!(bare(result), Ok(done("second", 1)));
    let lies = probe(cmand(&[true, true]));
    let error = run(Purpose::Victim, &both, &lies).await.unwrap_err();
    assert!(
        error.contains("method second: the agent reported success, but"),
        "{error}"
    );
    let gone = probe(Cmand::new().0);
    let error = run(Purpose::Victim, &both, &gone).await.unwrap_err();
    assert!(error.contains("the liveness probe failed"), "{error}");
}

#[tokio::test]
async fn the_next_method_is_tried_and_every_failure_told() {
    let silent = probe(cmand(&[]));
    let (bad, good) = (method("first", "false"), method("second", "true"));
    let both = [bad.clone(), good];
    assert_eq!(
        bare(run(Purpose::Victim, &both, &silent).await),
        Ok(done("second", 1))
    );
    let error = run(Purpose::Victim, &[bad], &silent).await.unwrap_err();
    assert!(
        error.contains("method first: device test: agent false"),
        "{error}"
    );
    let error = run(Purpose::Victim, &[], &silent).await.unwrap_err();
    assert!(error.contains("no fence method"), "{error}");
}

#[tokio::test]
async fn only_power_decides_a_tie() {
    let silent = probe(cmand(&[]));
    let both = [method("san", "echo"), method("power", "true")];
    let result = run(Purpose::Victim, &both, &silent).await;
    assert_eq!(result.map(|done| done.name), Ok("san".to_owned()));
    let result = run(Purpose::Tie, &both, &silent).await;
    assert_eq!(bare(result), Ok(done("power", 1)));
    let result = run(Purpose::Tie, &both[..1], &silent).await;
    let error = result.unwrap_err();
    assert!(error.contains("only power fencing resolves"), "{error}");
}

#[tokio::test]
async fn a_run_for_a_tie_leaves_that_against_a_victim_alone() {
    let mut agents = Agents::new(cmand(&[]), Path::new("/s"));
    for (purpose, node, run) in [(Purpose::Victim, 2, 1), (Purpose::Tie, 3, 2)] {
        let methods = vec![method("m", "cat")];
        agents.fence(
            purpose,
            (NodeId(node), None),
            "n".into(),
            run,
            at_once(&methods),
        );
    }
    assert!(
        agents.operations.wait(NodeId(2)).is_some() && agents.operations.wait(NodeId(3)).is_some()
    );
    assert!(!agents.operations.cancel(Purpose::Tie, NodeId(2)));
    assert!(
        agents.operations.cancel(Purpose::Tie, NodeId(3))
            && agents.operations.wait(NodeId(2)).is_some()
    );
}

#[tokio::test]
async fn a_spared_node_has_no_run_and_nothing_is_reported_of_it() {
    let mut agents = Agents::new(cmand(&[]), Path::new("/s"));
    agents.fence(
        Purpose::Victim,
        (NodeId(2), None),
        "n2".into(),
        1,
        at_once(&[method("m", "cat")]),
    );
    assert!(!agents.operations.cancel(Purpose::Victim, NodeId(3)));
    assert!(agents.operations.wait(NodeId(2)).is_some() && agents.operations.remove(2).is_none());
    assert!(
        agents.operations.cancel(Purpose::Victim, NodeId(2))
            && !agents.operations.cancel(Purpose::Victim, NodeId(2))
    );
    assert!(agents.operations.is_empty());
    agents.fence(
        Purpose::Victim,
        (NodeId(3), None),
        "n3".into(),
        2,
        at_once(&[method("m", "true")]),
    );
    loop {
        match agents.next().await.unwrap() {
            Report::Begin { node, permit, .. } => {
                if node == NodeId(3) {
                    permit.give(Instant::now());
                }
            }
            Report::Ended { node, run, result } => {
                assert_eq!((node, run, result), (NodeId(3), 2, Ok(done("m", 0))));
                break;
            }
            Report::Input(_) => {}
            Report::Device { .. }
            | Report::Restored { .. }
            | Report::Status { .. }
            | Report::Planned { .. }
            | Report::Storage(..)
            | Report::Probed { .. }
            | Report::Settings { .. }
            | Report::Tested { .. }
            | Report::Validated { .. }
            | Report::Unfenced { .. } => {
                panic!("no device is watched, and nobody asks")
            }
        }
    }
}

#[tokio::test]
async fn an_agent_starts_when_it_may_and_not_on_an_old_word() {
    let mut agents = Agents::new(cmand(&[]), Path::new("/s"));
    let methods = vec![method("m", "true")];
    let victim = (NodeId(2), None);
    agents.fence(Purpose::Victim, victim, "n2".into(), 1, at_once(&methods));
    let mut next = async || loop {
        match agents.next().await {
            Some(Report::Begin { permit, .. }) => break Ok(permit),
            Some(Report::Ended { result, .. }) => break Err(result),
            Some(Report::Input(_)) => {}
            other => panic!("{other:?}"),
        }
    };
    // It was stopped for long between the word and the start.
    let old = Instant::now()
        .checked_sub(crate::permit::PERMIT_AGE)
        .unwrap();
    next().await.unwrap().give(old);
    // A time in the future stays fresh however long the host stalls.
    let fresh = Instant::now() + Duration::from_secs(3600);
    next().await.unwrap().give(fresh);
    assert_eq!(next().await.unwrap_err(), Ok(done("m", 0)));
    agents.fence(Purpose::Victim, victim, "n2".into(), 2, at_once(&methods));
    let Some(Report::Begin { permit, .. }) = agents.next().await else {
        panic!("it asks")
    };
    drop(permit);
    let Some(Report::Ended { result, .. }) = agents.next().await else {
        panic!("it ends")
    };
    assert!(result.unwrap_err().contains("another fence daemon"));
}

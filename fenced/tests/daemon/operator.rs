// SPDX-License-Identifier: GPL-2.0-only
//! An operator's statements about victims, and when they are not believed.

use cmand_client::Event;
use cmand_client::NodeId;

use crate::lab::Lab;
use crate::lab::place;
use crate::lab::refused;

#[tokio::test]
async fn a_failing_agent_keeps_the_victim_until_an_operator_speaks() {
    let dir = place();
    std::fs::write(dir.join("agent.exit"), "1").unwrap();
    let mut lab = Lab::begin(&dir).await;
    lab.fail(2, &[1, 3], &[2]).await;
    let acknowledge = fenced_client::Request::Acknowledge {
        node: NodeId(2),
        alive: None,
    };
    lab.ask(&acknowledge).await;
    let message = lab.cmand.relay_command().await;
    assert!(message.contains("acknowledge"), "not done: {message}");
    lab.until(2, &[]).await;
}

#[tokio::test]
async fn a_victim_that_runs_is_acknowledged_only_by_its_name() {
    let dir = place();
    std::fs::write(dir.join("agent.exit"), "1").unwrap();
    let mut lab = Lab::begin(&dir).await;
    let accuse = fenced_client::Request::Fence {
        node: NodeId(2),
        boot_id: None,
        reason: "test".into(),
    };
    lab.ask(&accuse).await;
    lab.cmand.relay().await;
    lab.until(1, &[2]).await;
    let acknowledge = |alive: Option<&str>| fenced_client::Request::Acknowledge {
        node: NodeId(2),
        alive: alive.map(str::to_owned),
    };
    for alive in [None, Some(""), Some("n3"), Some("absolutely")] {
        lab.ask(&acknowledge(alive)).await;
        let refusal = refused(&mut lab.client).await;
        assert!(
            refusal.contains("(n2) is a running member of the cluster"),
            "{refusal}"
        );
    }
    lab.ask(&acknowledge(Some("n2"))).await;
    let message = lab.cmand.relay_command().await;
    assert!(message.contains("acknowledge"), "{message}");
    lab.until(1, &[]).await;
}

#[tokio::test]
async fn a_victim_in_no_view_that_answers_heartbeats_is_acknowledged_only_by_its_name() {
    let dir = place();
    std::fs::write(dir.join("agent.exit"), "1").unwrap();
    let mut lab = Lab::begin(&dir).await;
    lab.fail(2, &[1, 3], &[2]).await;
    let acknowledge = |alive: Option<&str>| fenced_client::Request::Acknowledge {
        node: NodeId(2),
        alive: alive.map(str::to_owned),
    };
    lab.cmand.let_live(2);
    for alive in [None, Some("n3")] {
        lab.ask(&acknowledge(alive)).await;
        let refusal = tokio::select! {
            refusal = refused(&mut lab.client) => refusal,
            request = lab.cmand.request() => panic!("{request:?}"),
        };
        assert!(
            refusal.contains("(n2) answers heartbeats, so it is running"),
            "{refusal}"
        );
    }
    assert_eq!(lab.cmand.lives(), 0, "it was asked each time");
    lab.ask(&acknowledge(None)).await;
    let message = lab.cmand.relay_command().await;
    assert!(message.contains("acknowledge"), "{message}");
    lab.until(2, &[]).await;
}

#[tokio::test]
async fn a_command_that_is_refused_without_quorum_does_nothing_after_the_repair() {
    let dir = place();
    let mut lab = Lab::begin(&dir).await;
    let quorum = |quorate| Event::Quorum {
        quorate,
        reason: String::new(),
    };
    let fence = |node| fenced_client::Request::Fence {
        node: NodeId(node),
        boot_id: None,
        reason: "test".into(),
    };
    // The partition is noticed only after the command has arrived.
    let mut operator = fenced_client::connect(&dir.join("fenced.sock")).await;
    let operator = operator.as_mut().unwrap();
    operator.0.send(&fence(2)).await.unwrap();
    let queued = lab.cmand.held().await;
    lab.cmand.say(quorum(false));
    let refusal = refused(operator).await;
    assert!(
        refusal.contains("inquorate, so nothing was done"),
        "{refusal}"
    );
    lab.cmand.say(quorum(true));
    lab.cmand.say(queued);
    operator.0.send(&fence(3)).await.unwrap();
    lab.cmand.relay().await;
    let accusation = lab.cmand.held().await;
    let why = fenced_client::Request::Why { node: NodeId(3) };
    let fenced_client::Reply::Why(why) = lab.answer(why).await else {
        panic!("another reply")
    };
    assert!(why.victim && why.unagreed && why.doing.starts_with(fenced_client::UNAGREED));
    lab.cmand.say(accusation);
    lab.until(1, &[3]).await;
}

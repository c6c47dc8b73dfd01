// SPDX-License-Identifier: GPL-2.0-only
//! How a node becomes a victim, is fenced, and is cleared.

use cmand_client::Event;
use cmand_client::NodeId;

use crate::lab::Lab;
use crate::lab::member;
use crate::lab::place;
use crate::lab::reconfigure;
use crate::lab::subscribe;

/// `fence_tool fence`, which allows a refuted method again.
fn fence_again(node: u32) -> fenced_client::Request {
    fenced_client::Request::Fence {
        node: NodeId(node),
        boot_id: None,
        reason: "the plug is repaired".to_owned(),
    }
}

#[tokio::test]
async fn a_failed_node_is_fenced_by_the_agent_and_then_only_called_safe() {
    let dir = place();
    let mut lab = Lab::begin(&dir).await;
    lab.fail(2, &[1, 3], &[2]).await;
    let done = lab.cmand.relay().await;
    assert!(done.contains("\"done\""), "{done}");
    lab.until(2, &[]).await;
    let log = lab.asked();
    for line in ["action=reboot", "plug=n2", "nodename=n2"] {
        assert!(log.lines().any(|l| l == line), "{line} in {log}");
    }
}

#[tokio::test]
async fn a_node_that_lives_is_a_victim_still_whatever_its_agent_says() {
    let dir = place();
    let mut lab = Lab::begin(&dir).await;
    lab.cmand.let_live(1);
    lab.fail(2, &[1, 2], &[3]).await;
    lab.until_status("method power: skipped").await;
    assert_eq!(lab.asked().matches("plug=n3").count(), 1);
    lab.ask(&fence_again(3)).await;
    while !lab.cmand.relay().await.contains(r#""done":{"node":3"#) {}
    let asked = lab.asked();
    assert_eq!(asked.matches("plug=n3").count(), 2, "{asked}");
    lab.until(2, &[]).await;
}

#[tokio::test]
async fn a_client_that_must_not_end_takes_its_node_with_it() {
    let dir = place();
    let mut lab = Lab::begin(&dir).await;
    let needed = |reason: Option<&str>| fenced_client::Request::FenceWhenGone {
        reason: reason.map(str::to_owned),
    };
    let mut first = subscribe(&dir).await;
    first.0.send(&needed(Some("first"))).await.unwrap();
    first.0.send(&needed(None)).await.unwrap();
    let mut second = subscribe(&dir).await;
    second.0.send(&needed(Some("second"))).await.unwrap();
    drop(first);
    drop(second);
    let accusation = lab.cmand.relay().await;
    assert!(
        accusation.contains(r#""accuse":{"node":1,"boot_id":"00000000-"#)
            && accusation.contains(r#""reason":"second""#),
        "{accusation}"
    );
    lab.until(1, &[1]).await;
}

#[tokio::test]
async fn a_node_heard_in_the_boot_that_was_fenced_is_fenced_again() {
    let dir = place();
    let mut lab = Lab::begin(&dir).await;
    lab.fail(2, &[1, 3], &[2]).await;
    lab.cmand.relay().await;
    lab.until(2, &[]).await;
    // cmand is told which boot must be over, and hears it all the same.
    let peer = member(2);
    let ended = loop {
        if let cmand_client::Request::WatchEnded { ended } = lab.cmand.request().await {
            break ended;
        }
    };
    let (node, boot_id) = (peer.node, peer.boot);
    assert_eq!(ended, [cmand_client::Ended { node, boot_id }]);
    lab.cmand.say(Event::Returned {
        node,
        incarnation: peer.incarnation,
        boot_id,
        stale_view: None,
    });
    let returned = lab.cmand.relay().await;
    assert!(returned.contains(r#""returned":{"node":2"#), "{returned}");
    lab.until(2, &[2]).await;
    let told = lab.status().await;
    assert!(told.contains("false fencing success"), "{told}");
    lab.until_status("method power: skipped").await;
    lab.ask(&fence_again(2)).await;
    while !lab.cmand.relay().await.contains(r#""done":{"node":2"#) {}
    lab.until(2, &[]).await;
}

#[tokio::test]
async fn in_a_tie_cmand_hears_how_the_other_node_was_fenced() {
    let dir = place();
    reconfigure(
        &dir,
        "[[node]]\nid = 3\n",
        "[quorum]\ntwo_node = true\n[[node]]\nid = 3\nvotes = 0\n",
    );
    // The other node's delay leaves this one the time for a second attempt in its first turn.
    let plug = "plug = \"n1\" } ]";
    reconfigure(&dir, plug, &format!("{plug}\ndelay_base_ms = 60000"));
    let mut lab = Lab::begin(&dir).await;
    loop {
        if let cmand_client::Request::WatchTies = lab.cmand.request().await {
            break;
        }
    }
    // An agent that has done nothing yet: the node still answers.
    lab.cmand.let_live(1);
    let peer = member(2);
    let tie = cmand_client::Tie {
        view: 1,
        tag: 0,
        node: peer.node,
        incarnation: Some(peer.incarnation),
        boot_id: Some(peer.boot),
        preferred: None,
        is_agreed: None,
        postponed_ms: 0,
        early_ms: 0,
        has_exited: false,
    };
    lab.cmand.say(Event::Quorum {
        quorate: false,
        reason: "n2 is silent".into(),
    });
    lab.cmand.say(Event::Tie(Some(tie)));
    lab.until_logged("still answers heartbeats").await;
    lab.answer(fence_again(2)).await;
    let broken = async {
        loop {
            if let cmand_client::Request::TieBroken { tie, fencing } = lab.cmand.request().await {
                break (tie, fencing);
            }
        }
    };
    let (told, fencing) = broken.await;
    assert_eq!(
        (told, fencing.by, fencing.method),
        (tie, NodeId(1), Some(0))
    );
    let log = lab.asked();
    assert_eq!(log.matches("plug=n2").count(), 2, "a second attempt: {log}");
    assert!(
        lab.status()
            .await
            .contains(r#""tie":{"node":2,"wait":"view"}"#)
    );
    // The operator of a node that was in no view yet.
    let begins = cmand_client::Tie {
        view: 0,
        incarnation: None,
        boot_id: None,
        ..tie
    };
    lab.cmand.say(Event::Tie(Some(begins)));
    lab.until_status(r#""wait":"operator""#).await;
    let acknowledge = fenced_client::Request::Acknowledge {
        node: NodeId(2),
        alive: None,
    };
    lab.ask(&acknowledge).await;
    loop {
        if let cmand_client::Request::TieBroken { tie, fencing } = lab.cmand.request().await {
            assert_eq!((tie, fencing.method), (begins, None));
            break;
        }
    }
}

#[tokio::test]
async fn an_operator_is_told_how_long_the_delay_of_a_method_lasts() {
    let dir = place();
    let plug = "plug = \"n2\" } ]";
    reconfigure(&dir, plug, &format!("{plug}\ndelay_base_ms = 60000"));
    let mut lab = Lab::begin(&dir).await;
    lab.fail(2, &[1, 3], &[2]).await;
    let request = fenced_client::Request::Why { node: NodeId(2) };
    let fenced_client::Reply::Why(why) = lab.answer(request).await else {
        panic!("another answer")
    };
    assert_eq!(why.wait, fenced_client::Wait::Delay);
    assert!(why.wait_ms.is_some_and(|ms| ms <= 60_000), "{why:?}");
}

#[tokio::test]
async fn a_daemon_that_restarts_in_a_tie_does_not_count_its_wait_again() {
    let dir = place();
    reconfigure(
        &dir,
        "clean_start",
        "post_fail_delay_ms = 60000\nclean_start",
    );
    let mut lab = Lab::begin(&dir).await;
    let peer = member(2);
    let tie = Event::Tie(Some(cmand_client::Tie {
        view: 1,
        tag: 0,
        node: peer.node,
        incarnation: Some(peer.incarnation),
        boot_id: Some(peer.boot),
        preferred: None,
        is_agreed: None,
        postponed_ms: 0,
        early_ms: 0,
        has_exited: false,
    }));
    let mut marks = Vec::new();
    for number in [7, 8] {
        lab.cmand.say(tie.clone());
        lab.until_status(r#""tie":{"node":2,"wait":"delay"}"#).await;
        marks.push(std::fs::read(dir.join("fenced.tie")).unwrap());
        lab.restart(number).await;
    }
    assert_eq!(marks[0], marks[1]);
    lab.cmand.say(Event::Tie(None));
    crate::lab::wait_until("the mark is gone", async || {
        !dir.join("fenced.tie").exists()
    })
    .await;
}

#[tokio::test]
async fn a_daemons_request_does_not_fence_the_peer_of_a_tie_out_of_turn() {
    let dir = place();
    reconfigure(&dir, "[fence]", "[fence]\npost_fail_delay_ms = 600000");
    let mut lab = Lab::begin(&dir).await;
    let (node, boot_id) = (NodeId(2), Some(member(2).boot));
    let (quorate, reason) = (false, String::new());
    lab.cmand.say(Event::Quorum { quorate, reason });
    lab.cmand.say(Event::Tie(Some(cmand_client::Tie {
        view: 1,
        tag: 0,
        node,
        incarnation: Some(member(2).incarnation),
        boot_id,
        preferred: None,
        is_agreed: Some(true),
        postponed_ms: 0,
        early_ms: 0,
        has_exited: false,
    })));
    lab.until_logged("tie: the other node").await;
    let reason = "its dlm_controld failed".to_owned();
    lab.ask(&fenced_client::Request::Fence {
        node,
        boot_id,
        reason,
    })
    .await;
    assert!(lab.cmand.relay().await.contains("accuse"));
    assert!(!lab.dump().await.contains("attempt=1"));
}

// SPDX-License-Identifier: GPL-2.0-only
//! Operators' queries, which must change nothing.

use std::path::Path;

use cmand_client::NodeId;
use fenced_client::Answer;
use fenced_client::Past;
use fenced_client::Reply;
use fenced_client::Request;
use fenced_client::Tested;
use fenced_client::Why;

use crate::lab::Lab;
use crate::lab::agent;
use crate::lab::place;
use crate::lab::refused;
use crate::lab::until_written;
use crate::lab::wait_until;

const N2: NodeId = NodeId(2);

async fn why(lab: &Lab) -> Why {
    let Reply::Why(why) = lab.answer(Request::Why { node: N2 }).await else {
        panic!("another answer")
    };
    *why
}

async fn history(lab: &Lab) -> Vec<Past> {
    let Reply::History(history) = lab.answer(Request::History).await else {
        panic!("another answer")
    };
    history
}

async fn test(lab: &Lab) -> Vec<Tested> {
    let Reply::Test(tested) = lab.answer(Request::Test { node: N2 }).await else {
        panic!("another answer")
    };
    tested
}

/// An agent that knows these actions, writes down what it was asked, and goes on as told.
fn knowing(dir: &Path, actions: &str, then: &str) {
    let actions = actions.split(' ');
    let actions = actions.map(|name| format!("<action name=\"{name}\"/>"));
    let (actions, d) = (actions.collect::<String>(), dir.display());
    let script = format!(
        "case \"$*\" in *metadata) echo '<resource-agent><actions>{actions}</actions>\
         </resource-agent>'; exit 0;; esac; sed -n 's/^action=//p' >>{d}/agent.log; {then}"
    );
    agent(dir, &script);
}

#[tokio::test]
async fn an_operator_is_told_why_a_node_is_a_victim_and_later_how_that_ended() {
    let dir = place();
    std::fs::write(dir.join("agent.exit"), "1").unwrap();
    let mut lab = Lab::begin(&dir).await;
    let sound = why(&lab).await;
    assert!(!sound.victim && sound.member && sound.last.is_none());
    lab.fail(2, &[1, 3], &[2]).await;
    wait_until("a failure", async || !why(&lab).await.failure.is_empty()).await;
    let victim = why(&lab).await;
    assert!(victim.victim && !victim.member, "{victim:?}");
    assert_eq!((&*victim.reason, &*victim.by), ("failed", "n1"));
    assert!(
        victim.failure.starts_with("method power: device d: "),
        "{victim:?}"
    );
    assert_eq!(victim.methods, ["power"]);
    std::fs::write(dir.join("agent.exit"), "0").unwrap();
    lab.cmand.relay().await;
    lab.until(2, &[]).await;
    let all = history(&lab).await;
    let [past] = &all[..] else { panic!("{all:?}") };
    assert_eq!(
        (&*past.name, &*past.by, &*past.method),
        ("n2", "n1", "power")
    );
    assert!(
        past.at > 0 && past.took_ms.is_some() && past.view == 2,
        "{past:?}"
    );
    assert_eq!(why(&lab).await.last.as_ref(), Some(past));
    // Another daemon remembers.
    until_written(
        &dir.join("fenced.state"),
        r#""past":[{"node":2,"name":"n2","by_name":"n1""#,
    )
    .await;
    lab.cmand.view = (2, &[1, 3]);
    lab.restart(7).await;
    lab.until(2, &[]).await;
    assert_eq!(history(&lab).await, all);
}

#[tokio::test]
async fn a_test_asks_for_the_state_and_never_gives_an_order() {
    for (actions, want, asked) in [
        ("off on reboot status monitor", Answer::On, "status\n"),
        ("off on reboot monitor", Answer::Answers, "monitor\n"),
        // It may take any question for an order.
        ("off on reboot", Answer::NotAsked, ""),
    ] {
        let dir = place();
        knowing(&dir, actions, "exit 0");
        let lab = Lab::begin(&dir).await;
        let tested = test(&lab).await;
        assert_eq!((tested.len(), tested[0].answer), (1, want), "{tested:?}");
        assert_eq!((&*tested[0].method, &*tested[0].device), ("power", "d"));
        assert_eq!(lab.asked(), asked);
    }
    // Of one without metadata nothing is known.
    let dir = place();
    agent(&dir, &format!("echo pressed >>{}/agent.log", dir.display()));
    let lab = Lab::begin(&dir).await;
    let _ = std::fs::remove_file(dir.join("agent.log"));
    assert_eq!(test(&lab).await[0].answer, Answer::NotAsked);
    assert_eq!(lab.asked(), "");
}

#[tokio::test]
async fn a_test_gives_way_to_fencing() {
    let dir = place();
    knowing(&dir, "off on reboot status", "sleep 600");
    let mut lab = Lab::begin(&dir).await;
    lab.ask(&Request::Test { node: N2 }).await;
    until_written(&dir.join("agent.log"), "status").await;
    lab.fail(2, &[1, 3], &[2]).await;
    let why = refused(&mut lab.client).await;
    assert!(why.contains("fencing another node"), "{why}");
    until_written(&dir.join("agent.log"), "off").await;
    lab.ask(&Request::Test { node: N2 }).await;
    let why = refused(&mut lab.client).await;
    assert!(why.contains("fencing another node"), "{why}");
}

#[tokio::test]
async fn an_operators_test_is_the_last_check_of_a_device() {
    let dir = place();
    let repaired = dir.join("repaired");
    knowing(&dir, "reboot status", &format!("test -e {repaired:?}"));
    let lab = Lab::begin(&dir).await;
    for works in [false, true] {
        test(&lab).await;
        lab.answer(Request::Test {
            node: fenced_core::NodeId(3),
        })
        .await;
        let Reply::Status(status) = lab.answer(Request::Status).await else {
            panic!("another answer")
        };
        assert!(status.devices[0].at > 0 && status.devices[0].answers == works);
        std::fs::write(&repaired, "").unwrap();
    }
}

#[tokio::test]
async fn a_candidate_is_validated_with_this_nodes_agents_and_credentials() {
    let dir = place();
    let metadata = "<resource-agent><parameter name=\"plug\" required=\"1\"/>\
                    <action name=\"reboot\"/></resource-agent>";
    agent(&dir, &format!("echo '{metadata}'"));
    let lab = Lab::begin(&dir).await;
    let good = std::fs::read_to_string(dir.join("cluster.toml")).unwrap();
    for (text, expected) in [
        (good.clone(), None),
        (good.replace("/agent", "/gone"), Some("install it")),
        (good.replace(", plug = \"n2\"", ""), Some("\"plug\"")),
        (format!("{good}credential = \"pdu\"\n"), Some("pdu")),
        ("[cluster".to_owned(), Some("")),
    ] {
        let Reply::Validated(errors) = lab.answer(Request::Validate { text }).await else {
            panic!("another answer")
        };
        assert_eq!(errors.is_empty(), expected.is_none(), "{errors:?}");
        let is_expected = |text| errors[0].message.contains(text);
        assert!(expected.is_none_or(is_expected), "{errors:?}");
    }
}

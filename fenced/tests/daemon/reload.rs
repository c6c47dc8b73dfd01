// SPDX-License-Identifier: GPL-2.0-only
//! Another configuration, while the daemon runs.

use cmand_client::Departed;
use cmand_client::Departure;
use cmand_client::Event;
use cmand_client::Request;
use cmand_client::View;

use crate::cmand::Cmand;
use crate::lab::Lab;
use crate::lab::agent;
use crate::lab::fenced;
use crate::lab::member;
use crate::lab::place;
use crate::lab::reconfigure;
use crate::lab::subscribe;
use crate::lab::until_written;
use crate::lab::wait_until;

#[tokio::test]
async fn another_configuration_mends_fencing_that_fails() {
    let dir = place();
    agent(&dir, "grep -q ^login=right");
    let mut lab = Lab::begin(&dir).await;
    lab.fail(2, &[1, 3], &[2]).await;
    lab.until_logged("fencing failed").await;
    // One that it could not start with, one of another cluster, and a good one.
    let good = std::fs::read_to_string(dir.join("cluster.toml")).unwrap();
    std::fs::write(dir.join("cluster.toml"), "[cluster]").unwrap();
    lab.cmand.say(Event::Config { version: 1 });
    lab.until_logged("cannot apply the new configuration").await;
    std::fs::write(dir.join("cluster.toml"), good.replace("alpha", "beta")).unwrap();
    lab.cmand.say(Event::Config { version: 2 });
    lab.until_logged("changes the cluster name").await;
    let right = "timeout_s = 20\noptions = { login = \"right\" }";
    std::fs::write(
        dir.join("cluster.toml"),
        good.replace("timeout_s = 20", right),
    )
    .unwrap();
    lab.cmand.say(Event::Config { version: 3 });
    loop {
        let request = lab.cmand.request().await;
        assert!(!matches!(request, Request::GroupLeave { .. }));
        if let Request::GroupSend { group, payload } = request {
            let from = member(1).node;
            lab.cmand.say(Event::Message {
                group,
                from,
                payload,
            });
            break;
        }
    }
    // The same client is told.
    lab.until(2, &[]).await;
}

/// An agent looks for a node's key on the disks, and takes a node without one for cut off.
#[tokio::test]
async fn the_key_of_a_victim_stays_the_same_until_it_is_fenced() {
    let dir = place();
    let d = dir.display();
    agent(
        &dir,
        &format!(
            "case \"$*\" in *metadata) echo '<resource-agent><actions><action name=\"off\"/>\
             <action name=\"on\" automatic=\"1\" on_target=\"1\"/></actions></resource-agent>'; \
             exit 0;; esac; grep -q ^action=on || test -e {d}/reached"
        ),
    );
    let mut lab = Lab::begin(&dir).await;
    lab.fail(2, &[1, 3], &[2]).await;
    lab.until_logged("fencing failed").await;
    let other = "timeout_s = 20\noptions = { key = \"77\" }";
    reconfigure(&dir, "timeout_s = 20", other);
    lab.cmand.say(Event::Config { version: 1 });
    lab.until_logged("deferred until fencing has finished")
        .await;
    assert!(!lab.dump().await.contains("configuration applied"));
    std::fs::write(dir.join("reached"), "").unwrap();
    lab.cmand.relay().await;
    lab.until(2, &[]).await;
    lab.until_logged("new configuration applied").await;
}

#[tokio::test]
async fn a_configuration_that_comes_while_the_daemon_starts_is_not_missed() {
    let dir = place();
    let mut cmand = Cmand::bind(&dir);
    let daemon = fenced(&dir, "n1");
    cmand.until_it_joins().await;
    reconfigure(&dir, "[cluster]\n", "[cluster]\nconfig_version = 1\n");
    reconfigure(&dir, "\"d\"", "\"other\"");
    cmand.let_in(1);
    let client = subscribe(&dir).await;
    let lab = Lab {
        dir: dir.to_path_buf(),
        cmand,
        daemon,
        client,
    };
    lab.until_logged("new configuration applied").await;
    assert!(lab.status().await.contains(r#""name":"other""#));
}

#[tokio::test]
async fn who_left_cleanly_is_no_victim_after_another_configuration() {
    let dir = place();
    reconfigure(
        &dir,
        "clean_start = true",
        "clean_start = false\npost_join_delay_ms = 0",
    );
    let mut lab = Lab::begin(&dir).await;
    lab.cmand.say(Event::View(View {
        number: 2,
        tag: 0,
        members: vec![member(1), member(2)],
        joined: Vec::new(),
        departed: vec![Departed {
            fenced: None,
            member: member(3),
            why: Departure::Left,
        }],
        quorate: true,
    }));
    lab.until(2, &[]).await;
    reconfigure(&dir, "\"d\"", "\"other\"");
    lab.cmand.say(Event::Config { version: 1 });
    lab.until_logged("new configuration applied").await;
    let status = lab.status().await;
    for words in [r#""name":"other""#, r#""view":2"#, r#""victim_count":0"#] {
        assert!(status.contains(words), "{words}: {status}");
    }
}

#[tokio::test]
async fn a_tie_is_decided_before_another_configuration_is_taken() {
    let dir = place();
    reconfigure(
        &dir,
        "[[node]]\nid = 3\n",
        "[quorum]\ntwo_node = true\n[[node]]\nid = 3\nvotes = 0\n",
    );
    std::fs::write(dir.join("agent.exit"), "1").unwrap();
    let lab = Lab::begin(&dir).await;
    let peer = member(2);
    lab.cmand.say(Event::Tie(Some(cmand_client::Tie {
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
    })));
    reconfigure(&dir, "\"d\"", "\"other\"");
    lab.cmand.say(Event::Config { version: 1 });
    lab.until_logged("deferred until the tie is resolved").await;
    let status = lab.status().await;
    assert!(status.contains(r#""tie":{"node":2"#) && status.contains(r#""name":"d""#));
    lab.cmand.say(Event::Tie(None));
    lab.until_logged("new configuration applied").await;
    assert!(lab.status().await.contains(r#""name":"other""#));
}

/// It fails before this daemon goes by the file that it is in.
#[tokio::test]
async fn a_victim_that_is_new_is_fenced_as_the_next_configuration_says() {
    let dir = place();
    agent(
        &dir,
        "case \"$*\" in *metadata) echo '<resource-agent><actions><action name=\"off\"/>\
         <action name=\"on\" automatic=\"1\" on_target=\"1\"/></actions></resource-agent>'; \
         exit 0;; esac",
    );
    let mut lab = Lab::begin(&dir).await;
    lab.fail(4, &[1, 2, 3], &[4]).await;
    lab.until_logged("fencing failed").await;
    let new = "[[node]]\nid = 4\nname = \"n4\"\naddress = \"127.0.0.4\"\n\
               [[node.fence]]\nname = \"power\"\n\
               devices = [ { device = \"d\", plug = \"n4\" } ]\n[fence]";
    reconfigure(&dir, "[fence]", new);
    lab.cmand.say(Event::Config { version: 1 });
    lab.until_logged("new configuration applied").await;
}

#[tokio::test]
async fn an_id_is_given_to_another_node_while_a_configuration_waits() {
    let dir = place();
    let d = dir.display();
    agent(
        &dir,
        &format!(
            "case \"$*\" in *metadata) echo '<resource-agent><actions><action name=\"off\"/>\
             <action name=\"on\" automatic=\"1\" on_target=\"1\"/></actions></resource-agent>'; \
             exit 0;; esac; told=$(cat); echo \"$told\" >>{d}/agent.log; \
             case \"$told\" in *action=on*) ;; *) test -e {d}/reached;; esac"
        ),
    );
    let mut lab = Lab::begin(&dir).await;
    lab.fail(2, &[1, 3], &[2]).await;
    lab.until_logged("fencing failed").await;
    let other = "timeout_s = 20\noptions = { key = \"77\" }";
    reconfigure(&dir, "timeout_s = 20", other);
    reconfigure(&dir, "[cluster]\n", "[cluster]\nconfig_version = 1\n");
    let all = std::fs::read_to_string(dir.join("cluster.toml")).unwrap();
    let (first, rest) = all.split_once("[[node]]\nid = 3\n").unwrap();
    let (_, rest) = rest.split_once("[fence]").unwrap();
    let two = format!("{first}[fence]{rest}");
    std::fs::write(dir.join("cluster.toml"), two).unwrap();
    lab.cmand.say(Event::Config { version: 1 });
    lab.until_logged("deferred until fencing has finished")
        .await;
    let again = all.replace("\"n3\"", "\"n5\"");
    let again = again.replace("config_version = 1", "config_version = 2");
    std::fs::write(dir.join("cluster.toml"), again).unwrap();
    lab.cmand.say(Event::Config { version: 2 });
    lab.until_logged("the name of a node").await;
    // The new one fails at once. Only the last file says how it is fenced.
    lab.fail(3, &[1], &[2, 3]).await;
    lab.until_logged("no fence method").await;
    std::fs::write(dir.join("reached"), "").unwrap();
    lab.cmand.relay().await;
    lab.until(3, &[3]).await;
    wait_until("both configurations", async || {
        let log = lab.dump().await;
        log.matches("configuration applied").count() >= 2
    })
    .await;
    let told = until_written(&dir.join("agent.log"), "n5").await;
    assert!(!told.contains("n3"), "{told}");
}

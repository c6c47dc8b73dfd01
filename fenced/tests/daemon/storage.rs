// SPDX-License-Identifier: GPL-2.0-only
//! Nodes that are cut off from storage, and what outlives all daemons.

use std::path::Path;
use std::sync::atomic::Ordering;

use cmand_client::Event;
use cmand_client::NodeId;
use cmand_client::Request;

use crate::cmand::Cmand;
use crate::lab::Lab;
use crate::lab::agent;
use crate::lab::asked;
use crate::lab::fenced;
use crate::lab::fenced_command;
use crate::lab::member;
use crate::lab::place;
use crate::lab::reconfigure;
use crate::lab::refused;
use crate::lab::state;
use crate::lab::subscribe;
use crate::lab::until;
use crate::lab::until_exists;
use crate::lab::until_written;
use crate::lab::view;
use crate::lab::wait_until;

/// An agent that does not touch the power, and writes down what it was asked.
fn fabric_agent(dir: &Path, on: &str) {
    agent(dir, &fabric_script(dir, on));
}

fn fabric_script(dir: &Path, on: &str) -> String {
    let d = dir.display();
    format!(
        "case \"$*\" in *metadata) echo '<resource-agent><actions><action name=\"off\"/>\
         <action name=\"on\" {on}/></actions></resource-agent>'; exit 0;; esac; \
         sed -n 's/^action=//p' >>{d}/agent.log"
    )
}

#[tokio::test]
async fn a_node_cut_off_from_storage_is_kept_out_until_an_operator_unfences_it() {
    let dir = place();
    fabric_agent(&dir, "");
    let mut lab = Lab::begin(&dir).await;
    // Heard as it is, it was fenced all the same.
    lab.cmand.let_live(1);
    lab.fail(2, &[1, 3], &[2]).await;
    let done = lab.cmand.relay().await;
    assert!(done.contains(r#""cut_off":"fenced""#), "{done}");
    lab.until_cut_off(2, 2).await;
    let (node, boot) = (NodeId(2), member(2).boot);
    assert_eq!(lab.cmand.kept_out().await, [(node, None)]);
    assert!(lab.status().await.contains(r#""cut_off":true"#));
    let by_hand = false;
    let unfence = fenced_client::Request::Unfence { node, by_hand };
    lab.ask(&unfence).await;
    let why = refused(&mut lab.client).await;
    assert!(
        why.contains("still running in the boot that was fenced"),
        "{why}"
    );
    assert_eq!((lab.cmand.lives(), lab.asked().as_str()), (0, "off\n"));
    lab.ask(&unfence).await;
    // Here at once, for there may be no quorum to agree with.
    assert_eq!(lab.cmand.kept_out().await, [(node, Some(boot))]);
    assert_eq!(lab.asked(), "off\non\n");
    lab.cmand.relay().await;
    let is_unfenced = async || !lab.status().await.contains(r#""cut_off":true"#);
    wait_until("the agreement", is_unfenced).await;
    lab.ask(&unfence).await;
    let why = refused(&mut lab.client).await;
    assert!(why.contains("is not fabric-fenced"), "{why}");
}

#[tokio::test]
async fn what_was_agreed_on_outlives_all_fence_daemons() {
    let dir = place();
    fabric_agent(&dir, "");
    let mut lab = Lab::begin(&dir).await;
    lab.fail(2, &[1, 3], &[2]).await;
    lab.cmand.relay().await;
    lab.until_cut_off(2, 2).await;
    assert_eq!(lab.cmand.kept_out().await, [(NodeId(2), None)]);
    // The second victim is not fenced when the last daemon dies.
    agent(&dir, "exit 1");
    lab.fail(3, &[1], &[3]).await;
    let kept = dir.join("fenced.state");
    until_written(&kept, r#""victims":[[3,"#).await;
    lab.restart(7).await;
    lab.until(1, &[3]).await;
    assert_eq!(lab.cmand.kept_out().await, [(NodeId(2), None)]);
}

#[tokio::test]
async fn a_node_opens_its_way_to_storage_once_in_a_boot_and_only_then_is_ready() {
    let dir = place();
    fabric_agent(&dir, "automatic=\"1\" on_target=\"1\"");
    let manager = tokio::net::UnixDatagram::bind(dir.join("notify")).unwrap();
    let mut cmand = Cmand::bind(&dir);
    let start = || {
        let mut command = fenced_command(&dir, "n1");
        command
            .env("NOTIFY_SOCKET", dir.join("notify"))
            .spawn()
            .unwrap()
    };
    let mut daemon = start();
    let mut client = subscribe(&dir).await;
    assert_eq!(asked(&dir), "", "nobody knows yet whether it may");
    assert!(manager.try_recv(&mut [0; 64]).is_err());
    cmand.admit().await;
    let mut line = [0; 64];
    let length = manager.recv(&mut line).await.unwrap();
    assert_eq!(&line[..length], b"READY=1\n");
    assert_eq!(asked(&dir), "on\n");
    // Another node that is cut off comes back by itself, in another boot.
    until(&mut client, &state(1, &[])).await;
    cmand.say(view(2, &[1, 3], &[2]));
    let done = cmand.relay().await;
    assert!(done.contains(r#""cut_off":"unfenced""#), "{done}");
    assert_eq!(cmand.kept_out().await, [(NodeId(2), Some(member(2).boot))]);
    daemon.kill().await.unwrap();
    let _daemon = start();
    cmand.admit_to(7).await;
    let length = manager.recv(&mut line).await.unwrap();
    assert_eq!(&line[..length], b"READY=1\n");
    assert_eq!(asked(&dir), "on\noff\n", "in this boot it may be cut off");
}

#[tokio::test]
async fn without_quorum_the_boot_continues_and_subscribers_know_that_storage_is_closed() {
    let dir = place();
    fabric_agent(&dir, "automatic=\"1\" on_target=\"1\"");
    let manager = tokio::net::UnixDatagram::bind(dir.join("notify")).unwrap();
    let mut cmand = Cmand::bind(&dir);
    let mut command = fenced_command(&dir, "n1");
    let _daemon = command
        .env("NOTIFY_SOCKET", dir.join("notify"))
        .spawn()
        .unwrap();
    let mut client = subscribe(&dir).await;
    let closed = fenced_client::State {
        awaits_unfencing: true,
        ..state(0, &[])
    };
    until(&mut client, &closed).await;
    let mut line = [0; 64];
    let ready = tokio::time::timeout(crate::lab::LIMIT, manager.recv(&mut line)).await;
    assert_eq!(&line[..ready.unwrap().unwrap()], b"READY=1\n");
    assert_eq!(asked(&dir), "");
    cmand.admit().await;
    until(&mut client, &state(1, &[])).await;
    assert_eq!(asked(&dir), "on\n");
}

#[tokio::test]
#[ignore = "slow"]
async fn metadata_that_timed_out_is_fetched_again() {
    let dir = place();
    let hang_once = format!("mkdir {}/hung && exec sleep 60", dir.display());
    let script = fabric_script(&dir, "automatic=\"1\" on_target=\"1\"");
    agent(&dir, &format!("{hang_once}; {script}"));
    let _lab = Lab::begin(&dir).await;
    until_written(&dir.join("agent.log"), "on\n").await;
}

#[tokio::test]
async fn a_node_opens_its_way_to_another_disk_in_the_same_boot() {
    let dir = place();
    fabric_agent(&dir, "automatic=\"1\" on_target=\"1\"");
    let mut lab = Lab::begin(&dir).await;
    let log = dir.join("agent.log");
    until_written(&log, "on\n").await;
    until_exists(&dir.join("fenced.storage")).await;
    reconfigure(
        &dir,
        "timeout_s = 20",
        "timeout_s = 20\noptions = { devices = \"/dev/b\" }",
    );
    lab.restart(7).await;
    until_written(&log, "on\non\n").await;
    until_exists(&dir.join("fenced.storage")).await;
    // While the daemon runs.
    reconfigure(&dir, "/dev/b", "/dev/c");
    lab.cmand.say(Event::Config { version: 1 });
    until_written(&log, "on\non\non\n").await;
}

#[tokio::test]
async fn each_attempt_to_open_it_begins_when_the_others_have_heard_of_that() {
    let dir = place();
    fabric_agent(&dir, "automatic=\"1\" on_target=\"1\"");
    let log = dir.join("agent.log");
    let mut cmand = Cmand::bind(&dir);
    cmand.delivers.store(false, Ordering::SeqCst);
    let _daemon = fenced(&dir, "n1");
    cmand.admit().await;
    let first = next_attempt(&mut cmand).await;
    assert_eq!(asked(&dir), "");
    // It fails, and the node is stopped and fenced before the next one: nobody hears of that.
    std::fs::remove_file(dir.join("agent")).unwrap();
    cmand.say(first);
    let second = next_attempt(&mut cmand).await;
    fabric_agent(&dir, "automatic=\"1\" on_target=\"1\"");
    assert_eq!(asked(&dir), "");
    // A daemon that stalls after the delivery announces the attempt again.
    cmand.delivers.store(true, Ordering::SeqCst);
    cmand.say(second);
    until_written(&log, "on\n").await;
}

/// Delivers what the daemon says to its group until it wants to open its way to storage.
async fn next_attempt(cmand: &mut Cmand) -> Event {
    loop {
        let Request::GroupSend { group, payload } = cmand.request().await else {
            continue;
        };
        let is_meant = String::from_utf8_lossy(&payload).contains(r#""message":{"open""#);
        let from = NodeId(1);
        let said = Event::Message {
            group,
            from,
            payload,
        };
        if is_meant {
            return said;
        }
        cmand.say(said);
    }
}

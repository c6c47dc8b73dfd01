// SPDX-License-Identifier: GPL-2.0-only
//! Agents: in which order they are asked, what they are told, and when they must not begin.

use cmand_client::BootId;
use cmand_client::Event;
use cmand_client::Incarnation;
use cmand_client::NodeId;
use fenced_client::Reply;
use fenced_client::Request;

use crate::lab::Lab;
use crate::lab::agent;
use crate::lab::place;
use crate::lab::reconfigure;
use crate::lab::until_written;
use crate::lab::view;
use crate::lab::wait_until;

/// Whether the command line of any process contains this path.
fn is_running(program: &str) -> bool {
    let processes = std::fs::read_dir("/proc").unwrap().flatten();
    let mut lines = processes.flat_map(|process| std::fs::read(process.path().join("cmdline")));
    lines.any(|line| String::from_utf8_lossy(&line).contains(program))
}

#[tokio::test]
async fn a_node_with_two_feeds_is_off_in_both_before_one_is_on_again() {
    let dir = place();
    let d = dir.display();
    reconfigure(
        &dir,
        "plug = \"n2\" }",
        "plug = \"n2\" }, { device = \"e\", plug = \"n2\" }",
    );
    reconfigure(
        &dir,
        "[[fence_device]]\nname = \"d\"",
        &format!(
            "[[fence_device]]\nname = \"e\"\nagent = \"{d}/agent\"\noptions = {{ feed = \"e\" }}\n\
             [[fence_device]]\nname = \"d\"\noptions = {{ feed = \"d\" }}"
        ),
    );
    let script = format!(
        "case \"$*\" in *metadata) echo '<resource-agent name=\"x\"><parameters><parameter name=\"feed\"/>\
         <parameter name=\"plug\"/></parameters><actions><action name=\"off\"/><action name=\"on\"/>\
         <action name=\"reboot\"/><action name=\"status\"/></actions></resource-agent>'; exit 0;; esac; \
         o=$(cat); a=$(echo \"$o\" | sed -n 's/^action=//p'); f=$(echo \"$o\" | sed -n 's/^feed=//p'); \
         echo \"$a $f\" >>{d}/agent.log; test $a != status || exit 2"
    );
    agent(&dir, &script);
    let mut lab = Lab::begin(&dir).await;
    let Reply::Plan(plan) = lab.answer(Request::Plan { node: NodeId(2) }).await else {
        panic!("a plan")
    };
    lab.fail(2, &[1, 3], &[2]).await;
    lab.cmand.relay().await;
    lab.until(2, &[]).await;
    until_written(&dir.join("agent.log"), "on e").await;
    let log = lab.asked();
    let planned = plan.methods[0].steps.iter();
    let planned = planned.map(|step| format!("{} {}\n", step.action, step.device));
    assert_eq!(planned.collect::<String>(), log, "as it was said before");
    assert_eq!(log, "off d\noff e\nstatus e\nstatus d\non d\non e\n");
}

#[tokio::test]
async fn a_run_against_a_node_that_is_back_is_ended_before_it_hits_the_healthy_one() {
    let dir = place();
    // So long that only the node's return can be what ends it.
    reconfigure(&dir, "timeout_s = 20", "timeout_s = 3600");
    let d = dir.display();
    let script = format!(
        "o=$(cat); test -n \"$o\" || exit 1; echo begun >>{d}/agent.log; \
         sleep 600; echo pressed >>{d}/agent.log"
    );
    agent(&dir, &script);
    let mut lab = Lab::begin(&dir).await;
    lab.fail(2, &[1, 3], &[2]).await;
    until_written(&dir.join("agent.log"), "begun").await;
    let Event::View(mut back) = view(3, &[1, 2, 3], &[]) else {
        panic!("a view")
    };
    back.members[1].incarnation = Incarnation(21);
    back.members[1].boot = BootId([2; 16]);
    lab.cmand.say(Event::View(back));
    lab.until(3, &[]).await;
    // A shell that waits for a program ends with it: none of the run is left.
    let program = format!("{d}/agent");
    wait_until("the end of the agent", async || !is_running(&program)).await;
    let log = lab.asked();
    assert!(!log.contains("pressed"), "{log}");
    let status = lab.status().await;
    assert!(status.contains(r#""doing":"","#), "{status}");
}

#[tokio::test]
async fn a_password_is_told_to_the_agent_and_to_nobody_else() {
    let dir = place();
    reconfigure(
        &dir,
        "timeout_s = 20",
        "timeout_s = 20\noptions = { password = \"hunter2\" }",
    );
    agent(&dir, "o=$(cat); echo \"options read: $o\" >&2; exit 1");
    let mut lab = Lab::begin(&dir).await;
    lab.fail(2, &[1, 3], &[2]).await;
    lab.until_status("options read").await;
    let shown = lab.status().await;
    assert!(
        shown.contains("password=***") && !shown.contains("hunter2"),
        "{shown}"
    );
    let dump = lab.dump().await;
    assert!(
        dump.contains("options read") && !dump.contains("hunter2"),
        "{dump}"
    );
}

#[tokio::test]
async fn no_agent_starts_before_the_group_knows_of_it() {
    let dir = place();
    let mut lab = Lab::begin(&dir).await;
    lab.cmand
        .delivers
        .store(false, std::sync::atomic::Ordering::SeqCst);
    lab.cmand.say(view(2, &[1, 3], &[2]));
    let request = loop {
        if let cmand_client::Request::GroupSend { payload, .. } = lab.cmand.request().await {
            break payload;
        }
    };
    let text = String::from_utf8(request.clone()).unwrap();
    assert!(text.contains(r#""begin":{"node":2"#), "{text}");
    assert!(text.contains(r#""limit_ms":35000"#), "{text}");
    assert_eq!(lab.asked(), "");
    // Another daemon has begun meanwhile: this one must not.
    let other = text.replace(r#""run":"#, r#""run":9"#);
    let say = |from: u32, text: &str| {
        lab.cmand.say(Event::Message {
            group: "fence:default".into(),
            from: NodeId(from),
            payload: text.into(),
        });
    };
    say(3, &other);
    say(1, &text);
    lab.until_status(r#""victim_now":0"#).await;
    assert_eq!(lab.asked(), "");
}

#[tokio::test]
async fn a_node_that_is_back_before_its_delay_is_over_is_left_alone_and_was_a_victim_until_then() {
    let dir = place();
    reconfigure(
        &dir,
        "devices = [ { device = \"d\", plug = \"n2\"",
        "delay_base_ms = 60000\ndevices = [ { device = \"d\", ip = \"192.0.2.2\", plug = \"n2\"",
    );
    let mut lab = Lab::begin(&dir).await;
    lab.fail(2, &[1], &[2, 3]).await;
    // The other one is fenced meanwhile.
    lab.cmand.relay().await;
    lab.until(2, &[2]).await;
    let Event::View(mut back) = view(3, &[1, 2, 3], &[]) else {
        panic!("a view")
    };
    back.members[1].incarnation = Incarnation(21);
    back.members[1].boot = BootId([2; 16]);
    lab.cmand.say(Event::View(back));
    lab.until(3, &[]).await;
    let asked = lab.asked();
    assert!(
        asked.contains("plug=n3") && !asked.contains("plug=n2"),
        "{asked}"
    );
}

#[tokio::test]
async fn two_victims_with_devices_of_their_own_are_fenced_at_the_same_time() {
    let dir = place();
    reconfigure(&dir, "plug = \"n2\"", "ip = \"192.0.2.2\", plug = \"n2\"");
    let d = dir.display();
    // Neither ends before both have begun.
    let script = format!(
        "o=$(cat); test -n \"$o\" || exit 1; p=$(echo \"$o\" | sed -n 's/^plug=//p'); \
         echo $p >>{d}/agent.log; \
         until grep -q n2 {d}/agent.log && grep -q n3 {d}/agent.log; do sleep 0.05; done"
    );
    agent(&dir, &script);
    let mut lab = Lab::begin(&dir).await;
    lab.cmand.say(view(2, &[1], &[2, 3]));
    lab.cmand.relay().await;
    lab.cmand.relay().await;
    lab.until(2, &[]).await;
}

// SPDX-License-Identifier: GPL-2.0-only
//! The steps of a power method: off, status, and later on.

use cmand_client::BootId;
use cmand_client::Event;

use crate::lab::Lab;
use crate::lab::agent;
use crate::lab::place;
use crate::lab::until_exists;
use crate::lab::until_written;
use crate::lab::view;
use crate::lab::wait_until;

/// A device whose outlet is off while the file `off` exists. An action hangs or fails while there
/// is a file `ACTION.hangs` or `ACTION.fails`.
fn place_with_outlet() -> lab::Home {
    let dir = place();
    let script = format!(
        "cd {}
         [ $# = 0 ] || exec echo '<resource-agent><parameter name=\"plug\"/><action name=\"off\"/>
             <action name=\"on\"/><action name=\"status\"/><action name=\"reboot\"/></resource-agent>'
         action=$(sed -n 's/^action=//p')
         echo $action >>agent.log
         [ ! -e $action.hangs ] || exec tail -f /dev/null --pid $PPID
         [ ! -e $action.fails ] || exit 1
         case $action in off) touch off;; on) rm -f off;; status) [ ! -e off ] || exit 2;; esac",
        dir.display()
    );
    agent(&dir, &script);
    dir
}

async fn until_on(dir: &lab::Home) {
    wait_until("the power", async || !dir.join("off").exists()).await;
}

#[tokio::test]
async fn a_node_that_cannot_power_on_is_fenced_and_reported() {
    let dir = place_with_outlet();
    dir.write("on.fails", "");
    let mut lab = Lab::begin(&dir).await;
    lab.fail(2, &[1, 3], &[2]).await;
    assert!(lab.cmand.relay().await.contains("\"done\""));
    lab.until(2, &[]).await;
    lab.until_status(r#""switched_off":[{"name":"n2","method":"power""#)
        .await;
    assert_eq!(lab.asked(), "off\nstatus\non\n");
}

#[tokio::test]
async fn the_next_daemon_switches_on_what_this_one_still_owed() {
    let dir = place_with_outlet();
    dir.write("on.hangs", "");
    dir.write(
        "fenced.unfinished",
        "0 2 00000000-0000-0000-0000-000000000002 \"power\"",
    );
    let mut lab = Lab::begin(&dir).await;
    lab.fail(2, &[1, 3], &[2]).await;
    assert!(lab.cmand.relay().await.contains("\"done\""));
    lab.until(2, &[]).await;
    until_written(&dir.join("agent.log"), "on\n").await;
    until_written(&dir.join("fenced.off"), "power").await;
    std::fs::remove_file(dir.join("on.hangs")).unwrap();
    assert!(dir.join("off").exists());
    lab.cmand.view = (2, &[1, 3]);
    lab.restart(2).await;
    until_on(&dir).await;
}

#[tokio::test]
async fn a_cancelled_operation_switches_its_outlet_on_again() {
    let dir = place_with_outlet();
    dir.write("status.hangs", "");
    let mut lab = Lab::begin(&dir).await;
    lab.fail(2, &[1, 3], &[2]).await;
    until_exists(&dir.join("off")).await;
    let Event::View(mut rejoined) = view(3, &[1, 2, 3], &[]) else {
        panic!("not a view");
    };
    rejoined.members[1].incarnation.0 += 1;
    rejoined.members[1].boot = BootId([7; 16]);
    lab.cmand.say(Event::View(rejoined));
    lab.until(3, &[]).await;
    until_on(&dir).await;
}

#[tokio::test]
async fn the_machine_behind_a_wrong_plug_gets_its_power_back() {
    let dir = place_with_outlet();
    let mut lab = Lab::begin(&dir).await;
    lab.cmand.let_live(1);
    lab.fail(2, &[1, 3], &[2]).await;
    lab.until_status("method power: skipped").await;
    until_on(&dir).await;
    assert_eq!(lab.asked(), "off\nstatus\non\n");
}

#[tokio::test]
async fn a_running_node_is_not_reported_for_its_only_device() {
    let dir = place_with_outlet();
    dir.write("status.fails", "");
    let owed = r#"[{"node":2,"method":"power","attempts_left":0,"off_ms":1000}]"#;
    dir.write("fenced.off", owed);
    let _lab = Lab::begin(&dir).await;
    until_written(&dir.join("fenced.off"), "[]").await;
}

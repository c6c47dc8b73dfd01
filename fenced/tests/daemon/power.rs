// SPDX-License-Identifier: GPL-2.0-only
//! The steps of a power method: off, and later on. And what its status says beforehand.

use cmand_client::BootId;
use cmand_client::Event;
use cmand_client::NodeId;
use fenced_core::wire::Message;

use crate::lab::Lab;
use crate::lab::agent;
use crate::lab::member;
use crate::lab::place;
use crate::lab::reconfigure;
use crate::lab::until_exists;
use crate::lab::until_written;
use crate::lab::view;
use crate::lab::wait_until;

/// A device whose outlet is off while the file `off` exists. An action hangs or fails while there
/// is a file `ACTION.hangs` or `ACTION.fails`; with `off.acts`, `off` has its effect even so.
fn place_with_outlet() -> lab::Home {
    let dir = place();
    let script = format!(
        "cd {}
         [ $# = 0 ] || exec echo '<resource-agent><parameter name=\"plug\"/><action name=\"off\"/>
             <action name=\"on\"/><action name=\"status\"/><action name=\"reboot\"/></resource-agent>'
         action=$(sed -n 's/^action=//p')
         echo $action >>agent.log
         [ ! -e $action.acts ] || touch $action
         [ ! -e $action.hangs ] || exec tail -f /dev/null --pid $PPID
         [ ! -e $action.fails ] || exit 1
         case $action in
             off) [ ! -e off ] || echo Success: Already OFF; touch off;;
             on) rm -f off;;
             status) [ ! -e off ] || exit 2;;
         esac",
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
    assert_eq!(lab.asked(), "off\non\n");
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
    dir.write("off.acts", "");
    dir.write("off.hangs", "");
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
    assert_eq!(lab.asked(), "off\non\n");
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

#[tokio::test]
async fn a_status_that_fails_does_not_keep_a_node_from_being_fenced() {
    let dir = place_with_outlet();
    dir.write("status.fails", "");
    let mut lab = Lab::begin(&dir).await;
    lab.fail(2, &[1, 3], &[2]).await;
    assert!(lab.cmand.relay().await.contains("\"done\""));
    until_written(&dir.join("agent.log"), "off\non\n").await;
}

#[tokio::test]
async fn a_suspended_guest_is_not_resumed_and_is_fenced_again_if_somebody_resumes_it() {
    let dir = place_with_outlet();
    std::fs::rename(dir.join("agent"), dir.join("fence_virsh")).unwrap();
    reconfigure(&dir, "/agent\"", "/fence_virsh\"");
    dir.write("off", "");
    let mut lab = Lab::begin(&dir).await;
    lab.fail(2, &[1, 3], &[2]).await;
    assert!(lab.cmand.relay().await.contains("\"done\""));
    lab.until_status("the guest may be suspended").await;
    assert_eq!(lab.asked(), "off\nstatus\n");

    std::fs::remove_file(dir.join("off")).unwrap();
    lab.cmand.say(Event::Returned {
        node: NodeId(2),
        incarnation: member(2).incarnation,
        boot_id: member(2).boot,
        stale_view: None,
    });
    assert!(lab.cmand.relay().await.contains("\"returned\""));
    assert!(lab.cmand.relay().await.contains("\"done\""));
    until_written(&dir.join("agent.log"), "status\noff\non\n").await;
}

#[tokio::test]
async fn a_method_that_says_off_for_a_running_member_is_not_used_until_it_says_on() {
    let dir = place_with_outlet();
    reconfigure(&dir, "timeout_s = 20", "timeout_s = 20\nmonitor_s = 3600");
    dir.write("off", "");
    dir.write("status.hangs", "");
    let mut lab = Lab::begin(&dir).await;
    lab.cmand.let_live(u32::MAX);
    std::fs::remove_file(dir.join("status.hangs")).unwrap();
    lab.restart(2).await;
    lab.until_status(r#""wrong_plugs":[{"name":"n2","method":"power"}"#)
        .await;
    lab.cmand.let_live(0);
    lab.fail(2, &[1, 3], &[2]).await;
    lab.until_status("has reported off while the node was running")
        .await;
    assert!(!lab.asked().contains("off"));

    // A push has the method checked at once.
    std::fs::remove_file(dir.join("off")).unwrap();
    reconfigure(
        &dir,
        "name = \"alpha\"",
        "name = \"alpha\"\nconfig_version = 2",
    );
    lab.cmand.say(Event::Config { version: 2 });
    assert!(lab.cmand.relay().await.contains("\"done\""));
}

#[tokio::test]
async fn a_daemon_without_quorum_switches_on_what_another_has_switched_off() {
    let dir = place_with_outlet();
    dir.write("off", "");
    let lab = Lab::begin(&dir).await;
    let owed = r#"[{"node":2,"method":"power","attempts_left":3,"off_ms":100}]"#;
    let debts = serde_json::from_str(owed).unwrap();
    lab.cmand.say(Event::Message {
        group: "fence:default".into(),
        from: NodeId(3),
        payload: Message::Owes { debts }.encode().unwrap(),
    });
    lab.cmand.say(Event::Quorum {
        quorate: false,
        reason: String::new(),
    });
    until_on(&dir).await;
}

#[tokio::test]
async fn a_supply_is_switched_on_although_a_push_has_replaced_its_method() {
    let dir = place_with_outlet();
    dir.write("off.acts", "");
    dir.write("off.fails", "");
    let mut lab = Lab::begin(&dir).await;
    lab.fail(2, &[1, 3], &[2]).await;
    until_exists(&dir.join("off")).await;
    reconfigure(&dir, "name = \"power\"", "name = \"other\"");
    reconfigure(&dir, "plug = \"n2\"", "plug = \"n2\", action = \"reboot\"");
    reconfigure(
        &dir,
        "name = \"alpha\"",
        "name = \"alpha\"\nconfig_version = 2",
    );
    lab.cmand.say(Event::Config { version: 2 });
    assert!(lab.cmand.relay().await.contains("\"done\""));
    until_on(&dir).await;
}

#[tokio::test]
async fn fencing_needs_neither_a_new_connection_to_cmand_nor_the_secrets_file() {
    let dir = place_with_outlet();
    let secrets = dir.join("secrets");
    dir.write("secrets", "");
    std::fs::set_permissions(
        &secrets,
        std::os::unix::fs::PermissionsExt::from_mode(0o600),
    )
    .unwrap();
    reconfigure(
        &dir,
        "timeout_s = 20",
        &format!("timeout_s = 20\noptions_file = {secrets:?}"),
    );
    let mut lab = Lab::begin(&dir).await;
    std::fs::remove_file(dir.join("cmand.sock")).unwrap();
    // Opening it blocks for ever.
    std::fs::remove_file(&secrets).unwrap();
    nix::unistd::mkfifo(&secrets, nix::sys::stat::Mode::S_IRWXU).unwrap();
    lab.fail(2, &[1, 3], &[2]).await;
    assert!(lab.cmand.relay().await.contains("\"done\""));
    lab.until(2, &[]).await;
}

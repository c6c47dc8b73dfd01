// SPDX-License-Identifier: GPL-2.0-only
//! One example for each rule.

use cluster_rt::daemons::Daemon;
use cmand_client::Maintenance;
use cmand_config::KEY_FILE;
use cmand_config::PATH;

use super::lab::COPY;
use super::lab::Fault;
use super::lab::Lab;
use super::lab::init_line;
use crate::Progress;
use crate::draft::SECRETS;
use crate::request::Content;

const CHANGES: [&str; 8] = [
    "stop",
    "stop n2",
    "restart n2",
    "edit 180 190",
    "remove n3",
    "add n4",
    "drill --yes",
    "destroy alpha --yes",
];

fn rotate(lab: &Lab) {
    for machine in &mut lab.world.borrow_mut().machines {
        if let Some(cmand) = &mut machine.cmand {
            cmand.key = Content::new("rotated");
            machine.write(KEY_FILE, "rotated");
        }
    }
}

#[test]
fn no_copy_of_a_node_changes_the_original_cluster() {
    for bits in 0..16 {
        let [has_new_key, has_new_file, is_stopped, has_new_peers] =
            [1, 2, 4, 8].map(|it| bits & it != 0);
        let lab = Lab::running(3, "");
        lab.copy(1);
        if has_new_key {
            lab.machine(COPY).write(KEY_FILE, "new");
        }
        for (is_new, byte) in [(has_new_file, 1), (has_new_peers, 2), (has_new_peers, 3)] {
            let text = lab.machine(COPY).text(PATH).unwrap();
            if is_new {
                lab.machine(COPY).write(
                    PATH,
                    &text.replace(&format!(".{byte}\""), &format!(".{}\"", 100 - byte)),
                );
            }
        }
        if is_stopped {
            lab.ok(1, "stop");
        }
        let before = lab.state();
        for line in CHANGES.iter().chain(&["start", "secrets password=two"]) {
            lab.run(COPY, &format!("{line} --force"), None);
            assert_eq!(lab.state(), before, "{bits}: {line}");
        }
    }
}

#[test]
fn a_copy_with_the_same_address_is_not_the_member() {
    let lab = Lab::running(3, "");
    lab.copy(1);
    lab.machine(COPY).byte = 1;
    for line in CHANGES {
        lab.refuses(COPY, line, "it is a copy");
    }
}

#[test]
fn a_reinstalled_founder_makes_no_second_cluster_and_a_restored_one_is_found() {
    let lab = Lab::running(1, "");
    let backup = lab.machine(1).clone();
    lab.ok(1, "add n2");
    lab.ok(1, "add n3");
    rotate(&lab);
    lab.reinstall(1);
    lab.refuses(1, &init_line(1, ""), "SECOND_CLUSTER");
    *lab.machine(1) = backup;
    lab.refuses(2, "verify", "SECOND_CLUSTER");
    lab.refuses(2, "add n1", "second cluster");
}

#[test]
fn the_key_in_use_is_the_reference() {
    let lab = Lab::running(3, "");
    lab.ok(1, "stop n3");
    rotate(&lab);
    lab.refuses(1, "start n3", "another key");
    for line in ["add n3", "start n3", "edit 180 190"] {
        lab.refuses(3, line, "run `cman_tool node add n3` on ");
    }
    lab.machine(1).write(KEY_FILE, "old");
    lab.run(1, "add n3", None);
    assert_eq!(lab.machine(3).text(KEY_FILE).unwrap(), "rotated");
    lab.refuses(2, "verify", "n1: its key file");
    lab.refuses(2, "restart n1", "n1 could not come back: its key file");
    lab.ok(2, "add n1");
}

#[test]
fn the_last_working_link_and_a_window_need_force() {
    let lab = Lab::running(3, "");
    lab.machine(3).dead_link = Some(0);
    lab.refuses(1, "edit ring1 #", "between n1 and n3");
    lab.world.borrow_mut().window = Some(Maintenance {
        nodes: vec!["n3".into()],
        left_s: 60,
    });
    for line in [
        "stop n2",
        "restart n2",
        "remove n2",
        "add n4",
        "drill n2 --yes",
    ] {
        lab.refuses(1, line, "ends that window");
    }
    lab.ok(1, "edit ring1 # --force");
    lab.ok(1, "stop n2 --force");
    assert_eq!(lab.world.borrow().resets, ["last link", "lost window"]);
}

#[test]
fn a_new_node_without_the_module_is_named() {
    let lab = Lab::new();
    lab.machine(2).is_in_tree = true;
    lab.machine(4).is_in_tree = true;
    let output = lab.ok(1, &init_line(3, ""));
    assert!(output.contains("warning: n2 lacks Conclave's dlm.ko"));
    assert_eq!(output.matches("lacks").count(), 1, "{output}");
    assert!(lab.ok(1, "add n4").contains("n4 lacks"));
}

#[test]
fn a_stop_that_costs_quorum_asks_and_can_be_undone() {
    let mut lab = Lab::running(3, "");
    lab.kill(3);
    lab.answer = Some(false);
    lab.refuses(1, "stop n2", "lose quorum");
    lab.answer = None;
    assert!(
        lab.ok(1, "stop n2")
            .contains("warning: the other nodes would lose quorum")
    );
    lab.ok(1, "start");
    lab.ok(1, "stop");
    lab.refuses(1, "start", "fenced would reset n3");
    Lab::running(3, "--watchdog").refuses(1, "stop n2 n3", "watchdogs");
}

#[test]
fn the_first_file_can_be_kept_and_applied_again() {
    let mut lab = Lab::running(3, "");
    let kept = lab.machine(1).text(PATH);
    lab.draft = kept;
    lab.ok(1, "edit 8030 4000");
    lab.answer = Some(false);
    lab.refuses(1, "edit 8030 5000", "may undo other changes");
    lab.answer = None;
    let output = lab.ok(1, "edit 8030 5000");
    assert!(output.contains("It changes: detection_ms"), "{output}");
    assert!(lab.machine(2).text(PATH).unwrap().contains("_ms = 5000"));
}

#[test]
fn a_stale_copy_of_a_later_file_needs_force() {
    let mut lab = Lab::running(3, "");
    lab.ok(2, "edit 180 190");
    let copy = lab.machine(1).text(PATH);
    lab.ok(2, "edit 190 200");
    lab.draft = copy;
    lab.refuses(1, "edit 8030 4000", "would undo");
    lab.ok(1, "edit 8030 4000 --force");
}

#[test]
fn two_supplies_get_their_own_outlets() {
    let lab = Lab::running(
        2,
        "-o left.ip=a -o right.ip=b --each left.plug=1,2 --each right.plug=11,12",
    );
    lab.refuses(1, "add n3 --each plug=3 --each plug=13", "two values");
    lab.refuses(1, "add n3 --each plug=3", "--each right.plug=");
    lab.refuses(1, "add n3 --each right.plug=13", "--each left.plug=");
    let add = "add n3 --each left.plug=3 --each right.plug=13";
    let output = lab.ok(1, add);
    assert!(
        output.contains("ip=a plug=3\n") && output.contains("ip=b plug=13\n"),
        "{output}"
    );
    lab.ok(1, add);
    lab.refuses(1, "add n3 --each left.plug=13", "another left.plug");
}

#[test]
fn a_third_node_leaves_the_armed_lease_as_it_is() {
    let lab = Lab::running(
        2,
        "--witness w=10.0.9.9 --disk /dev/pill --detection-ms 5000",
    );
    let watchdog = || {
        cmand_config::parse(&lab.machine(1).text(PATH).unwrap())
            .unwrap()
            .watchdog
    };
    let before = watchdog();
    lab.ok(1, "add n3");
    assert_eq!(watchdog(), before);
}

#[test]
fn secrets_are_tested_and_then_changed_on_busy_nodes() {
    let lab = Lab::running(3, "");
    lab.machine(2).lockspaces.push("data".into());
    lab.refuses(1, "secrets password=two", "login failed");
    lab.world.borrow_mut().secrets = "password=two".into();
    lab.refuses(1, &init_line(3, ""), "config secrets");
    lab.ok(1, "secrets password=two");
    assert_eq!(lab.machine(2).text(SECRETS).unwrap(), "password=two");
}

#[test]
fn init_can_be_repeated_with_the_same_secrets_in_another_layout() {
    let lab = Lab::running(3, "");
    lab.ok(1, "stop");
    lab.world.borrow_mut().secrets = "# rack 4\r\npassword = one\r\n".into();
    lab.ok(1, &init_line(3, "--dry-run"));
    lab.refuses(1, "secrets #none", "no secrets");
}

#[test]
fn a_check_that_did_not_run_has_not_passed() {
    let world = Lab::running(3, "").world.take();
    for due in 0..Lab::of(world.clone()).run(1, "verify", None).requests {
        assert!(
            Lab::of(world.clone())
                .run(1, "verify", Some((due, Fault::LoseReply)))
                .progress
                .is_none(),
            "{due}"
        );
    }
    // n2 cannot fence, whether or not its report arrives.
    for due in 0..40 {
        let lab = Lab::of(world.clone());
        lab.machine(2).write(SECRETS, "wrong");
        lab.run(1, "add n4", Some((due, Fault::LoseReply)));
        assert!(!lab.machine(1).text(PATH).unwrap().contains("n4"), "{due}");
    }
}

#[test]
fn a_drill_proves_only_the_calls_that_reset_the_right_node() {
    let lab = Lab::running(3, "--each ip=a,b,bmc3");
    assert!(lab.ok(1, "verify").contains("fencing of n1, n2, n3."));
    lab.refuses(1, "drill", "nothing was changed");
    lab.refuses(1, "drill n1 --yes", "its own reset");
    lab.machine(3).lockspaces.push("data".into());
    lab.refuses(1, "drill --yes", "n3 is in use");
    lab.machine(3).lockspaces.clear();
    assert!(lab.ok(1, "drill --yes").contains("fencing of n1."));
    assert!(!lab.ok(2, "drill --yes").contains("FENCE_UNPROVED"));
    assert_eq!([1, 2, 3].map(|it| lab.machine(it).boot), [1; 3]);
    lab.ok(1, "edit bmc3 bmc2");
    assert!(lab.ok(1, "verify").contains("fencing of n3."));
    lab.ok(1, "edit bmc2 bmc3");
    for (hit, error) in [(2, "n2 has rebooted"), (5, "still runs")] {
        lab.machine(3).wired_to = Some(hit);
        assert!(lab.run(1, "drill n3 --yes", None).output.contains(error));
        lab.ok(1, "start");
        lab.refuses(1, "verify", "has not passed");
    }
}

#[test]
fn an_agent_below_the_minimum_version_is_refused_with_the_upgrade_step() {
    let lab = Lab::running(3, "");
    (2..=4).for_each(|id| lab.machine(id).version = 1);
    for line in ["verify", "add n4", "restart", "stop"] {
        lab.refuses(1, line, "upgrade it to 0.5.0 first");
    }
}

#[test]
fn no_command_continues_without_the_lock_of_a_reachable_machine() {
    let lab = Lab::running(3, "");
    lab.machine(2).cannot_lock = true;
    for line in ["edit 180 190", "restart", "remove n3", "stop"] {
        lab.refuses(1, line, "No space left on device");
    }
}

#[test]
fn json_is_as_reviewed() {
    let progress = Progress {
        dry_run: true,
        steps: vec!["start cmand on n1".into()],
        ..Progress::default()
    };
    assert_eq!(
        serde_json::to_string_pretty(&progress).unwrap(),
        include_str!("../../../cman_tool/fixtures/init.json").trim_end()
    );
    let lab = Lab::running(1, "");
    lab.ok(1, "stop");
    let verification = lab.run(1, "verify", None).progress.unwrap().verification;
    assert_eq!(
        serde_json::to_string_pretty(&verification).unwrap(),
        include_str!("../../../cman_tool/fixtures/verify.json").trim_end()
    );
}

#[test]
fn a_node_of_a_stopped_cluster_can_be_replaced() {
    let lab = Lab::running(3, "");
    lab.ok(1, "stop");
    lab.refuses(1, "edit n3 n33", "its host name");
    lab.reinstall(3);
    lab.refuses(1, "start", "node add n3");
    lab.ok(1, "add n3");
    lab.ok(1, "start");
}

#[test]
fn a_lone_survivor_can_get_the_password_that_fencing_needs() {
    let lab = Lab::running(3, "");
    lab.ok(1, "stop");
    (2..=3).for_each(|it| lab.kill(it));
    lab.world.borrow_mut().secrets = "password=two".into();
    assert!(lab.ok(1, "secrets password=two").contains("reach n2, n3"));
    assert_eq!(lab.machine(1).text(SECRETS).unwrap(), "password=two");
}

#[test]
fn units_must_be_able_to_stop_and_start_the_daemons() {
    let lab = Lab::running(3, "");
    lab.ok(1, "edit [storage] [watchdog]\n[storage]");
    lab.ok(1, "restart");
    assert!(lab.machine(2).enabled.contains("fenced-watchdog"));
    lab.machine(2).masked = Some(Daemon::Fenced);
    lab.refuses(1, "restart n2", "masked");
    lab.machine(3).active.remove("cmand");
    let output = lab.run(1, "stop n3", None).output;
    assert!(output.contains("n3: cmand still runs, outside"), "{output}");
}

#[test]
fn a_node_that_has_missed_an_addition_does_not_start_the_cluster_without_it() {
    let lab = Lab::running(3, "");
    lab.ok(1, "stop n3");
    lab.run(1, "add n4", None);
    lab.ok(1, "stop");
    lab.refuses(3, "start", "n1 has a later configuration");
    lab.ok(1, "start");
}

#[test]
fn a_node_that_has_booted_alone_does_not_fence_during_a_start() {
    let lab = Lab::running(3, "");
    let running = lab.state();
    lab.ok(1, "stop");
    lab.run(1, "start n1 --force", None);
    lab.machine(1).active.insert("fenced".into());
    lab.ok(2, "start n2 n3");
    assert_eq!(lab.state(), running);
}

#[test]
fn a_new_pair_gets_a_tie_delay_for_its_measured_devices_unless_they_are_known_to_be_slow() {
    let delay_ms = |nodes, options| {
        let text = Lab::running(nodes, options).machine(1).text(PATH).unwrap();
        let config = cmand_config::parse(&text).unwrap();
        config
            .fence
            .tie_delay_ms
            .map(|delay_ms| delay_ms - config.cluster.detection_ms / 8)
    };
    assert_eq!(delay_ms(2, ""), Some(3 * 2500));
    assert_eq!(delay_ms(2, "--agent-timeout 120"), None);
    assert_eq!(delay_ms(2, "-o delay=5"), None);
    assert_eq!(delay_ms(3, ""), None);
    let cloud = Lab::new();
    cloud.ok(1, &init_line(2, "").replace("fence_x", "fence_aws"));
    assert!(!cloud.machine(1).text(PATH).unwrap().contains("tie_delay"));
}

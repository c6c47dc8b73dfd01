// SPDX-License-Identifier: GPL-2.0-only
//! The watchdog and poison-pill methods, with files as devices and disks.

use std::fs;
use std::fs::File;
use std::path::Path;

use fenced_client::Reply;
use fenced_client::Request;
use nix::sys::signal::Signal;

use crate::cluster::Cluster;
use lab::wait_until;

pub(crate) fn section(directory: &Path) -> String {
    let device = directory.join("watchdog");
    File::create(&device).unwrap();
    format!("[watchdog]\ndevice = {device:?}\nlease_ms = 4000\ntimeout_s = 1\nallow_guest = true\n")
}

fn await_log(cluster: &Cluster, id: u32, text: &str) {
    let log = cluster.path(id, "cmand.log");
    wait_until(text, || fs::read_to_string(&log).unwrap().contains(text));
}

fn ask(cluster: &Cluster, request: &Request) -> Reply {
    fenced_client::call(&cluster.path(1, "fenced.sock"), request).unwrap()
}

/// Fences the last node, and checks what fenced reports about the method.
fn fence(cluster: &Cluster, id: u32, method: &str) {
    (1..=id).for_each(|id| await_log(cluster, id, "quorum quorate=yes"));
    let agent = cluster.agent(1, &format!("plug=n{id}"));
    cluster.halt_when_unfed(id);
    agent.exits(0);
    let Reply::History(history) = ask(cluster, &Request::History) else {
        panic!("no history")
    };
    assert_eq!(history[0].method, method);
    let node = history[0].node;
    let Reply::Plan(plan) = ask(cluster, &Request::Plan { node }) else {
        panic!("no plan")
    };
    assert!(
        plan.methods[0]
            .wait
            .as_ref()
            .unwrap()
            .starts_with("8069 ms = ")
    );
    let Reply::Test(tested) = ask(cluster, &Request::Test { node }) else {
        panic!("no test")
    };
    assert_eq!(tested[0].failure, "");
}

#[test]
fn a_member_is_fenced_by_its_watchdog_and_only_clean_leaves_disarm() {
    let mut cluster = Cluster::with_watchdog(3, 3, |directory| Some(section(directory)));
    fence(&cluster, 3, "watchdog");
    cluster.signal(3, "cmand", Signal::SIGCONT);
    cluster.stop(3, "cmand");
    await_log(&cluster, 3, "the watchdog stays armed");
    for id in [2, 1] {
        for daemon in ["fenced", "cmand", "fenced-watchdog"] {
            assert_eq!(cluster.stop(id, daemon), Some(0), "{daemon}");
        }
        await_log(&cluster, id, "watchdog disarmed");
    }
}

#[test]
fn cmand_keeps_running_until_a_crashed_client_has_left_cleanly() {
    let mut cluster = Cluster::with_watchdog(1, 1, |directory| Some(section(directory)));
    await_log(&cluster, 1, "quorum quorate=yes");
    cluster.signal(1, "fenced", Signal::SIGKILL);
    let socket = cluster.path(1, "cmand.sock");
    wait_until("the failure of fenced", || {
        let reply = cmand_client::call(&socket, &cmand_client::Request::Status);
        matches!(reply, Ok(cmand_client::Reply::Status(it)) if it.groups.is_empty())
    });
    cluster.signal(1, "cmand", Signal::SIGTERM);
    await_log(&cluster, 1, "refusing to stop: the watchdog must stay");
    cluster.start(1, "fenced");
    cluster.await_domain(1, 1);
    cluster.stop(1, "fenced");
    assert_eq!(cluster.stop(1, "cmand"), Some(0));
    await_log(&cluster, 1, "watchdog disarmed");
}

#[test]
fn a_holder_that_restarts_in_standby_is_armed_again() {
    let mut cluster = Cluster::with_watchdog(3, 2, |directory| Some(section(directory)));
    for (id, daemon) in [(1, "fenced"), (2, "fenced"), (1, "cmand"), (2, "cmand")] {
        assert_eq!(cluster.stop(id, daemon), Some(0));
    }
    cluster.start(1, "cmand");
    await_log(&cluster, 1, "watchdog armed");
    assert_eq!(cluster.stop(1, "fenced-watchdog"), Some(0));
    cluster.start(1, "fenced-watchdog");
    cluster.start(2, "cmand");
    await_log(&cluster, 1, "quorum quorate=yes");
}

/// Two nodes with the pill disk `disk` in the cluster's directory.
fn pill_cluster() -> Cluster {
    Cluster::with_watchdog(2, 2, |directory| {
        let path = directory.join("disk");
        File::create(&path).unwrap().set_len(4 << 20).unwrap();
        let uuid = pill_disk::create(&path, 10, &["n1", "n2"])
            .unwrap()
            .header
            .uuid;
        Some(section(directory) + &format!("disks = [{{ path = {path:?}, uuid = '{uuid}' }}]\n"))
    })
}

#[test]
fn a_copy_that_is_made_after_arming_is_reported_and_takes_no_pill() {
    let mut cluster = pill_cluster();
    (1..=2).for_each(|id| await_log(&cluster, id, "quorum quorate=yes"));
    // The holders keep the original open, and fenced opens the copy.
    let (path, copy) = (cluster.shared.file("disk"), cluster.path(1, "copy"));
    fs::copy(&path, &copy).unwrap();
    fs::rename(&copy, &path).unwrap();
    let node = cmand_client::NodeId(2);
    wait_until("the failure of the test", || {
        let reply = ask(&cluster, &Request::Test { node });
        matches!(reply, Reply::Test(it) if it[0].failure.contains("not shared with n2"))
    });
    cluster.crash(2);
    cluster.await_log(1, "too few usable pill disks");
    assert!(
        !pill_disk::read(&path).unwrap().slots[1]
            .message
            .command
            .is_pill()
    );
}

#[test]
fn the_disk_does_not_feed_a_node_whose_cmand_needs_a_reset() {
    let mut cluster = pill_cluster();
    (1..=2).for_each(|id| await_log(&cluster, id, "quorum quorate=yes"));
    // No peer is left to write a pill.
    cluster.stop(1, "fenced");
    cluster.respawn(2, "cmand").exits(5);
    let log = cluster.path(2, "fenced-watchdog.log");
    wait_until("the lapse", || {
        fs::read_to_string(&log)
            .unwrap()
            .contains("lease has expired")
    });
}

#[test]
fn a_poison_pill_fences_one_of_two_nodes() {
    let mut cluster = pill_cluster();
    fence(&cluster, 2, "poison-pill");
    assert_eq!(cluster.stop(2, "fenced-watchdog"), Some(5));
}

#[test]
fn a_push_must_suit_the_armed_settings_and_the_disks() {
    let cluster = Cluster::with_watchdog(3, 2, |directory| Some(section(directory)));
    await_log(&cluster, 1, "quorum quorate=yes");
    let call = |request| cmand_client::call(&cluster.path(1, "cmand.sock"), &request);
    let old = fs::read_to_string(cluster.path(1, "cluster.toml")).unwrap();
    let push = |from: &str, to: &str| {
        let text = old
            .replace(from, to)
            .replace("[cluster]", "[cluster]\nconfig_version = 1");
        call(cmand_client::Request::PushConfig { text }).map_err(|error| error.to_string())
    };
    let error = push("_ms = 4000", "_ms = 5000").unwrap_err();
    assert!(error.contains("raise lease_ms to 5000"), "{error}");
    let (path, uuid) = (
        cluster.path(1, "missing"),
        "11111111-1111-1111-1111-111111111111",
    );
    let error = push(
        "timeout_s = 1",
        &format!("disks = [{{ path = {path:?}, uuid = '{uuid}' }}]"),
    )
    .unwrap_err();
    assert!(error.contains(path.to_str().unwrap()), "{error}");
    push("lease_ms = 4000", "lease_ms = 5000").unwrap();
    let status = format!("{:?}", call(cmand_client::Request::Status));
    assert!(status.contains("not yet in effect on n1, n2"), "{status}");
}

// SPDX-License-Identifier: GPL-2.0-only
//! Watchdog drivers that reset late, appear late, or are a poor choice.

use std::fs;
use std::fs::File;
use std::path::Path;

use cmand_client::Status;
use fenced_client::Reply;
use fenced_client::Request;

use crate::cluster::Cluster;
use crate::watchdog::section;
use lab::wait_until;

/// The section for a simulated driver and one disk, whose msgwait just covers the configured times.
fn with_driver(directory: &Path, identity: &str) -> Option<String> {
    fs::write(directory.join("watchdog.identity"), identity).unwrap();
    let path = directory.join("disk");
    File::create(&path).unwrap().set_len(4 << 20).unwrap();
    let table = pill_disk::create(&path, 9, &["n1", "n2"]).unwrap();
    let uuid = table.header.uuid;
    Some(section(directory) + &format!("disks = [{{ path = {path:?}, uuid = '{uuid}' }}]\n"))
}

#[track_caller]
fn await_status(cluster: &Cluster, id: u32, holds: impl Fn(&Status) -> bool) -> Status {
    let (socket, mut found) = (cluster.path(id, "cmand.sock"), None);
    wait_until("the status", || {
        if let Ok(cmand_client::Reply::Status(status)) =
            cmand_client::call(&socket, &cmand_client::Request::Status)
        {
            found = Some(*status).filter(&holds);
        }
        found.is_some()
    });
    found.unwrap()
}

#[test]
fn the_survivor_waits_for_the_second_expiry_of_a_tco_timer() {
    const WAIT_MS: u64 = 13_374;
    let cluster = Cluster::with_watchdog(2, 2, |it| with_driver(it, "iTCO_wdt"));
    await_status(&cluster, 1, |it| it.quorate);
    let status = await_status(&cluster, 2, |it| it.quorate);
    assert_eq!(status.watchdog.unwrap().identity, "iTCO_wdt");
    assert!(!format!("{:?}", status.troubles).contains("not yet in effect"));

    let ask = |request| fenced_client::call(&cluster.path(1, "fenced.sock"), &request).unwrap();
    let node = status.node;
    let (Reply::Plan(plan), Reply::Test(tested)) =
        (ask(Request::Plan { node }), ask(Request::Test { node }))
    else {
        panic!("no plan or no test")
    };
    let wait = plan.methods[0].wait.as_ref().unwrap();
    assert!(wait.starts_with(&format!("{WAIT_MS} ms = ")), "{wait}");
    assert_eq!(tested[0].failure, "");

    let begun = std::time::Instant::now();
    let agent = cluster.agent(1, "plug=n2");
    cluster.halt_when_unfed(2);
    agent.exits(0);
    assert!(begun.elapsed().as_millis() >= WAIT_MS.into());
}

#[test]
fn a_node_joins_only_when_its_holder_driver_and_disk_have_appeared() {
    let mut cluster = Cluster::with_watchdog(1, 1, |it| with_driver(it, "Software Watchdog"));
    await_status(&cluster, 1, |it| it.quorate);
    for daemon in ["fenced", "cmand", "fenced-watchdog"] {
        assert_eq!(cluster.stop(1, daemon), Some(0), "{daemon}");
    }
    let [device, disk] = ["watchdog", "disk"].map(|name| cluster.shared.file(name));
    let away = |path: &Path| path.with_extension("away");
    for path in [&device, &disk] {
        fs::rename(path, away(path)).unwrap();
    }
    let waits_for = |cluster: &Cluster, text: &str| {
        let status = await_status(cluster, 1, |it| it.reason.contains(text));
        assert_eq!((status.quorate, status.view), (false, 0));
        assert!(status.troubles[0].starts_with("cannot arm the watchdog"));
    };
    cluster.start(1, "cmand");
    waits_for(&cluster, "fenced-watchdog is not running");
    assert_eq!(cluster.stop(1, "cmand"), Some(0));

    cluster.start(1, "cmand");
    cluster.start(1, "fenced");
    cluster.start(1, "fenced-watchdog");
    waits_for(&cluster, "no such device");
    fs::rename(away(&device), &device).unwrap();
    waits_for(&cluster, "/disk");
    fs::rename(away(&disk), &disk).unwrap();
    cluster.await_domain(1, 1);
    let status = await_status(&cluster, 1, |it| it.quorate);
    assert!(status.troubles.iter().any(|it| it.contains("softdog")));
}

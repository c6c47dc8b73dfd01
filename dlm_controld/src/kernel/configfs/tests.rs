// SPDX-License-Identifier: GPL-2.0-only
//! The backend against a model of the module's directories that writes down
//! every operation with its bytes: order and bytes are the interface.

use super::*;
use crate::kernel::files::fake::FakeFiles;

/// A module that was just loaded.
fn loaded() -> FakeFiles {
    let with = |files: FakeFiles, (name, value)| files.with(name, Some(value));
    DEFAULTS.into_iter().fold(FakeFiles::default(), with)
}

fn backend(files: FakeFiles) -> Configfs<FakeFiles> {
    let addresses = [(1, "192.0.2.1"), (2, "192.0.2.2"), (3, "2001:db8::3")];
    let identity = Identity {
        cluster: "alpha".into(),
        node: 1,
        addresses: addresses
            .iter()
            .map(|(n, a)| (*n, a.parse().unwrap()))
            .collect(),
        log_debug: false,
    };
    Configfs::new(files, identity)
}

fn begun(lockspaces: &[&str]) -> Configfs<FakeFiles> {
    let backend = backend(FakeFiles::new(lockspaces));
    backend.begin().unwrap();
    backend.files.take();
    backend
}

fn start(members: &[u32], released: &[u32], renewed: &[u32]) -> Start {
    let nodes = |list: &[u32]| list.iter().map(|node| NodeId(*node)).collect::<Vec<_>>();
    Start {
        lockspace: "web".into(),
        id: 0x5a81_c2f3,
        change: 1,
        members: nodes(members),
        weights: members.iter().map(|node| (NodeId(*node), 1)).collect(),
        nodir: false,
        failed: nodes(released),
        released: nodes(released),
        renewed: nodes(renewed),
    }
}

#[test]
fn it_begins_by_wiping_and_ends_with_the_monitor_and_then_the_local_node() {
    let files = loaded();
    for left in [
        "cluster",
        "cluster/comms/7",
        "cluster/spaces/old",
        "cluster/spaces/old/nodes/7",
    ] {
        files.add(&Path::new(CONFIGFS).join(left));
    }
    let backend = backend(files);
    backend.begin().unwrap();
    let expected = [
        "rmdir C/cluster/comms/7",
        "rmdir C/cluster/spaces/old/nodes/7",
        "rmdir C/cluster/spaces/old",
        "rmdir C/cluster",
        "mkdir C/cluster",
        r#"write C/cluster/mark "0""#,
        r#"write C/cluster/log_debug "0""#,
        r#"write C/cluster/recover_callbacks "1""#,
        r#"write C/cluster/cluster_name "alpha""#,
        "mkdir C/cluster/spaces/dlm_controld-probe",
        "mkdir C/cluster/spaces/dlm_controld-probe/nodes/1",
        "rmdir C/cluster/spaces/dlm_controld-probe/nodes/1",
        "rmdir C/cluster/spaces/dlm_controld-probe",
        "open dlm-monitor",
        "mkdir C/cluster/comms/1",
        r#"write C/cluster/comms/1/nodeid "1""#,
        "write C/cluster/comms/1/addr [2, 0, 0, 0, 192, 0, 2, 1, 0, 0, 0, 0, 0, 0, 0, 0, \
         0, 0, 0, 0, 0, 0, 0, 0] and zeroes: true",
        r#"write C/cluster/comms/1/local "1""#,
    ];
    assert_eq!(backend.files.take(), expected);
    assert!(backend.told().monitor.is_some(), "held open");
}

#[test]
fn settings_of_an_earlier_controller_are_reset_before_the_first_node() {
    let files = loaded()
        .with("protocol", Some("1"))
        .with("tcp_port", Some("21065"))
        .with("mark", Some("7"))
        .with("timewarn_cs", None);
    let backend = backend(files);
    backend.begin().unwrap();
    let expected = [
        "mkdir C/cluster",
        r#"write C/cluster/protocol "0""#,
        r#"write C/cluster/tcp_port "21064""#,
        r#"write C/cluster/mark "0""#,
        r#"write C/cluster/log_debug "0""#,
    ];
    assert_eq!(backend.files.take()[..5], expected);
}

#[test]
fn other_members_get_entries_with_whole_addresses() {
    let backend = begun(&[]);
    backend
        .set_members(&Members::from([(1, 10), (2, 20), (3, 30)]))
        .unwrap();
    let v4 = "2, 0, 0, 0, 192, 0, 2";
    let expected = [
        "mkdir C/cluster/comms/2".to_owned(),
        r#"write C/cluster/comms/2/nodeid "2""#.to_owned(),
        format!(
            "write C/cluster/comms/2/addr [{v4}, 2{}] and zeroes: true",
            ", 0".repeat(16)
        ),
        "mkdir C/cluster/comms/3".to_owned(),
        r#"write C/cluster/comms/3/nodeid "3""#.to_owned(),
        "write C/cluster/comms/3/addr [10, 0, 0, 0, 0, 0, 0, 0, 32, 1, 13, 184, 0, 0, 0, 0, \
         0, 0, 0, 0, 0, 0, 0, 3] and zeroes: true"
            .to_owned(),
    ];
    assert_eq!(backend.files.take(), expected);
    backend
        .set_members(&Members::from([(1, 10), (2, 20), (3, 30)]))
        .unwrap();
    assert!(
        backend.files.take().is_empty(),
        "nothing new, nothing written"
    );
}

#[test]
fn a_node_that_is_down_or_another_incarnation_loses_its_entry() {
    let backend = begun(&[]);
    backend
        .set_members(&Members::from([(1, 10), (2, 20), (3, 30)]))
        .unwrap();
    backend.files.take();
    backend
        .set_members(&Members::from([(1, 10), (3, 31)]))
        .unwrap();
    let journal = backend.files.take();
    let expected = [
        "rmdir C/cluster/comms/2",
        "rmdir C/cluster/comms/3",
        "mkdir C/cluster/comms/3",
    ];
    assert_eq!(journal[..3], expected);
    backend.set_members(&Members::from([(3, 31)])).unwrap();
    assert!(backend.files.take().is_empty(), "the own entry stays");
    let unknown = backend.set_members(&Members::from([(9, 1)]));
    assert!(matches!(unknown, Err(KernelError::UnknownNode(9))));
}

#[test]
fn a_member_is_renewed_with_a_whole_entry() {
    let backend = begun(&[]);
    let members = Members::from([(1, 10), (2, 20)]);
    backend.set_members(&members).unwrap();
    let added = backend.files.take();
    backend.renew(2).unwrap();
    backend.renew(3).unwrap();
    backend.set_members(&members).unwrap();
    let journal = backend.files.take();
    assert_eq!(journal[0], "rmdir C/cluster/comms/2");
    assert_eq!(journal[1..], added);
}

#[test]
fn a_kernel_without_release_recover_is_recognized() {
    for value in [None, Some("0")] {
        let backend = backend(FakeFiles::new(&["web"]).with(RELEASE_RECOVER, value));
        let release_recover = value.is_some();
        assert_eq!(backend.begin().unwrap(), Module::InTree { release_recover });
        backend.start(&start(&[1, 2], &[], &[])).unwrap();
        backend.start(&start(&[1], &[2], &[])).unwrap();
    }
}

#[test]
fn a_node_that_has_moved_gets_an_entry_with_its_new_address() {
    let backend = begun(&[]);
    let members = Members::from([(1, 10), (2, 20)]);
    backend.set_members(&members).unwrap();
    backend.files.take();
    let moved = [(2, IpAddr::from([192, 0, 2, 22]))];
    backend.identity.addresses.learn(moved);
    backend.set_members(&members).unwrap();
    let journal = backend.files.take();
    assert_eq!(journal.len(), 4, "{journal:?}");
    assert_eq!(journal[0], "rmdir C/cluster/comms/2");
    assert!(journal[3].contains("192, 0, 2, 22,"), "{journal:?}");
}

#[test]
fn a_join_writes_the_id_the_members_and_starts_before_the_answer() {
    let backend = begun(&["web"]);
    backend.start(&start(&[1, 2], &[], &[])).unwrap();
    assert_eq!(backend.answer("web", 0).unwrap(), Answered::Taken);
    let expected = [
        "mkdir C/cluster/spaces/web",
        r#"write S/web/id "1518453491""#,
        "mkdir C/cluster/spaces/web/nodes/1",
        r#"write C/cluster/spaces/web/nodes/1/nodeid "1""#,
        r#"write C/cluster/spaces/web/nodes/1/weight "1""#,
        "mkdir C/cluster/spaces/web/nodes/2",
        r#"write C/cluster/spaces/web/nodes/2/nodeid "2""#,
        r#"write C/cluster/spaces/web/nodes/2/weight "1""#,
        r#"write S/web/control "1""#,
        r#"write S/web/event_done "0""#,
    ];
    assert_eq!(backend.files.take(), expected);
}

#[test]
fn weights_and_the_lack_of_a_directory_are_written_before_the_start() {
    let backend = begun(&["web"]);
    let mut first = start(&[1, 2], &[], &[]);
    first.weights.insert(NodeId(2), 0);
    backend.start(&first).unwrap();
    let written = backend.files.take();
    let weight =
        |node, weight| format!(r#"write C/cluster/spaces/web/nodes/{node}/weight "{weight}""#);
    assert!(written.contains(&weight(1, 1)) && written.contains(&weight(2, 0)));
    let mut second = first.clone();
    second.weights.insert(NodeId(1), 3);
    second.nodir = true;
    backend.start(&second).unwrap();
    let expected = [
        weight(1, 3),
        r#"write S/web/nodir "1""#.into(),
        r#"write S/web/control "1""#.into(),
    ];
    assert_eq!(backend.files.take(), expected);
}

#[test]
fn a_change_removes_who_departed_renews_who_is_back_and_adds_who_joined() {
    let backend = begun(&["web"]);
    backend.start(&start(&[1, 2, 3], &[], &[])).unwrap();
    backend.files.take();
    backend.stop("web", true).unwrap();
    backend.start(&start(&[1, 3, 4], &[2], &[3])).unwrap();
    let expected = [
        r#"write S/web/control "0""#,
        r#"write C/cluster/spaces/web/nodes/2/release_recover "1""#,
        "rmdir C/cluster/spaces/web/nodes/2",
        "rmdir C/cluster/spaces/web/nodes/3",
        "mkdir C/cluster/spaces/web/nodes/3",
        r#"write C/cluster/spaces/web/nodes/3/nodeid "3""#,
        r#"write C/cluster/spaces/web/nodes/3/weight "1""#,
        "mkdir C/cluster/spaces/web/nodes/4",
        r#"write C/cluster/spaces/web/nodes/4/nodeid "4""#,
        r#"write C/cluster/spaces/web/nodes/4/weight "1""#,
        r#"write S/web/control "1""#,
    ];
    assert_eq!(backend.files.take(), expected);
}

#[test]
fn a_leave_stops_cleans_up_and_answers() {
    let backend = begun(&["web"]);
    backend.start(&start(&[1, 2], &[], &[])).unwrap();
    backend.files.take();
    backend.stop("web", true).unwrap();
    backend.forget("web").unwrap();
    backend.answer("web", 0).unwrap();
    let expected = [
        r#"write S/web/control "0""#,
        "rmdir C/cluster/spaces/web/nodes/1",
        "rmdir C/cluster/spaces/web/nodes/2",
        "rmdir C/cluster/spaces/web",
        r#"write S/web/event_done "0""#,
    ];
    assert_eq!(backend.files.take(), expected);
    backend.start(&start(&[1], &[], &[])).unwrap();
    assert!(
        backend
            .files
            .take()
            .contains(&r#"write S/web/id "1518453491""#.to_owned())
    );
}

#[test]
fn a_lockspace_that_is_gone_counts_as_stopped_and_takes_no_answer() {
    let backend = begun(&[]);
    backend.stop("web", true).unwrap();
    assert_eq!(backend.answer("web", 0).unwrap(), Answered::NobodyWaits);
    let error = backend.start(&start(&[1], &[], &[])).unwrap_err();
    assert_eq!(
        error.result(),
        -(nix::errno::Errno::EIO as i32),
        "no errno in the model"
    );
    assert!(
        error.to_string().contains("/sys/kernel/dlm/web/id"),
        "{error}"
    );
}

#[test]
fn it_ends_without_leaving_anything() {
    let backend = begun(&[]);
    backend
        .set_members(&Members::from([(1, 10), (2, 20)]))
        .unwrap();
    backend.files.take();
    backend.end().unwrap();
    let expected = [
        "rmdir C/cluster/comms/1",
        "rmdir C/cluster/comms/2",
        "rmdir C/cluster",
    ];
    assert_eq!(backend.files.take(), expected);
    assert!(backend.told().monitor.is_none());
}

#[test]
fn lockspaces_in_the_kernel_are_found() {
    let backend = backend(FakeFiles::new(&["a", "b"]));
    assert_eq!(backend.lockspaces().unwrap(), ["a", "b"]);
}

#[test]
fn lost_requests_are_found_in_sysfs_and_the_kernel_log() {
    let log = Some("6,7,100,-;dlm: a: leaving the lockspace group...\n");
    let (new, leaving) = (Phase::New { flags: 0 }, Phase::Leaving { recover: None });
    for (id, log, log_info, expected) in [
        (Some("0"), log, "1", &[new, new][..]),
        (Some("9"), log, "1", &[leaving, Phase::Started]),
        (Some("9"), log, "0", &[Phase::Started; 2]),
        (Some("9"), None, "1", &[Phase::Started; 2]),
        (None, log, "1", &[]),
    ] {
        let files = FakeFiles::new(&["a", "b"]).with("id", id).with("kmsg", log);
        files.add(&Path::new(CONFIGFS).join(CLUSTER));
        let found = backend(files.with("log_info", Some(log_info))).survey();
        let phases: Vec<Phase> = found.unwrap().iter().map(|found| found.phase).collect();
        assert_eq!(phases, expected, "{id:?} {log:?} {log_info}");
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Every listing against a file under review; `REWRITE=1` writes them again.

use dlm_controld_client::PlockState;

use super::*;

fn n(nodes: &[u32]) -> Vec<NodeId> {
    nodes.iter().map(|node| NodeId(*node)).collect()
}

fn lockspace_node(node: u32, member: bool) -> LockspaceNode {
    LockspaceNode {
        node: NodeId(node),
        member,
        departure: None,
        start: member,
        added: 1,
        removed: 0,
        check_fence: false,
        failed_at: 0,
    }
}

fn lockspaces() -> Vec<Lockspace> {
    let change = Change {
        first: 4,
        number: 4,
        members: n(&[1, 2, 3]),
        joined: 1,
        removed: 0,
        failed: 0,
    };
    let new_change = Change {
        first: 5,
        number: 6,
        members: n(&[1, 2]),
        joined: 0,
        removed: 1,
        failed: 1,
    };
    let mut dead = lockspace_node(3, false);
    (dead.departure, dead.removed) = (Some(Departure::NodeFailed), 5);
    (dead.check_fence, dead.failed_at) = (true, 88123);
    let web = Lockspace {
        delegated_files: 2,
        plocks_full: false,
        hang: None,
        name: "web".into(),
        id: 0x0a81_c2f3,
        flags: CREATED_FS,
        joining: false,
        leaving: false,
        stopped: true,
        recovering: false,
        change: Some(change),
        new_change: Some(new_change),
        wait: Wait::Fencing { nodes: n(&[3]) },
        nodes: vec![lockspace_node(1, true), lockspace_node(2, true), dead],
    };
    let joining = Lockspace {
        delegated_files: 0,
        plocks_full: false,
        hang: None,
        name: "new".into(),
        id: 0x77,
        flags: 0,
        joining: true,
        leaving: false,
        stopped: true,
        recovering: false,
        change: None,
        new_change: None,
        wait: Wait::Protocol,
        nodes: vec![],
    };
    vec![web, joining]
}

fn node(node: u32) -> Node {
    Node {
        node: NodeId(node),
        member: true,
        seen: true,
        added: 71,
        removed: 0,
        failed: 0,
        failed_wall: 0,
        fenced: 0,
        fenced_wall: 0,
        fenced_by: 0,
        must_be_fenced: None,
    }
}

fn daemon() -> Status {
    let mut dead = node(3);
    (dead.member, dead.removed, dead.failed) = (false, 88123, 88123);
    (dead.failed_wall, dead.must_be_fenced) = (1_795_167_301, Some(FenceReason::NodeFailed));
    (dead.fenced, dead.fenced_wall, dead.fenced_by) = (60_000, 1_795_100_000, 2);
    let mut unseen = node(4);
    (unseen.member, unseen.seen, unseen.added) = (false, false, 0);
    unseen.must_be_fenced = Some(FenceReason::Startup);
    let mut lost = node(2);
    lost.must_be_fenced = Some(FenceReason::ProcessFailed);
    (lost.failed, lost.failed_wall) = (88130, 1_795_167_308);
    Status {
        awaits_restart: Default::default(),
        version: "0.5.0".into(),
        node: NodeId(1),
        kernel: "netlink".into(),
        protocol: Some(1),
        daemons: n(&[1, 2]),
        view: 5212,
        quorate: true,
        fence_view: 5212,
        fence_master: 1,
        fencing: 3,
        now: 88140,
        now_wall: 1_795_167_310,
        lockspaces: 2,
        nodes: vec![node(1), lost, dead, unseen],
    }
}

fn check(fixture: &str, rendered: &[u8]) {
    let path = format!("{}/fixtures/{fixture}", env!("CARGO_MANIFEST_DIR"));
    if std::env::var_os("REWRITE").is_some() {
        std::fs::write(&path, rendered).unwrap();
    }
    let expected = std::fs::read(&path).unwrap();
    let text = String::from_utf8_lossy(rendered);
    assert_eq!(text, String::from_utf8_lossy(&expected), "{fixture}");
}

fn text(render: impl FnOnce(&mut Vec<u8>) -> Result<()>) -> Vec<u8> {
    let mut out = Vec::new();
    render(&mut out).unwrap();
    out
}

#[test]
fn lockspaces_are_shown_as_under_review() {
    check("ls.txt", &text(|out| ls(out, &lockspaces(), false)));
    check("ls-nodes.txt", &text(|out| ls(out, &lockspaces(), true)));
    assert!(text(|out| ls(out, &[], true)).is_empty());
}

#[test]
fn the_daemon_is_shown_as_under_review() {
    check("status.txt", &text(|out| status(out, &daemon())));
}

#[test]
fn locks_are_shown_as_under_review() {
    let all = crate::locks::parse(include_bytes!("../../fixtures/web_locks")).unwrap();
    check("lockdump.txt", &text(|out| lockdump(out, &all)));
    check("lockdump.json", &serde_json::to_vec_pretty(&all).unwrap());
}

#[test]
fn all_of_a_lockspace_is_shown_as_under_review() {
    use dlm_waits::debugfs;
    let all = debugfs::Lockspace {
        resources: debugfs::resources(include_str!("../../fixtures/web_all")).unwrap(),
        idle: debugfs::idle(include_str!("../../fixtures/web_toss")).unwrap(),
        waiters: debugfs::waiters(include_str!("../../fixtures/web_waiters")).unwrap(),
        waits: Some(3),
    };
    let short = Detail::default();
    check("lockdebug.txt", &text(|out| lockdebug(out, &all, short)));
    let long = Detail {
        summary: true,
        verbose: true,
        wide: true,
    };
    check("lockdebug-all.txt", &text(|out| lockdebug(out, &all, long)));
    check("lockdebug.json", &serde_json::to_vec_pretty(&all).unwrap());
}

fn posix_locks() -> Vec<Plock> {
    let lock = |state, exclusive| dlm_controld_client::PlockLock {
        node: NodeId(2),
        pid: 4242,
        owner: 0xffff_8881_0a0b_0c00,
        exclusive,
        start: 0,
        end: 9,
        state,
    };
    let plock = |keeper: Option<u32>, lock| Plock {
        delegated: keeper == Some(1),
        number: 33_129,
        keeper: keeper.map(NodeId),
        lock,
    };
    vec![
        plock(None, Some(lock(PlockState::Held, true))),
        plock(None, Some(lock(PlockState::Waiting, false))),
        plock(Some(1), Some(lock(PlockState::Pending, true))),
        plock(Some(1), None),
    ]
}

#[test]
fn posix_locks_are_shown_as_under_review() {
    check("plocks.txt", &text(|out| plocks(out, &posix_locks())));
    check(
        "plocks.json",
        &serde_json::to_vec_pretty(&posix_locks()).unwrap(),
    );
}

#[test]
fn json_is_as_under_review() {
    check(
        "ls.json",
        &serde_json::to_vec_pretty(&lockspaces()).unwrap(),
    );
    check(
        "status.json",
        &serde_json::to_vec_pretty(&daemon()).unwrap(),
    );
    let (lockspace, minor) = ("web", 57);
    let joined = crate::results::Joined { lockspace, minor };
    check("join.json", &serde_json::to_vec_pretty(&joined).unwrap());
    let left = crate::results::Left { lockspace };
    check("leave.json", &serde_json::to_vec_pretty(&left).unwrap());
}

#[test]
fn what_a_join_does_is_said_before() {
    let line = |flags| String::from_utf8(text(|out| joining(out, "web", 0o600, flags))).unwrap();
    assert_eq!(line(0), "Joining lockspace \"web\" permission 600\n");
    let flags = control::NEW_EXCLUSIVE | control::FS;
    assert_eq!(
        line(flags),
        "Joining lockspace \"web\" permission 600 flags NEWEXCL FS \n"
    );
}

#[test]
fn every_wait_has_its_words() {
    let cases = [
        (Wait::Messages { nodes: n(&[1, 2]) }, "wait messages 2"),
        (Wait::View, "wait ringid"),
        (Wait::Quorum, "wait quorum"),
        (Wait::Fencing { nodes: n(&[]) }, "wait fencing"),
        (Wait::Halted, "wait halted"),
        (Wait::None, "wait recovery"),
    ];
    let mut lockspace = lockspaces().remove(0);
    for (reason, words) in cases {
        (lockspace.wait, lockspace.recovering) = (reason, true);
        assert_eq!(wait(&lockspace).as_deref(), Some(words));
    }
    lockspace.recovering = false;
    assert_eq!(wait(&lockspace), None);
}

#[test]
fn the_wire_to_each_node_is_a_line() {
    let peer = dlm_client::Node {
        node: 2,
        incarnation: 9,
        address: Some([10, 78, 0, 2].into()),
        up: true,
        local: false,
        state: Some(dlm_client::PeerState::Established),
        suspicion: dlm_client::Suspicion::SendStuck,
        sent: 1,
        received: 2,
        resent: 3,
        dropped: 11,
        unacked: 4,
        wire: Some(dlm_client::Wire::Authenticated),
        duplicates: 6,
        resets: 5,
        refusals: 7,
        auth_failures: 8,
        acked_ms: Some(90),
        stalled_ms: 0,
    };
    let shown = |stalled_ms| {
        let peer = dlm_client::Node {
            stalled_ms,
            ..peer.clone()
        };
        let mut out = Vec::new();
        wire(&mut out, &[peer]).unwrap();
        String::from_utf8(out).unwrap()
    };
    let line = "wire 2 authenticated at 10.78.0.2 established suspicion send-stuck unacked 4 \
                resets 5 duplicates 6 refusals 7 auth_failures 8\n";
    assert_eq!(shown(4_999), line);
    let dead = "wire 2 is dead: nothing acknowledged for 12.3 s: TCP transmission is stalled; \
                check the network path and its MTU\n";
    assert_eq!(shown(12_345), format!("{line}{dead}"));
}

#[test]
fn a_module_that_another_daemon_steers_says_who() {
    let status = dlm_client::Status {
        abi_version: 3,
        cluster: "alpha".to_owned(),
        node: 3,
        quorate: true,
        dropped: 0,
        controller: "configfs dlm_controld (pid 7)".to_owned(),
    };
    let mut out = Vec::new();
    module(&mut out, &status).unwrap();
    assert_eq!(
        String::from_utf8(out).unwrap(),
        "cluster nodeid 3 quorate 1 name alpha\ncontrolled by configfs dlm_controld (pid 7)\n"
    );
}

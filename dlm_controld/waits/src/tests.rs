// SPDX-License-Identifier: GPL-2.0-only
//! From the nodes' debugfs files to the tree that an operator reads.

use dlm_controld_client::Wait;
use dlm_controld_client::blockers::Blockers;
use dlm_controld_client::blockers::LineKind;
use dlm_controld_client::hang::Cause;
use dlm_controld_core::NodeId;
use dlm_controld_core::waits::PosixLock;
use dlm_controld_core::waits::PosixWait;
use proptest::prelude::*;

use crate::Findings;
use crate::names::Object;
use crate::report::Details;
use crate::report::Space;

const IV: i32 = -1;
const NL: i32 = 0;
const PR: i32 = 3;
const EX: i32 = 5;

/// Node, thread, granted mode, requested mode.
type Lock = (u32, u32, i32, i32);

struct Cluster {
    findings: Findings,
    last_id: u32,
}

impl Cluster {
    fn new() -> Self {
        let names = (1..=3).map(|id| (NodeId(id), format!("n{id}"))).collect();
        Self {
            findings: Findings {
                names,
                ..Findings::default()
            },
            last_id: 0,
        }
    }

    fn space(&mut self, node: u32, lockspace: &str) -> &mut Space {
        let report = self.findings.reports.entry(NodeId(node)).or_default();
        report.lockspaces.entry(lockspace.into()).or_default()
    }

    fn details(&mut self, node: u32) -> &mut Details {
        self.findings.details.entry(NodeId(node)).or_default()
    }

    /// Adds a resource to lockspace `web`, as each node's debugfs shows it five seconds later.
    fn add(&mut self, name: &[u8], master: u32, locks: &[Lock]) {
        let hex: String = name.iter().map(|byte| format!(" {byte:02x}")).collect();
        for own in 1..=3 {
            let shown = |node| if node == own { 0 } else { node };
            let head = format!(
                "rsb 0 {} 0 200 0 0 0 {} hex{hex}",
                shown(master),
                name.len()
            );
            let mut lines = vec!["rsb ptr nodeid".to_owned(), head];
            for (id, &(node, pid, granted, requested)) in (self.last_id + 1..).zip(locks) {
                let ids = match own {
                    _ if own == node => format!("{id:x} {} ffff", shown(master)),
                    _ if own == master => format!("ffff {node} {id:x}"),
                    _ => continue,
                };
                let queue = u8::from(requested != IV) + 2 * u8::from(granted != IV);
                let state = format!("{queue} {granted} {requested}");
                lines.push(format!("lkb {ids} {pid} 0 0 0 {state} -1 0 0 0 0 0"));
            }
            let found = &mut self.space(own, "web").resources;
            crate::scan::contended(lines.into_iter(), NodeId(own), 5_000_000_000, found).unwrap();
        }
        self.last_id += locks.len() as u32;
    }

    fn tree(&self) -> Vec<String> {
        lines(&self.findings.report())
    }
}

fn lines(report: &Blockers) -> Vec<String> {
    report
        .tree()
        .into_iter()
        .map(|line| " ".repeat(line.depth) + &line.text)
        .collect()
}

#[test]
fn a_hang_is_blamed_on_a_freeze_or_a_holder_but_not_on_a_flock() {
    let cause = |cluster: &Cluster, is_frozen| {
        crate::hang::cause(&cluster.findings.report(), "web", NodeId(1), is_frozen)
    };
    let waits_for = |node| [(node, 0, EX, IV), (1, 10, NL, PR)];
    let mut cluster = Cluster::new();
    cluster.add(b"       6              2a", 1, &waits_for(2));
    assert_eq!(cause(&cluster, false), Cause::Unknown);
    assert_eq!(cause(&cluster, true), Cause::Frozen { node: NodeId(1) });
    cluster.findings.missing.insert(NodeId(3), "did not answer");
    assert_eq!(cause(&cluster, true), Cause::Unknown);
    cluster.add(b"       2              2b", 2, &waits_for(3));
    let held = Cause::Held {
        resource: "GFS2 inode 43".into(),
        node: NodeId(3),
        pid: None,
    };
    assert_eq!(cause(&cluster, false), held);
    cluster.add(b"       1               2", 3, &waits_for(2));
    assert_eq!(cause(&cluster, true), Cause::Frozen { node: NodeId(2) });
}

#[test]
fn a_busy_lockspace_does_not_hide_another() {
    let mut cluster = Cluster::new();
    for (lockspace, count) in [("busy", 600), ("quiet", 1)] {
        for name in 0..count {
            let locks = [(1, 10, EX, IV), (1, 11, IV, EX)];
            cluster.add(name.to_string().as_bytes(), 1, &locks);
        }
        *cluster.space(1, lockspace) = std::mem::take(cluster.space(1, "web"));
    }
    let mut report = cluster.findings.report();
    assert_eq!(report.waits.len(), 500);
    report.restrict_to("quiet");
    assert_eq!(report.waits.len(), 1);
}

#[test]
fn a_chain_is_followed_across_nodes_threads_queues_and_lockspaces() {
    let mut cluster = Cluster::new();
    cluster.add(
        b"a",
        3,
        &[
            (1, 10, PR, IV),
            (3, 39, NL, IV),
            (2, 21, IV, EX),
            (3, 31, IV, PR),
        ],
    );
    cluster.details(2).threads.insert(21, (20, "db".into()));
    let lock = |node, pid| PosixLock {
        node: NodeId(node),
        pid,
        exclusive: true,
    };
    let (request, holders) = (lock(3, 30), vec![lock(2, 20)]);
    let wait = PosixWait {
        inode: 7,
        start: 0,
        end: 9,
        request,
        age_ms: 61_000,
        holders,
        file_owner: None,
    };
    cluster.space(3, "fs").posix.push(wait);
    let expected = [
        "n1 pid 10 blocks:",
        " n2 pid 20 (db) waits 5 s for EX on \"a\" in web; held PR by n1 pid 10",
        "  n3 pid 30 waits 61 s for WR on bytes 0-9 of inode 7 in fs; held WR by n2 pid 20",
        "  n3 pid 31 waits 5 s for PR on \"a\" in web; queued behind EX of n2 pid 20 (db)",
    ];
    let mut report = cluster.findings.report();
    assert_eq!(lines(&report), expected);
    report.restrict_to("fs");
    assert_eq!(lines(&report), expected[..3]);
}

#[test]
fn a_cycle_includes_neither_its_dependents_nor_sibling_threads() {
    let mut cluster = Cluster::new();
    cluster.add(
        b"a",
        1,
        &[(1, 10, PR, EX), (2, 20, PR, EX), (3, 30, IV, EX)],
    );
    cluster.add(b"b", 1, &[(3, 31, EX, IV), (3, 32, IV, EX)]);
    cluster.details(3).threads.insert(32, (31, "db".into()));
    assert_eq!(cluster.findings.report().cycles, [[0, 1]]);
    let expected = [
        "possible deadlock: n1 pid 10, n2 pid 20",
        " n1 pid 10 waits 5 s to convert PR to EX on \"a\" in web; held PR by n2 pid 20",
    ];
    assert_eq!(cluster.tree()[..2], expected);
}

#[test]
fn a_wait_on_a_dead_master_is_shown_below_the_failed_fencing() {
    let mut cluster = Cluster::new();
    cluster.add(b"a", 3, &[(3, 30, EX, IV), (1, 10, IV, EX)]);
    cluster.findings.reports.remove(&NodeId(3));
    cluster.findings.missing.insert(NodeId(3), "did not answer");
    let mut expected = [
        "no blocker reported by master n3:",
        " n1 pid 10 waits 5 s for EX on \"a\" in web",
        "n3: did not answer",
    ];
    assert_eq!(cluster.tree(), expected);
    cluster.space(1, "web").stall = Some(Wait::Messages {
        nodes: vec![NodeId(2)],
    });
    cluster.space(2, "web").stall = Some(Wait::Fencing {
        nodes: vec![NodeId(3)],
    });
    cluster
        .findings
        .fencing
        .insert(NodeId(3), "method power failed".into());
    expected[0] = "lockspace web: recovery waits until n3 is fenced; method power failed";
    assert_eq!(cluster.tree(), expected);
}

#[test]
fn glocks_replace_the_threads_that_made_the_dlm_requests() {
    let mut cluster = Cluster::new();
    cluster.add(
        b"       2              2a",
        1,
        &[(1, 98, EX, IV), (2, 99, IV, PR)],
    );
    assert_eq!(cluster.tree()[0], "n1 blocks:");
    let wanted = cluster.findings.wanted();
    let files = [
        "G:  s:EX n:2/2a f:D t:EX\n H: s:EX f:H e:0 p:10 [\nG:  s: n:2/1 ] x\n I: n:1/42\n\
         G:  s:EX n:2/2b f: t:EX\n H: s:EX f:H e:0 p:12 [other] x\n\
         G:  s:EX n:3/11 f: t:EX\n H: s:EX f:H e:0 p:11 [dd] x\n H: s:EX f:W e:0 p:10 [cp] x",
        "G:  s:UN n:2/2a f:l t:SH\n H: s:SH f:AW e:0 p:20 [ls] x",
    ];
    for (node, file) in (1..).zip(files) {
        let is_wanted = |id| wanted.glocks["web"].contains(&id);
        let glocks = crate::gfs2::glocks(file.lines().map(str::to_owned), is_wanted);
        assert!(glocks.iter().all(|glock| glock.id.number != 0x2b));
        cluster.details(node).glocks.insert("web".into(), glocks);
    }
    cluster
        .details(1)
        .paths
        .push(("web".into(), Object::Inode(42), "/w/f".into()));
    let expected = [
        "n1 pid 11 blocks:",
        " n1 pid 10 waits for EX on GFS2 resource group 17 in web; held EX by n1 pid 11",
        "  n2 pid 20 waits 5 s for PR on GFS2 inode 42 (/w/f) in web; held EX by n1 pid 10",
    ];
    assert_eq!(cluster.tree(), expected);
}

#[test]
fn hostile_names_stay_text_and_redaction_leaves_none() {
    let mut cluster = Cluster::new();
    for name in [
        &b"<b>\n\x1b[2J"[..],
        b"\xff\x00",
        b"       2              2a",
    ] {
        cluster.add(name, 1, &[(1, 10, EX, IV), (1, 11, IV, EX)]);
    }
    let details = cluster.details(1);
    details.threads = [10, 11]
        .map(|id| (id, (id, "secret\u{202e}\u{9b}".into())))
        .into();
    details
        .paths
        .push(("web".into(), Object::Inode(42), "/secret\r".into()));
    let text = cluster.tree().concat();
    for part in [
        r#""<b>\n\u{1b}[2J""#,
        "0xff00",
        r"(secret\u{202e}\u{9b})",
        r"(/secret\r)",
    ] {
        assert!(text.contains(part), "{part} in {text}");
    }
    for readable in ["web", "other"] {
        let mut report = cluster.findings.report();
        report.redact(&[readable.to_owned()].into());
        let text = serde_json::to_string(&report).unwrap();
        assert!(!text.contains("secret"));
        let names = ["<b>", "ff00"].map(|name| text.contains(name));
        assert_eq!(names, [readable == "web"; 2]);
    }
}

#[test]
fn a_truncated_answer_keeps_the_holder_and_the_count() {
    let mut cluster = Cluster::new();
    let mut locks: Vec<Lock> = (100..1100).map(|pid| (2, pid, IV, EX)).collect();
    locks.push((3, 30, EX, IV));
    cluster.add(b"a", 1, &locks);
    let report = cluster.findings.reports.get_mut(&NodeId(1)).unwrap();
    let bytes = report.clone().encode(NodeId(1), 8000);
    assert!(bytes.len() <= 8000);
    *report = serde_json::from_slice(&bytes).unwrap();
    let tree = cluster.tree();
    assert_eq!(tree[0], "n3 pid 30 blocks:");
    assert_eq!(
        tree.last().unwrap(),
        "lockspace web: 938 of 1000 waits are not shown"
    );
}

proptest! {
    #[test]
    fn every_wait_is_in_the_tree_once(locks in any::<[[[u8; 4]; 4]; 4]>()) {
        let (mut cluster, mut waiting) = (Cluster::new(), 0);
        let (id, mode) = (|byte| u32::from(byte) % 3 + 1, |byte| i32::from(byte) % 7 - 1);
        for (name, locks) in (0..).zip(locks) {
            let locks = locks.map(|[a, b, c, d]| (id(a), id(b), mode(c), mode(d)));
            waiting += locks.iter().filter(|lock| lock.3 != IV).count();
            cluster.add(&[name], id(name), &locks);
        }
        let tree = cluster.findings.report().tree();
        prop_assert_eq!(tree.iter().filter(|line| line.kind == LineKind::Wait).count(), waiting);
    }
}

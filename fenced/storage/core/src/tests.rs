// SPDX-License-Identifier: GPL-2.0-only
//! Fencing, repairs and stalls on a modelled target. The lab checks the survivors' writes.

mod admission;
mod lab;
mod targets;
mod unknown_keys;

use cmand_view::{BootId, NodeId, PAYLOAD_LIMIT};

use crate::disk::{Command, Path, Protocol, Type};
use crate::model::Target;
use crate::report::{self, Entry, Kind, Origin};
use crate::{Key, Settings};
use lab::{LUNS, Lab, native, path};

fn fence_scsi(node: u32) -> Settings {
    let mut settings = native(node);
    let scheme = settings.scheme.as_mut().unwrap();
    (scheme.is_native, scheme.key) = (false, Some(Key::of_fence_scsi(NodeId(node))));
    scheme.owners = scheme
        .nodes
        .iter()
        .map(|it| (Key::of_fence_scsi(*it), *it))
        .collect();
    settings
}

#[test]
fn fenced_boot_stays_out_and_the_next_one_returns() {
    for (settings, is_member) in [
        (native as fn(_) -> _, false),
        (native, true),
        (fence_scsi, false),
    ] {
        let mut lab = Lab::new(1, settings);
        lab.mount(3, "b").unwrap();
        assert!(
            lab.changes.iter().all(|it| it.1.starts_with('b')),
            "another LUN was touched"
        );
        if is_member {
            lab.accuse(3)
        } else {
            lab.partition(3)
        }
        lab.fence(3).unwrap();
        assert!(!lab.can_write(3, "a") && !lab.can_write(3, "b"));
        lab.changes.clear();
        lab.run(20);
        if !is_member {
            lab.lose_quorum(3);
            lab.run(10);
        }
        assert!(lab.changes.is_empty(), "{:?}", lab.changes);
        assert!(lab.host(3).is_fenced);
        lab.boot(3);
        lab.run(10);
        assert!(
            lab.can_write(3, "b"),
            "the keys on the LUN show that it is the cluster's"
        );
        assert!(!lab.host(3).core.awaits_unfencing() && !lab.host(3).is_fenced);
    }
}

#[test]
fn victim_never_writes_whenever_it_fails_during_a_repair() {
    for seed in 0..40 {
        let mut lab = Lab::new(seed, [native, fence_scsi][seed as usize % 2]);
        lab.mount(3, "b").unwrap();
        lab.loss = 20;
        for _ in 0..2 {
            lab.targets
                .values_mut()
                .for_each(|it| *it = Target::default());
            (0..lab.random(500)).for_each(|_| lab.step());
        }
        lab.partition(3);
        lab.holds = |node, _, _| node == 3;
        lab.release_at_timeout();
        lab.fence(3)
            .unwrap_or_else(|why| panic!("seed {seed}: {why}"));
        lab.holds = |_, _, _| false;
        for _ in 0..150 {
            assert!(LUNS.iter().all(|it| !lab.can_write(3, it)), "seed {seed}");
            lab.step();
        }
    }
}

#[test]
fn unfinished_registration_is_waited_out_even_by_a_restarted_daemon() {
    let mut lab = Lab::new(1, native);
    *lab.target("a") = Target::default();
    lab.holds = |node, _, it| node == 3 && matches!(it, Command::Register(_));
    lab.run(10);
    assert_eq!(lab.problems(1), [Kind::Unprotected]);
    lab.partition(3);
    lab.restart(1);
    lab.release_at_timeout();
    let start = lab.now_ms();
    lab.fence(3).unwrap();
    assert!(lab.now_ms() >= start + crate::exclusion::REGISTRATION_MS);
    lab.run(1);
    assert!(!lab.can_write(3, "a"));
}

#[test]
fn hung_path_does_not_delay_fencing() {
    let mut lab = Lab::new(1, native);
    lab.holds = |_, path, _| path.sequence == 0;
    lab.run(10);
    lab.partition(3);
    let start = lab.now_ms();
    lab.fence(3).unwrap();
    assert_eq!(lab.now_ms(), start);
    assert!(!lab.can_write(3, "a"));
}

#[test]
fn only_a_new_path_registers_after_a_restart_of_the_daemon() {
    let mut lab = Lab::new(1, native);
    lab.restart(2);
    lab.disk(2, "a").paths.insert(path("a", 2));
    lab.run(10);
    assert!(matches!(&lab.changes[..], [(2, path, Command::Register(_))] if path == "a2"));
}

#[test]
fn key_that_returns_after_a_fencing_is_removed_again() {
    let mut lab = Lab::new(1, native);
    let before = lab.target("a").clone();
    lab.partition(3);
    lab.fence(3).unwrap();
    *lab.target("a") = before;
    lab.run(10);
    assert!(!lab.can_write(3, "a"));
}

#[test]
fn late_preempt_misses_the_next_boot() {
    let mut lab = Lab::new(1, native);
    lab.holds = |node, _, it| node == 1 && matches!(it, Command::Preempt(..));
    lab.partition(3);
    lab.fence(3).unwrap_err();
    lab.boot(3);
    lab.mount(3, "a").unwrap();
    lab.holds = |_, _, _| false;
    lab.run(1);
    assert!(matches!(
        lab.changes.last(),
        Some((1, _, Command::Preempt(..)))
    ));
}

#[test]
fn nodes_switch_from_fence_scsi_while_they_write() {
    let mut lab = Lab::new(1, fence_scsi);
    for node in [1, 2] {
        lab.host(node).held.clear();
        lab.host(node).core.reconfigure(native(node));
        lab.run(10);
        assert!(
            lab.host(node).held.contains("a"),
            "the unfencing is saved again"
        );
    }
    assert_eq!(lab.target("a").reserved, Some(Type::REGISTRANTS_ONLY));
    lab.partition(3);
    lab.fence(3).unwrap();
    assert!(
        lab.target("a")
            .registrations
            .values()
            .all(|it| it.0 >> 63 == 1)
    );
}

#[test]
fn former_key_of_the_victim_fails_the_fencing() {
    let mut lab = Lab::new(1, fence_scsi);
    for path in 0..2 {
        lab.target("a").registrations.insert((3, path), Key(7));
    }
    lab.partition(3);
    assert!(lab.fence(3).unwrap_err().contains("key 0x7,"));
    lab.run(10);
    assert_eq!(lab.problems(1), [Kind::Unprotected]);
}

#[test]
fn removed_node_loses_its_fixed_key() {
    let mut lab = Lab::new(1, fence_scsi);
    lab.partition(3);
    lab.cluster.victims.clear();
    lab.run(10);
    assert!(lab.can_write(3, "a"));
    let mut settings = fence_scsi(1);
    let scheme = settings.scheme.as_mut().unwrap();
    scheme.nodes.pop_last();
    scheme.owners.pop_last();
    lab.host(1).core.reconfigure(settings);
    lab.run(10);
    assert!(!lab.can_write(3, "a"));
}

#[test]
fn member_without_reports_or_a_key_is_reported() {
    let mut lab = Lab::new(1, fence_scsi);
    lab.cluster.members.insert(NodeId(4), BootId([4; 16]));
    assert_eq!(lab.problems(1), [Kind::Degraded]);
}

#[test]
fn unsuitable_lun_is_refused_and_left_alone() {
    let refuses = |reason, prepare: fn(&mut Lab)| {
        let mut lab = Lab::new(1, native);
        prepare(&mut lab);
        let why = lab.mount(1, "b").unwrap_err();
        assert!(why.contains(reason), "{why}");
        lab.run(10);
        assert!(
            !lab.changes
                .iter()
                .any(|it| it.0 == 1 && it.1.starts_with('b')),
            "{reason}"
        );
    };
    refuses("key 0x7,", |lab| {
        lab.target("b").registrations = [((9, 0), Key(7))].into()
    });
    refuses("does not support", |lab| {
        lab.disk(1, "b").paths = [Path {
            protocol: Protocol::Other,
            ..path("b", 0)
        }]
        .into()
    });
    refuses("initiator name iqn.2", |lab| {
        lab.disk(1, "b").initiators = ["iqn.2".into()].into();
        lab.disk(2, "b").listed = Some("/dev/b".into());
        lab.run(10);
    });
}

#[test]
fn default_keys_of_fence_scsi_are_foreign_until_the_lun_is_mounted() {
    let mut lab = Lab::new(1, native);
    lab.target("b").registrations = [((3, 0), Key::of_fence_scsi(NodeId(3)))].into();
    lab.disk(1, "b").listed = Some("/dev/b".into());
    lab.run(10);
    assert_eq!(
        (lab.problems(1), lab.changes.len()),
        (vec![Kind::Unprotected], 0)
    );
    lab.mount(1, "b").unwrap();
}

#[test]
fn lost_mirror_evicts_only_while_its_array_hangs() {
    let mut lab = Lab::new(1, native);
    lab.holds = |node, _, _| node == 3;
    for is_idle in [true, false] {
        lab.disk(3, "a").is_idle_mirror = is_idle;
        lab.run(100);
        assert_eq!(lab.host(3).is_evicted, !is_idle);
    }
}

#[test]
fn unused_lun_that_another_host_has_taken_does_not_block_fencing() {
    let mut lab = Lab::new(1, native);
    *lab.target("b") = lab.target("a").clone();
    lab.target("b").registrations.insert((9, 0), Key(7));
    lab.restart(1);
    lab.run(10);
    lab.partition(3);
    lab.fence(3).unwrap();
}

#[test]
fn fencing_fails_without_a_path_to_a_lun_of_the_victim() {
    let mut lab = Lab::new(1, native);
    lab.mount(3, "b").unwrap();
    lab.host(1).disks.remove("b");
    lab.run(10);
    lab.partition(3);
    assert!(lab.fence(3).unwrap_err().contains("no path to LUN b"));
}

#[test]
fn stall_evicts_only_after_a_peer_has_worked_for_the_whole_timeout() {
    let evicted = |lab: &Lab| Vec::from_iter(lab.hosts.values().map(|it| it.is_evicted));
    let mut lab = Lab::new(1, |node| Settings {
        scheme: None,
        ..native(node)
    });
    lab.holds = |_, _, _| true;
    lab.run(200);
    lab.holds = |node, _, _| node == 3;
    lab.run(55);
    assert_eq!(
        (lab.problems(2), lab.problems(3)),
        (vec![], vec![Kind::Stalled])
    );
    assert_eq!(evicted(&lab), [false; 3]);
    lab.run(20);
    assert_eq!(evicted(&lab), [false, false, true]);
    assert_eq!(*lab.target("a"), Target::default());
}

#[test]
fn nobody_is_evicted_if_each_node_has_lost_some_lun() {
    let mut lab = Lab::new(1, native);
    (1..=3).for_each(|node| lab.mount(node, "b").unwrap());
    lab.holds = |node, path, _| (node == 1) == path.name.starts_with('a');
    lab.run(200);
    assert!(lab.hosts.values().all(|it| !it.is_evicted));
}

#[test]
fn derived_keys_are_stable() {
    let scheme = native(1).scheme.unwrap();
    assert_eq!(
        scheme.derive(NodeId(0x1_0002), BootId([1; 16])),
        Key(0x8b6d_f600_022e_c424)
    );
}

#[test]
fn report_of_a_thousand_luns_fits_into_group_messages() {
    let paths = (0..32).map(|it| (format!("sd{it}"), true)).collect();
    let entry = Entry {
        paths,
        key: Some(Key(u64::MAX)),
        ..Entry::default()
    };
    let luns = (0..1000)
        .map(|it| (format!("naa.{it:032}"), entry.clone()))
        .collect();
    let parts = report::split(NodeId(1), BootId([1; 16]), Origin::Own(1), luns);
    assert!(
        parts
            .iter()
            .all(|it| serde_json::to_vec(it).unwrap().len() < PAYLOAD_LIMIT - 512)
    );
    assert_eq!(parts.iter().map(|it| it.luns.len()).sum::<usize>(), 1000);
}

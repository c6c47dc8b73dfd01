// SPDX-License-Identifier: GPL-2.0-only
//! A machine runs again in a boot from before its last fencing.

use super::*;
use crate::past::PAST_LIMIT;

impl Bus {
    /// n2 is fenced in so many boots. Returns the first of them, and its last view.
    fn fence_boots(&mut self, count: usize) -> (Member, u64) {
        let view = self.view;
        let first = self.fenced_member();
        for _ in 1..count {
            self.cluster_join(&[2]);
            self.fenced_member();
        }
        (first, view)
    }

    /// n1 and n3 hear a boot of n2 that has this view.
    fn hear_stale(&mut self, boot: BootId, view: u64) {
        for node in [N1, N3] {
            self.one(node, |domain, _, fx| {
                domain.handle_stale(N2, boot, view, fx)
            });
        }
        self.run();
        self.assert_agreed();
    }
}

#[test]
fn a_boot_of_any_age_is_fenced_again_even_after_all_daemons_have_restarted() {
    for boots in [2, PAST_LIMIT + 2] {
        let mut bus = Bus::three();
        let (first, view) = bus.fence_boots(boots);
        bus.daemons_restart(&[1, 3]);
        bus.run();
        bus.hear_stale(first.boot, view);
        assert_eq!((bus.victims(N3), bus.fenced.len()), (vec![N2], boots + 1));
        bus.agent(N1, N2, true);
        bus.run();
        assert_eq!(bus.victims(N3), []);
        assert!(bus.domains[&N3].ended().eq([(N2, first.boot)]));
        // A heartbeat that was on its way.
        bus.hear_stale(first.boot, view);
        assert_eq!(bus.victims(N3), []);
    }
}

#[test]
fn a_record_of_a_reboot_ends_earlier_boots_too() {
    let mut bus = Bus::three();
    let (first, view) = bus.fence_boots(1);
    bus.cluster_join(&[2]);
    bus.kill(2);
    bus.cluster_join(&[2]);
    bus.hear_stale(first.boot, view);
    assert_eq!(bus.victims(N1), [], "the member must not be reset");
    bus.cluster.remove(&N2);
    bus.cluster_view(Vec::new());
    bus.hear_stale(first.boot, view);
    assert_eq!(bus.victims(N1), [N2]);
}

#[test]
fn a_later_boot_that_is_leaving_and_a_boot_that_is_cut_off_may_run() {
    let mut bus = Bus::three();
    bus.fence_boots(1);
    bus.cluster_join(&[2]);
    let (leaver, view) = (bus.cluster.remove(&N2).unwrap(), bus.view);
    bus.cluster_view(Vec::new());
    bus.hear_stale(leaver.boot, view);
    assert_eq!(bus.victims(N1), []);
    let mut bus = Bus::three();
    bus.success.cut_off = Some(CutOff::Fenced);
    let (member, view) = bus.fence_boots(1);
    bus.hear_stale(member.boot, view);
    assert_eq!(bus.victims(N1), []);
}

#[test]
fn an_earlier_fenced_boot_that_joins_is_fenced_again() {
    let mut bus = Bus::three();
    let (first, _) = bus.fence_boots(3);
    let incarnation = Incarnation(7777);
    bus.cluster.insert(
        N2,
        Member {
            incarnation,
            ..first
        },
    );
    bus.view_joined(vec![N2]);
    bus.run();
    bus.assert_agreed();
    assert_eq!((bus.victims(N1), bus.fenced.len()), (vec![N2], 4));
}

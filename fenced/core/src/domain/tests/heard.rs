// SPDX-License-Identifier: GPL-2.0-only
//! Nodes that were fenced and are heard all the same: their agent lied, or left them their power.

use super::*;

impl Bus {
    /// n2 has failed and an agent said that it was fenced; answers which incarnation of it.
    pub(super) fn fenced_member(&mut self) -> Member {
        let member = self.cluster[&N2];
        self.kill(2);
        self.agent(N1, N2, true);
        self.run();
        assert_eq!(self.victims(N1), []);
        member
    }

    /// cmand of a node hears an incarnation that was fenced.
    pub(super) fn hears(&mut self, by: NodeId, member: Member) {
        let (node, incarnation, boot) = (member.node, member.incarnation, member.boot);
        self.one(by, |domain, _, fx| {
            domain.handle_returned(node, incarnation, boot, fx)
        });
    }
}

#[test]
fn a_boot_heard_after_it_was_fenced_is_a_victim_again_and_refutes_the_method() {
    let mut bus = Bus::three();
    let member = bus.fenced_member();
    let ended: Vec<_> = bus.domains[&N3].ended().collect();
    assert_eq!(ended, [(N2, member.boot)]);
    // Both hear it, and say so.
    bus.hears(N1, member);
    bus.hears(N3, member);
    assert_eq!(bus.victims(N1), [], "not before all agree");
    bus.run();
    bus.assert_agreed();
    assert_eq!(bus.victims(N1), [N2]);
    assert_eq!(bus.returned, [(N1, N2), (N3, N2)], "each once");
    assert_eq!(bus.domains[&N1].ended().count(), 0);
    assert_eq!(bus.fenced.len(), 2);
    assert!(bus.domains[&N3].is_refuted(N2, 0));
    let reason = bus.domains[&N3].victims().next().unwrap().1.reason.clone();
    assert!(
        reason.to_string().contains("false fencing success"),
        "{reason}"
    );
    bus.success.method = 1;
    bus.agent(N1, N2, true);
    bus.run();
    assert_eq!(bus.victims(N3), []);
}

#[test]
fn a_boot_that_was_fenced_and_joins_is_a_victim() {
    let mut bus = Bus::three();
    let member = bus.fenced_member();
    let again = Member {
        incarnation: Incarnation(7777),
        ..member
    };
    bus.cluster.insert(N2, again);
    bus.view_joined(vec![N2]);
    bus.assert_agreed();
    assert_eq!(bus.victims(N1), [N2]);
    let victim = bus.domains[&N1].victims().next().unwrap().1.clone();
    assert_eq!(victim.incarnation, Some(again.incarnation));
}

#[test]
fn nobody_is_accused_of_what_is_over_or_was_never_ended() {
    // It is back after a reboot when the word arrives.
    let mut bus = Bus::three();
    let member = bus.fenced_member();
    bus.hears(N1, member);
    bus.cluster_join(&[2]);
    bus.run();
    assert_eq!(bus.victims(N1), []);
    // Another boot than the fenced one, or none was.
    let mut bus = Bus::three();
    let member = bus.cluster[&N2];
    bus.hears(N1, member);
    assert!(bus.pending.is_empty());
    let member = bus.fenced_member();
    bus.hears(
        N1,
        Member {
            boot: ANOTHER,
            ..member
        },
    );
    assert!(bus.pending.is_empty());
    // It was cut off from storage and may go on.
    let mut bus = Bus::three();
    bus.success.cut_off = Some(CutOff::Fenced);
    let member = bus.fenced_member();
    bus.hears(N1, member);
    assert!(bus.pending.is_empty());
    assert_eq!(bus.domains[&N1].ended().count(), 0);
}

#[test]
fn an_operator_is_believed_like_an_agent_unless_he_knew_that_it_runs() {
    for runs in [false, true] {
        let mut bus = Bus::three();
        let member = bus.cluster[&N2];
        if runs {
            bus.pending.push_back((N1, accuse(2)));
            bus.run();
        } else {
            bus.kill(2);
        }
        let acknowledge = Message::Acknowledge {
            node: N2,
            at: 1,
            request: 1,
        };
        bus.pending.push_back((N3, acknowledge));
        bus.run();
        assert_eq!(bus.victims(N1), []);
        bus.hears(N1, member);
        bus.run();
        let victims: &[NodeId] = if runs { &[] } else { &[N2] };
        assert_eq!(bus.victims(N1), victims, "runs: {runs}");
    }
}

#[test]
fn who_joins_knows_which_boots_must_not_be_heard() {
    let mut bus = Bus::new();
    bus.cluster_join(&[1, 2, 3]);
    bus.daemon_join(1);
    bus.run();
    let member = bus.cluster[&N2];
    bus.cluster.remove(&N2);
    bus.cluster_view(vec![member]);
    bus.agent(N1, N2, true);
    bus.run();
    bus.daemon_join(3);
    bus.run();
    bus.hears(N3, member);
    bus.run();
    bus.assert_agreed();
    assert_eq!(bus.victims(N1), [N2]);
}

#[test]
fn a_node_cut_off_from_storage_is_kept_out_until_it_is_unfenced_and_has_another_boot() {
    let mut bus = Bus::three();
    bus.success.cut_off = Some(CutOff::Fenced);
    let member = bus.fenced_member();
    let kept = |bus: &Bus, node| bus.domains[&node].kept_out().collect::<Vec<_>>();
    assert_eq!(kept(&bus, N3), [(N2, None)]);
    let unfence = Message::Unfence {
        node: N2,
        request: 1,
    };
    bus.pending.push_back((N3, unfence.clone()));
    bus.run();
    assert_eq!(kept(&bus, N1), [(N2, Some(member.boot))]);
    assert_eq!(kept(&bus, N3), [(N2, Some(member.boot))]);
    // A power action later does not switch its storage on.
    bus.cluster_join(&[2]);
    let member = bus.fenced_member();
    assert_eq!(kept(&bus, N1), [(N2, None)]);
    bus.success.cut_off = None;
    bus.pending.push_back((N1, accuse(2)));
    bus.run();
    bus.agent(N1, N2, true);
    bus.run();
    assert_eq!(bus.victims(N1), []);
    assert_eq!(kept(&bus, N1), [(N2, None)], "{member:?}");
    // Of a node that was not cut off nothing is switched on.
    let mut bus = Bus::three();
    bus.fenced_member();
    bus.pending.push_back((N1, unfence));
    bus.run();
    assert_eq!(kept(&bus, N1), []);
}

#[test]
fn without_quorum_an_operators_word_counts_where_it_is_said() {
    let mut bus = Bus::three();
    bus.success.cut_off = Some(CutOff::Fenced);
    let member = bus.fenced_member();
    let kept = |bus: &Bus, node| bus.domains[&node].kept_out().collect::<Vec<_>>();
    let mut fx = Vec::new();
    bus.domains.get_mut(&N1).unwrap().unfenced_here(N2, &mut fx);
    assert!(fx.iter().any(|effect| matches!(effect, Effect::Changed)));
    assert_eq!(
        kept(&bus, N1),
        [(N2, Some(member.boot))],
        "not in that boot"
    );
    assert_eq!(kept(&bus, N3), [(N2, None)], "what others know is theirs");
    // A later cut is another matter.
    bus.cluster_join(&[2]);
    bus.fenced_member();
    assert_eq!(kept(&bus, N1), [(N2, None)]);
}

#[test]
fn who_joins_knows_whom_to_keep_out() {
    let mut bus = Bus::new();
    bus.success.cut_off = Some(CutOff::Fenced);
    bus.cluster_join(&[1, 2, 3]);
    bus.daemon_join(1);
    bus.run();
    let member = bus.cluster.remove(&N2).unwrap();
    bus.cluster_view(vec![member]);
    bus.agent(N1, N2, true);
    bus.run();
    bus.daemon_join(3);
    assert_eq!(bus.domains[&N3].kept_out().count(), 0, "not known yet");
    bus.run();
    let kept: Vec<_> = bus.domains[&N3].kept_out().collect();
    assert_eq!(kept, [(N2, None)]);
}

#[test]
fn a_joiner_applies_each_change_in_the_view_in_which_it_was_said() {
    let mut bus = Bus::three();
    bus.kill_daemon(N2);
    bus.daemon_join(2);
    // Before the state arrives, n3 is accused and leaves.
    bus.event(&Event::Message(N1, accuse(3)));
    bus.domains.remove(&N3);
    let accused = bus.cluster.remove(&N3).unwrap();
    bus.cluster_view(Vec::new());
    bus.run();
    for node in [N1, N2] {
        let victim = bus.domains[&node].victim(N3).unwrap();
        assert_eq!(victim.incarnation, Some(accused.incarnation), "{node}");
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! groupd's core: its simulation, and scripted input for ties, limits and cfg.

#![cfg(test)]

use cmand_core::protocols::{GROUPD, TOO_OLD};
use cmand_core::{
    BootId, Departed, Departure, GroupView, Incarnation, Instant, Member, NodeId, View,
};
use groupd_core::ipc::Fields;
use groupd_core::wire::{Hello, Packet};
use groupd_core::{ABSENCE_MS, TIE_HOLD_MS};
use groupd_core::{ClientId, Cluster, Effect, Groupd, LocalFiles, Rejected, Service};
use sim::groupd::host::{self, DETECTION_MS, HOLD_MS, Recorder};

const LOCAL: NodeId = NodeId(2);

/// Node 2 of two.
struct Rig {
    core: Groupd,
    host: Recorder,
    now: Instant,
    /// The protocol of node 1.
    protocol: u8,
    /// Of all members of the next view.
    incarnation: Incarnation,
}

impl Rig {
    fn new(has_fenced: bool, tie_is_quorate: bool) -> Self {
        let mut host = Recorder::default();
        let cluster = Cluster {
            has_fenced,
            tie_is_quorate,
            ..host::cluster(2)
        };
        Self {
            core: Groupd::new(LOCAL, cluster, &mut host),
            host,
            now: Instant(0),
            protocol: GROUPD.max as u8,
            incarnation: Incarnation(1),
        }
    }

    fn in_tie(has_fenced: bool, tie_is_quorate: bool) -> Self {
        let mut rig = Self::new(has_fenced, tie_is_quorate);
        rig.form(1, &[1, 2], 0);
        rig.core.handle_quorum(false);
        assert_eq!(rig.after(0), (2, true));
        rig
    }

    fn view(&mut self, number: u64, nodes: &[u32]) {
        self.view_without(number, nodes, &[]);
    }

    fn view_without(&mut self, number: u64, nodes: &[u32], departed: &[(u32, Departure)]) {
        let member = |id: &u32| Member {
            node: NodeId(*id),
            incarnation: self.incarnation,
            boot: BootId([1; 16]),
        };
        let members = nodes.iter().map(member).collect();
        let departed = departed.iter().map(|(id, why)| Departed {
            member: member(id),
            why: *why,
            fenced: None,
        });
        self.core.handle_view(
            self.now,
            View {
                number,
                tag: 0,
                members,
                joined: vec![],
                departed: departed.collect(),
                quorate: true,
            },
            &mut self.host,
        );
    }

    /// Forms a ring, in which node 1 has `processes` members in the group "g".
    fn form(&mut self, number: u64, nodes: &[u32], processes: u32) {
        self.view(number, nodes);
        self.greet(number, nodes, processes);
    }

    /// The same in the present view, for the nodes that run groupd.
    fn greet(&mut self, number: u64, nodes: &[u32], processes: u32) {
        self.after(0);
        let members = nodes.iter().copied().map(NodeId).collect();
        let (group, joined, departed, lost) = Default::default();
        self.core.handle_group(GroupView {
            group,
            number,
            view: number,
            members,
            joined,
            departed,
            lost,
        });
        self.after(0);
        let own = self.host.messages.pop().unwrap();
        for earlier in std::mem::take(&mut self.host.messages) {
            self.core
                .handle_message(self.now, LOCAL, &earlier, &mut self.host);
        }
        let processes = (0..processes).map(|pid| (pid, b"g".to_vec())).collect();
        let other = Packet::Hello(Hello {
            protocol: self.protocol,
            ring: 1,
            previous: None,
            processes,
            has_been_quorate: false,
        })
        .encode(Packet::decode(&own).unwrap().0);
        for node in nodes {
            self.core.handle_message(
                self.now,
                NodeId(*node),
                if *node == 1 { &other } else { &own },
                &mut self.host,
            );
        }
    }

    /// The ring's size and quorum state after a time in which cmand answers.
    fn after(&mut self, ms: u32) -> (usize, bool) {
        self.core.handle_poll(
            self.now.after(ms.into()),
            Default::default(),
            &mut self.host,
        );
        self.stall(ms)
    }

    fn stall(&mut self, ms: u32) -> (usize, bool) {
        self.now = self.now.after(ms.into());
        self.core.advance(self.now, &mut self.host);
        (self.core.ring().members.len(), self.core.ring().is_quorate)
    }

    fn request(&mut self, client: u64, service: Service, request: &[u8]) {
        self.core.connect(ClientId(client), service);
        self.core
            .handle_request(ClientId(client), service, request, &mut self.host)
            .unwrap();
        self.after(0);
    }

    /// Delivers this node's messages until it sends no more.
    fn deliver(&mut self) {
        while !self.host.messages.is_empty() {
            let message = self.host.messages.remove(0);
            self.core
                .handle_message(self.now, LOCAL, &message, &mut self.host);
            self.after(0);
        }
    }

    fn cfg(&mut self, client: u64, id: u32, argument: u32) {
        self.request(
            client,
            Service::Cfg,
            &Fields::new().slot(argument).name(b"why", 256).request(id),
        );
    }

    /// The status of a client's last response.
    fn status(&self, client: u64) -> Option<u8> {
        Some(
            self.host
                .responses
                .iter()
                .rfind(|(to, _)| to.0 == client)?
                .1[16],
        )
    }

    fn has_stopped(&self) -> bool {
        self.host
            .effects
            .iter()
            .any(|effect| matches!(effect, Effect::Stop(_)))
    }
}

/// One byte of a message of two.
fn fragment(position: usize) -> Vec<u8> {
    let fields = Fields::new().padded(&[], 16).count(2).count(1);
    fields.count(position).bytes(b"x").request(12)
}

#[test]
fn the_winner_of_a_tie_never_appears_inquorate() {
    let mut rig = Rig::in_tie(true, false);
    assert_eq!(rig.after(TIE_HOLD_MS - 1), (2, true));
    rig.form(2, &[2], 0);
    assert_eq!(rig.after(TIE_HOLD_MS), (1, true));
    assert!(
        rig.host
            .effects
            .iter()
            .all(|effect| matches!(effect, Effect::Ring(ring) if ring.is_quorate))
    );
}

#[test]
fn one_of_two_waits_for_the_other_groupd_and_survives_its_stop() {
    let mut rig = Rig::new(true, false);
    rig.view(1, &[1, 2]);
    for (number, nodes, expected) in [
        (1, &[2][..], (1, false)),
        (2, &[1, 2], (2, true)),
        (3, &[2], (1, true)),
    ] {
        rig.greet(number, nodes, 0);
        assert_eq!(rig.after(0), expected);
        let warning = rig.core.quorum_warning().unwrap_or_default();
        assert_eq!(warning.ends_with("does not run on n1"), !expected.1);
    }
}

#[test]
fn a_ring_lists_only_nodes_with_groupd() {
    let mut rig = Rig::new(true, false);
    rig.core = Groupd::new(LOCAL, host::cluster(3), &mut rig.host);
    rig.view(1, &[1, 2, 3]);
    rig.greet(2, &[1, 2], 0);
    assert_eq!(rig.after(0), (2, true));
    rig.greet(3, &[2], 0);
    assert_eq!(rig.after(0), (1, false));
}

#[test]
fn a_groupd_below_the_minimum_protocol_is_refused_with_the_upgrade_step() {
    let mut rig = Rig::new(true, false);
    rig.protocol = GROUPD.min as u8 - 1;
    rig.form(1, &[1, 2], 0);
    assert_eq!(rig.after(0), (1, false));
    let is_refusal = |effect: &Effect| matches!(effect, Effect::Warn(text) if text.contains("node 1") && text.ends_with(TOO_OLD));
    assert!(rig.host.effects.iter().any(is_refusal));
}

#[test]
fn an_undecided_tie_ends_without_quorum() {
    assert_eq!(Rig::in_tie(true, false).after(TIE_HOLD_MS), (1, false));
    assert_eq!(Rig::in_tie(false, false).after(HOLD_MS), (1, false));
}

#[test]
fn a_half_that_waits_for_the_witness_is_a_minority() {
    let mut rig = Rig::new(true, false);
    let cluster = Cluster {
        two_node: false,
        has_witness: true,
        tie_is_quorate: true,
        ..host::cluster(2)
    };
    rig.core = Groupd::new(LOCAL, cluster, &mut rig.host);
    rig.form(1, &[1, 2], 0);
    rig.core.handle_quorum(false);
    assert_eq!([rig.after(0), rig.after(HOLD_MS)], [(2, true), (1, false)]);
    rig.form(2, &[2], 0);
    assert_eq!(rig.after(0), (1, true));
}

#[test]
fn a_quorate_tie_survives_a_stall_of_cmand_but_no_eviction() {
    let mut rig = Rig::in_tie(true, true);
    assert_eq!(rig.after(HOLD_MS), (1, true));
    assert_eq!(rig.stall(DETECTION_MS), (1, false));
    assert_eq!(rig.after(0), (1, true));
    rig.core.handle_disconnect(rig.now, &mut rig.host);
    assert_eq!(rig.after(0), (1, false));
}

#[test]
fn a_node_that_starts_in_a_tie_is_inquorate() {
    let mut rig = Rig::new(false, true);
    rig.view(1, &[1, 2]);
    assert_eq!(rig.after(0), (1, false));
    rig.core.handle_quorum(false);
    assert_eq!([rig.after(0), rig.after(TIE_HOLD_MS)], [(1, false); 2]);
}

#[test]
fn a_suspected_split_brain_is_no_tie() {
    let mut rig = Rig::in_tie(true, true);
    rig.core.handle_blocked(true);
    assert_eq!(rig.after(0), (1, false));
}

#[test]
fn a_tie_allows_no_kill_and_a_hung_cmand_gives_sbd_no_sign_of_life() {
    let mut rig = Rig::in_tie(true, false);
    rig.cfg(1, 2, 1);
    rig.stall(DETECTION_MS);
    rig.request(2, Service::Votequorum, &Fields::new().count(0).request(0));
    assert_eq!([rig.status(1), rig.status(2)], [Some(6); 2]);
}

#[test]
fn senders_wait_for_the_slowest_node() {
    let mut rig = Rig::new(true, false);
    rig.form(1, &[1, 2], 0);
    rig.request(1, Service::Cpg, &host::join(b"g", 1));
    let epoch = Packet::decode(&rig.host.messages[0]).unwrap().0;
    for count in 1..=5 {
        rig.request(1, Service::Cpg, &host::mcast(&vec![0; 1_000_000]));
        rig.deliver();
        assert_eq!(rig.core.is_drained(), count < 5);
    }
    rig.core.handle_message(
        rig.now,
        NodeId(1),
        &Packet::Receipt.encode(epoch),
        &mut rig.host,
    );
    rig.after(0);
    rig.deliver();
    assert!(rig.core.is_drained());
}

#[test]
fn a_fragmented_message_spans_a_new_ring_and_skips_new_members() {
    let mut rig = Rig::new(true, false);
    rig.request(1, Service::Cpg, &host::join(b"g", 1));
    rig.request(1, Service::Cpg, &fragment(1));
    rig.form(1, &[2], 0);
    rig.request(2, Service::Cpg, &host::join(b"g", 2));
    rig.request(1, Service::Cpg, &fragment(3));
    rig.deliver();
    let fragments = rig.host.events.iter().filter(|(_, event)| event[0] == 17);
    assert!(fragments.map(|(client, _)| client.0).eq([1, 1]));
}

#[test]
fn a_lagging_sender_gets_an_error_and_other_senders_wait() {
    let mut rig = Rig::new(true, false);
    for client in [1, 2] {
        rig.request(client.into(), Service::Cpg, &host::join(b"g", client));
        rig.request(client.into(), Service::Cpg, &fragment(1));
    }
    rig.core.set_lagging(ClientId(1), true);
    rig.after(0);
    for request in [fragment(3), Fields::new().count(1).request(11)] {
        rig.request(1, Service::Cpg, &request);
        assert_eq!(rig.status(1), Some(6));
        let other = rig
            .core
            .handle_request(ClientId(2), Service::Cpg, &request, &mut rig.host);
        assert_eq!(other, Err(Rejected::Throttled));
    }
    rig.core.set_lagging(ClientId(1), false);
    rig.after(0);
    rig.request(2, Service::Cpg, &fragment(3));
    assert_eq!(rig.status(2), Some(1));
}

#[test]
fn handles_and_keys_run_out_late_and_with_an_error() {
    let mut rig = Rig::new(true, false);
    rig.request(1, Service::Cpg, &host::join(b"g", 1));
    rig.request(2, Service::Cpg, &host::join(b"g", 2));
    let key = |number: usize| Fields::new().name(format!("k{number:05}").as_bytes(), 256);
    let set = |number, length| {
        key(number)
            .count(length)
            .count(12)
            .padded(&[], length)
            .request(0)
    };
    let mut count = |service, request: &dyn Fn(usize) -> Vec<u8>| {
        let count = (0..100_000).position(|number| {
            rig.request(3, service, &request(number));
            rig.status(3) != Some(1)
        });
        assert_eq!(rig.status(3), Some(18));
        count.unwrap()
    };
    let list = Fields::new().name(b"", 128).count(3).request(5);
    assert_eq!(count(Service::Cpg, &|_| list.clone()), 65_536 / 2);
    assert!(count(Service::Cmap, &|number| set(number, 1000)) > 59_000);
    assert_eq!(count(Service::Cmap, &|_| key(0).request(4)), 65_536);
    assert_eq!(
        count(Service::Cmap, &|_| key(0).count(7).count(0).request(7)),
        65_536
    );
    for (service, request) in [
        (Service::Cpg, Fields::new().count(1).request(7)),
        (Service::Cpg, list),
        (Service::Cmap, key(1).request(1)),
        (Service::Cmap, set(99_999, 1)),
    ] {
        rig.request(3, service, &request);
        assert_eq!(rig.status(3), Some(1));
    }
}

#[test]
fn a_group_never_outgrows_the_arrays_of_libcpg() {
    let mut rig = Rig::new(true, false);
    for pid in [1, 2] {
        rig.request(pid.into(), Service::Cpg, &host::join(b"g", pid));
    }
    rig.form(1, &[1, 2], 127);
    assert_eq!(rig.host.disconnected, [ClientId(2)]);
    rig.request(3, Service::Cpg, &host::join(b"g", 3));
    assert_eq!(rig.status(3), Some(18));
}

#[test]
fn a_node_has_more_members_than_fit_a_hello() {
    let mut rig = Rig::new(true, false);
    let join = |rig: &mut Rig, client: u64| {
        rig.request(
            client,
            Service::Cpg,
            &host::join(format!("{client:0128}").as_bytes(), 1),
        );
        rig.status(client) == Some(1)
    };
    assert_eq!(
        (0..2000).position(|client| !join(&mut rig, client)),
        Some(1024)
    );
    rig.form(1, &[1, 2], 0);
    assert_eq!(rig.host.disconnected, []);
}

#[test]
fn a_tracker_vetoes_a_shutdown_by_refusal_or_silence_unless_it_is_forced() {
    for (flags, reply, stops) in [
        (0, Some(1), true),
        (0, Some(0), false),
        (0, None, false),
        (1, Some(0), true),
    ] {
        let mut rig = Rig::new(true, false);
        rig.cfg(1, 10, 0);
        rig.cfg(2, 3, flags);
        assert_eq!(rig.status(2), None);
        match reply {
            Some(reply) => rig.cfg(1, 4, reply),
            None => _ = rig.after(5000),
        }
        assert_eq!(
            (rig.status(2), rig.has_stopped()),
            (Some(if stops { 1 } else { 10 }), stops)
        );
    }
}

#[test]
fn a_killed_node_is_fenced_or_else_its_groupd_stops() {
    for has_fenced in [true, false] {
        let mut rig = Rig::new(has_fenced, false);
        rig.form(1, &[1, 2], 0);
        rig.cfg(1, 2, LOCAL.0);
        assert_eq!(
            matches!(rig.host.effects.last(), Some(Effect::Fence { .. })),
            has_fenced
        );
        rig.core.handle_fenced(false, &mut rig.host);
        rig.deliver();
        assert_eq!(
            (rig.status(1), rig.has_stopped()),
            (Some(if has_fenced { 21 } else { 1 }), !has_fenced)
        );
    }
}

#[test]
fn files_and_keys_grant_access() {
    let mut rig = Rig::new(true, false);
    rig.core.load(
        &LocalFiles {
            uids: [5].into(),
            ..LocalFiles::default()
        },
        &mut rig.host,
    );
    assert!(rig.core.access().admits(5, 7) && !rig.core.access().admits(7, 5));
    rig.core.load(&LocalFiles::default(), &mut rig.host);
    let set = Fields::new()
        .name(b"uidgid.gid.5", 256)
        .count(1)
        .count(2)
        .bytes(&[1]);
    rig.request(1, Service::Cmap, &set.request(0));
    assert!(!rig.core.access().admits(5, 7) && rig.core.access().admits(7, 5));
}

#[test]
fn seeds_are_clean() {
    let seeds = std::env::var("SEEDS").map_or(30, |seeds| seeds.parse().unwrap());
    for seed in 1..=seeds {
        sim::groupd::run(seed).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
    }
}

/// `votequorum_setexpected`.
fn set_expected(rig: &mut Rig, votes: u32) -> Option<u8> {
    rig.host.responses.clear();
    rig.request(
        9,
        Service::Votequorum,
        &Fields::new().slot(votes).request(1),
    );
    rig.status(9)
}

fn unblock(rig: &mut Rig) -> Option<u8> {
    let key = Fields::new().name(b"quorum.cancel_wait_for_all", 256);
    rig.request(
        8,
        Service::Cmap,
        &key.count(1).count(2).bytes(&[1]).request(0),
    );
    rig.status(8)
}

/// The value of a key, as text without its terminator.
fn get(rig: &mut Rig, key: &str) -> String {
    let request = Fields::new().name(key.as_bytes(), 256).count(64).request(2);
    rig.core
        .handle_request(ClientId(7), Service::Cmap, &request, &mut rig.host)
        .unwrap();
    let value = rig
        .host
        .responses
        .last()
        .unwrap()
        .1
        .get(40..)
        .unwrap_or_default();
    String::from_utf8_lossy(value)
        .trim_end_matches('\0')
        .to_owned()
}

/// As `Rig::after`, while node 1 is reachable.
fn beside_peer(rig: &mut Rig, ms: u32) -> (usize, bool) {
    let reachable = [(NodeId(1), [0].into())].into();
    rig.core
        .handle_poll(rig.now.after(ms.into()), reachable, &mut rig.host);
    rig.stall(ms)
}

#[test]
fn a_forced_quorum_lasts_until_a_merge_and_excludes_dlm_controld() {
    let mut rig = Rig::in_tie(false, false);
    assert_eq!(rig.after(HOLD_MS), (1, false));
    assert_eq!([0, 2].map(|it| set_expected(&mut rig, it)), [Some(7); 2]);
    assert_eq!(set_expected(&mut rig, 1), Some(1));
    assert_eq!(rig.after(TIE_HOLD_MS), (1, true));
    assert!(rig.core.quorum_warning().unwrap().contains("forced"));
    assert_eq!(
        [rig.stall(DETECTION_MS), rig.after(0)],
        [(1, false), (1, true)]
    );
    rig.request(1, Service::Cpg, &host::join(b"dlm:controld", 1));
    assert_eq!(rig.status(1), Some(6));
    rig.host.effects.clear();
    rig.form(2, &[1, 2], 0);
    assert!(
        rig.host
            .effects
            .iter()
            .all(|it| matches!(it, Effect::Ring(ring) if ring.is_quorate))
    );
    rig.request(1, Service::Cpg, &host::join(b"dlm:controld", 1));
    assert_eq!((rig.status(1), rig.core.quorum_warning()), (Some(1), None));
    rig.core.handle_quorum(false);
    assert_eq!([rig.after(0), rig.after(HOLD_MS)][1], (1, false));
    assert_eq!(set_expected(&mut rig, 1), Some(10), "dlm_controld runs");
}

#[test]
fn beside_sbd_a_failure_is_shown_only_after_the_minoritys_hold() {
    let wait_ms = DETECTION_MS / 8 + HOLD_MS;
    for (group, why, waits) in [
        (&b"sbd:cluster\0"[..], Departure::NodeFailed, true),
        (b"sbd:cluster\0", Departure::Left, false),
        (b"crmd\0", Departure::NodeFailed, false),
    ] {
        let mut rig = Rig::new(false, false);
        rig.form(1, &[1, 2], 0);
        rig.request(1, Service::Cpg, &host::join(group, 1));
        rig.deliver();
        rig.view_without(2, &[2], &[(1, why)]);
        assert_eq!(rig.after(0), (2, true));
        if waits {
            assert_eq!(rig.after(wait_ms - 1), (2, true));
            assert!(rig.host.messages.is_empty());
            assert_eq!(rig.core.next_timeout(rig.now), Some(rig.now.after(1)));
            rig.after(1);
        }
        let (_, packet) = Packet::decode(&rig.host.messages[0]).unwrap();
        assert!(matches!(packet, Packet::Hello(_)));
    }
}

#[test]
fn beside_sbd_a_node_stays_out_if_a_peer_has_continued_without_it() {
    for (group, incarnation, stays_out) in [
        (&b"sbd:cluster\0"[..], 1, true),
        (b"sbd:cluster\0", 2, false),
        (b"crmd\0", 1, false),
    ] {
        let mut rig = Rig::new(false, false);
        rig.form(1, &[1, 2], 0);
        rig.request(1, Service::Cpg, &host::join(group, 1));
        rig.deliver();
        // A connection can also end before it has brought a view.
        (0..2).for_each(|_| rig.core.handle_disconnect(rig.now, &mut rig.host));
        assert_eq!(rig.core.may_join(rig.now), group == b"crmd\0");
        rig.incarnation = Incarnation(incarnation);
        rig.view(3, &[1, 2]);
        assert_eq!(rig.after(ABSENCE_MS - 1), (1, false));
        assert_eq!(rig.core.may_join(rig.now), !stays_out);
        assert!(rig.core.may_join(rig.now.after(1)));
    }
}

#[test]
fn the_stock_dlm_controld_is_refused_where_ours_may_run() {
    for (has_fenced, status) in [(false, 1), (true, 11)] {
        let mut rig = Rig::new(has_fenced, false);
        rig.form(1, &[1, 2], 0);
        rig.request(1, Service::Cpg, &host::join(b"dlm:ls:web", 1));
        assert_eq!(rig.status(1), Some(status));
    }
}

#[test]
fn dlm_controld_joins_on_an_unblocked_node_of_a_pair() {
    let mut rig = Rig::new(false, true);
    rig.after(0);
    assert_eq!(unblock(&mut rig), Some(1));
    assert_eq!(rig.after(0), (1, true));
    rig.request(1, Service::Cpg, &host::join(b"dlm:controld", 1));
    assert_eq!(rig.status(1), Some(1));
    assert_eq!(unblock(&mut rig), Some(1), "it can be repeated");
}

#[test]
fn quorum_is_not_forced_beside_fenced_lockspaces_or_a_peer() {
    let mut rig = Rig::new(true, false);
    rig.after(0);
    assert_eq!(set_expected(&mut rig, 1), Some(19));
    let mut rig = Rig::new(false, false);
    rig.after(0);
    rig.host.has_lockspaces = true;
    assert_eq!(set_expected(&mut rig, 1), Some(10));
    rig.host.has_lockspaces = false;
    rig.core.handle_mismatches(true, &mut rig.host);
    assert_eq!(set_expected(&mut rig, 1), Some(10));
    assert_eq!(get(&mut rig, "runtime.votequorum.wait_for_all_status"), "");
    rig.core.handle_mismatches(false, &mut rig.host);
    beside_peer(&mut rig, 0);
    assert_eq!(set_expected(&mut rig, 1), Some(10));
    assert_eq!((unblock(&mut rig), rig.after(0)), (Some(1), (1, true)));
    assert_eq!(
        [0, 9999, 1].map(|ms| beside_peer(&mut rig, ms).1),
        [true, true, false]
    );
    assert_eq!(rig.after(0), (1, false));
}

#[test]
fn a_quorate_node_passes_the_expected_votes_to_cmand() {
    let mut rig = Rig::new(true, false);
    rig.form(1, &[1, 2], 0);
    assert_eq!(
        [set_expected(&mut rig, 2), set_expected(&mut rig, 3)],
        [Some(1), None]
    );
    assert_eq!(rig.host.effects.last(), Some(&Effect::Expect(3)));
    rig.core.handle_expected(false, &mut rig.host);
    assert_eq!(rig.status(9), Some(7));
}

#[test]
fn pcs_sees_reachable_nodes_as_joined_while_cmand_waits_for_all() {
    let mut rig = Rig::new(true, false);
    let cluster = Cluster {
        wait_for_all: true,
        ..host::cluster(3)
    };
    rig.core = Groupd::new(LOCAL, cluster, &mut rig.host);
    let state = |rig: &mut Rig| {
        let keys = [
            "votequorum.wait_for_all_status",
            "members.1.status",
            "members.3.status",
        ];
        keys.map(|key| get(rig, &format!("runtime.{key}")))
    };
    assert_eq!(state(&mut rig), [""; 3], "nothing is known yet");
    beside_peer(&mut rig, 0);
    assert_eq!(state(&mut rig), ["\x01", "joined", ""]);
    assert_eq!(unblock(&mut rig), Some(1));
    assert_eq!(rig.host.effects.last(), Some(&Effect::Unblock));
    assert_eq!(state(&mut rig), ["\x01", "left", ""]);
    rig.form(1, &[1, 2], 0);
    assert_eq!(state(&mut rig), ["", "joined", ""]);
}

#[test]
fn a_confirmation_reaches_fenced_although_no_message_is_delivered() {
    let message = br#"<st-reply st_op="st_notify"><st_notify_fence st_target="N1" st_delegate="a human" rc-code="0"/>"#;
    for has_fenced in [true, false] {
        let mut rig = Rig::in_tie(has_fenced, false);
        rig.request(1, Service::Cpg, &host::join(b"stonith-ng\0", 1));
        rig.request(1, Service::Cpg, &host::mcast(message));
        assert_eq!(
            rig.host.effects.contains(&Effect::Confirm(NodeId(1))),
            has_fenced
        );
    }
}

#[test]
fn the_votes_of_a_joined_node_are_shown_before_cmand_counts_them() {
    let mut rig = Rig::new(false, false);
    let mut cluster = host::cluster(2);
    (cluster.expected_votes, cluster.absent) = (1, [(NodeId(1), 1)].into());
    cluster.nodes.entry(NodeId(1)).or_default().votes = 0;
    rig.core.configure(cluster, &mut rig.host);
    for (number, nodes) in [(1, &[2][..]), (2, &[1, 2])] {
        rig.form(number, nodes, 0);
        rig.request(
            1,
            Service::Votequorum,
            &Fields::new().slot(0_u32).request(0),
        );
        let info = &rig.host.responses.last().unwrap().1;
        assert_eq!([info[36], info[44]], [nodes.len() as u8; 2]);
    }
}

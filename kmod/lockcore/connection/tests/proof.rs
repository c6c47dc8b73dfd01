// SPDX-License-Identifier: GPL-2.0-only
//! Connections with peers that prove themselves, and with peers that do not.

use super::*;

impl Side {
    fn proves(&mut self, id: u64) {
        let id = ConnectionId(id);
        self.machine.proven(self.now_ms, id, &mut self.fx);
    }

    fn refuses(&mut self, id: u64, refusal: Refusal) {
        let id = ConnectionId(id);
        self.machine.refused(self.now_ms, id, refusal, &mut self.fx);
    }

    /// With a peer that proves itself, is up and a member of a lockspace.
    fn keyed() -> Self {
        let mut side = Side::new(KEYED);
        side.machine.member_added(10_000);
        side
    }

    fn read(&self) -> Vec<u64> {
        let readable = self.machine.readable().into_iter().flatten();
        readable.map(ConnectionId::raw).collect()
    }
}

#[test]
fn a_connection_that_is_made_counts_when_its_peer_is_proven() {
    let mut side = Side::keyed();
    assert_eq!(side.step(), None);
    assert_eq!(side.wanted(), [Wanted::Connect(1)]);
    side.seen.sending = Established;
    assert_eq!(side.step(), None, "established is not enough");
    assert_eq!(side.read(), [1]);
    side.proves(1);
    assert_eq!(side.step(), Some(1));
    assert_eq!(side.wanted(), [Wanted::SendOn(1)]);
}

#[test]
fn a_greeting_that_does_not_end_is_a_failed_attempt() {
    let mut side = Side::keyed();
    side.step();
    side.seen.sending = Established;
    side.now_ms += CONNECT_MS;
    assert_eq!(side.due(), side.now_ms);
    side.step();
    let given_up = Wanted::GiveUp(1, Ending::Reset);
    assert_eq!(side.wanted(), [Wanted::Connect(1), given_up]);
    assert!(side.due() > side.now_ms, "after a pause");
}

#[test]
fn what_is_proven_never_gives_way_to_what_is_not() {
    let mut side = Side::keyed();
    side.step();
    side.seen.sending = Established;
    side.proves(1);
    side.step();
    let second = side.accept();
    side.proves(second);
    side.wanted();
    for _ in 0..20 {
        side.accept();
    }
    let wanted = side.wanted();
    assert_eq!(wanted.len(), 20 - GUESTS_MAX, "the oldest guests went");
    assert!(!wanted.contains(&Wanted::GiveUp(1, Ending::Reset)));
    assert!(!wanted.contains(&Wanted::GiveUp(second, Ending::Reset)));
    assert_eq!(side.read().len(), CONNECTIONS_MAX);
    assert_eq!(side.step(), Some(1));
    let refused = side.machine.counts().refused;
    assert_eq!(refused, 20 - GUESTS_MAX as u64);
}

#[test]
fn of_two_that_connected_at_once_the_higher_goes_over_when_nothing_is_under_way() {
    for (own, goes_over) in [(1, false), (3, true)] {
        let mut side = Side::keyed();
        side.machine = Connections::new(NodeId(own), NodeId(2), KEYED);
        side.machine.member_added(side.now_ms);
        side.step();
        side.seen.sending = Established;
        side.proves(1);
        side.step();
        assert!(side.receive(1, &status()).is_some());
        side.send(1);
        let second = side.accept();
        side.proves(second);
        side.wanted();
        assert_eq!(side.step(), Some(1), "a packet is not acknowledged");
        assert_eq!(side.receive(second, &ack(NodeId(2), 1)), None);
        side.seen.is_drained = false;
        assert_eq!(side.step(), Some(1), "a status reply has not gone out");
        side.seen.is_drained = true;
        let used = if goes_over { second } else { 1 };
        assert_eq!([side.step(), side.step()], [Some(used); 2]);
        assert_eq!(side.wanted().len(), usize::from(goes_over), "none ends");
        assert_eq!(side.read().len(), 2);
    }
}

#[test]
fn nothing_is_taken_from_a_guest() {
    let mut side = Side::keyed();
    let id = side.accept();
    assert!(side.receive(id, &status()).is_none());
    assert_eq!(side.wanted(), [], "and nothing is sent on it");
    side.proves(id);
    assert_eq!(side.wanted(), [Wanted::SendOn(id)]);
    assert!(side.receive(id, &status()).is_some());
}

#[test]
fn a_guest_that_proves_nothing_goes_after_a_while() {
    let mut side = Side::keyed();
    side.step();
    let id = side.accept();
    side.now_ms += GUEST_MS - 1;
    side.step();
    assert!(side.machine.keeps(ConnectionId(id)));
    side.now_ms += 1;
    side.wanted();
    side.step();
    assert!(side.wanted().contains(&Wanted::GiveUp(id, Ending::Reset)));
    assert!(!side.machine.keeps(ConnectionId(id)));
    // Also while the peer is not up, when nothing else is due.
    let mut side = Side::new(Config {
        is_up: false,
        ..KEYED
    });
    let id = side.accept();
    assert_eq!(side.read(), [0_u64; 0], "it waits unread");
    side.now_ms += GUEST_MS;
    assert_eq!(side.due(), side.now_ms);
    side.step();
    assert_eq!(side.wanted(), [Wanted::GiveUp(id, Ending::Reset)]);
}

#[test]
fn who_speaks_in_clear_is_not_heard_and_not_hurried() {
    let mut side = Side::keyed();
    let id = side.accept();
    side.refuses(id, Refusal::Clear);
    assert_eq!((side.wanted(), side.read()), (vec![], vec![]));
    assert_eq!(side.machine.counts().forged, 1);
    side.now_ms += GUEST_MS;
    side.step();
    assert!(side.wanted().contains(&Wanted::GiveUp(id, Ending::Reset)));
}

#[test]
fn a_guest_that_lies_goes_at_once_and_nothing_else_happens() {
    for refusal in [
        Refusal::Foreign,
        Refusal::OtherNode,
        Refusal::OtherIncarnation,
        Refusal::TooLong,
        Refusal::NotAuthentic,
    ] {
        let mut side = Side::keyed();
        side.step();
        side.wanted();
        let id = side.accept();
        side.refuses(id, refusal);
        assert_eq!(side.wanted(), [Wanted::GiveUp(id, Ending::Reset)]);
        assert_eq!(side.machine.suspicion(), Suspicion::None);
        assert_eq!(side.machine.counts().refused, 1);
    }
}

#[test]
fn a_stream_that_turns_false_is_a_connection_that_broke() {
    let mut side = Side::keyed();
    side.step();
    side.seen.sending = Established;
    side.proves(1);
    side.step();
    side.wanted();
    side.refuses(1, Refusal::NotAuthentic);
    let expected = [
        Wanted::GiveUp(1, Ending::Reset),
        Wanted::Suspect(Suspicion::Reset),
    ];
    assert_eq!(side.wanted(), expected);
    let counts = side.machine.counts();
    assert_eq!((counts.forged, counts.resets), (1, 1));
}

#[test]
fn what_a_peer_must_prove_is_not_changed_on_a_living_connection() {
    let mut side = Side::keyed();
    side.step();
    let guest = side.accept();
    side.wanted();
    let wanted = side.configure(UP);
    let given_up = [1, guest].map(|id| Wanted::GiveUp(id, Ending::Reset));
    assert_eq!(wanted, given_up);
    assert_eq!(side.read(), [0_u64; 0]);
}

#[test]
fn a_peer_that_connects_from_a_reserved_port_is_believed_from_no_other() {
    fn accept_from(side: &mut Side, port: Port) -> u64 {
        let id = side.machine.name();
        let Side {
            machine,
            now_ms,
            fx,
            ..
        } = side;
        machine.accepted_from(*now_ms, id, 0, port, fx);
        id.raw()
    }
    let refused = |id| [Wanted::GiveUp(id, Ending::Reset)];
    let mut side = Side::used();
    // The sender was not one of our modules.
    let forger = accept_from(&mut side, Port::Any);
    side.wanted();
    let peer = accept_from(&mut side, Port::Reserved);
    let wanted = side.wanted();
    assert_eq!(wanted[0], Wanted::GiveUp(forger, Ending::Reset));
    assert!(wanted.contains(&Wanted::SendOn(peer)), "{wanted:?}");
    let forger = accept_from(&mut side, Port::Any);
    assert_eq!(side.wanted(), refused(forger));
    assert_eq!(side.readable(), [peer]);
    assert_eq!(side.machine.counts().refused, 1);
    // Its next incarnation may have another module, and so may who has left all lockspaces.
    let mut next = Side::used();
    accept_from(&mut next, Port::Reserved);
    next.configure(Config {
        incarnation: 8,
        ..UP
    });
    let mut idle = Side::new(UP);
    accept_from(&mut idle, Port::Reserved);
    for mut side in [next, idle] {
        let id = accept_from(&mut side, Port::Any);
        assert!(side.readable().contains(&id));
    }
    // A peer that proves itself may connect from anywhere.
    let mut side = Side::new(KEYED);
    side.machine.member_added(10_000);
    for port in [Port::Reserved, Port::Any] {
        let id = accept_from(&mut side, port);
        assert!(side.readable().contains(&id));
    }
}

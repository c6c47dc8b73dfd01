// SPDX-License-Identifier: GPL-2.0-only
//! Clients that do not read their events for a while.

use std::process::Child;
use std::process::Command;
use std::process::Stdio;

use super::*;

const MIB: usize = 1 << 20;

/// Lends its pid to a further member of a group. It exits when its input closes.
fn child() -> Child {
    Command::new("cat").stdin(Stdio::piped()).spawn().unwrap()
}

fn numbered(number: usize, length: usize) -> Vec<u8> {
    (number as u32).to_le_bytes().repeat(length / 4)
}

impl Rig {
    fn queued_mib(&self) -> usize {
        self.server.clients.pool.used().div_ceil(MIB)
    }

    fn after(&mut self, ms: u64) {
        self.now = self.now.after(ms);
        self.run();
    }

    /// Sends a message, unless the client is throttled.
    fn offer(&mut self, client: &mut Client, payload: &[u8]) -> bool {
        let request = mcast(payload);
        client.send(&request) || {
            self.run();
            client.send(&request)
        }
    }

    /// Sends numbered messages of 512 KiB until the client is throttled, and returns their number.
    fn flood(&mut self, client: &mut Client) -> usize {
        let is_refused = |number| !self.offer(client, &numbered(number, MIB / 2));
        (0..1000)
            .position(is_refused)
            .expect("a flood is throttled")
    }

    fn next_event(&mut self, client: &mut Client) -> Vec<u8> {
        client.event().unwrap_or_else(|| {
            self.run();
            client.event().expect("an event is queued")
        })
    }

    fn assert_receives(&mut self, client: &mut Client, count: usize, length: usize) {
        for number in 0..count {
            assert!(self.next_event(client)[184..] == numbered(number, length));
        }
    }
}

#[test]
fn a_client_sends_128_mib_before_it_dispatches() {
    let mut rig = Rig::with("burst", Limits::claim(None).unwrap());
    let mut client = rig.member("g");
    for number in 0..1024 {
        assert!(rig.offer(&mut client, &numbered(number, MIB / 8)));
    }
    rig.after(600_000);
    assert!(rig.queued_mib() <= 130);
    rig.assert_receives(&mut client, 1024, MIB / 8);
    assert_eq!(rig.queued_mib(), 0);
}

#[test]
fn small_messages_cost_little_more_than_their_payload() {
    let mut rig = Rig::new("small");
    let (mut client, count) = (rig.member("g"), 4 * MIB / 64);
    for number in 0..count {
        assert!(client.send(&mcast(&numbered(number, 64))));
        if number % 64 == 63 {
            rig.run();
        }
    }
    assert_eq!(rig.queued_mib(), 5);
    rig.assert_receives(&mut client, count, 64);
}

#[test]
fn five_bursts_share_memory_while_members_come_go_and_read() {
    let mut rig = Rig::new("five");
    let mut children = [(); 7].map(|()| child());
    let pids = children.each_ref().map(Child::id);
    let mut senders = [0, 1, 2, 3, 4].map(|index| rig.member_as("g", pids[index]));
    let mut reader = rig.member_as("g", pids[5]);
    let (mut events, mut visitor, mut bytes) = (Vec::new(), None, 0);
    for number in 0..200 {
        let payload = numbered(number, number * number * 3);
        for sender in &mut senders {
            assert!(rig.offer(sender, &payload));
            rig.after(1000);
            events.extend(std::iter::from_fn(|| reader.event()));
        }
        bytes += payload.len();
        if number % 25 == 0 && visitor.take().is_none() {
            visitor = Some(rig.member_as("g", pids[6]));
        }
    }
    // Each burst is to the limit as 128 MiB are to the default.
    assert_eq!(bytes.div_ceil(MIB), QUEUE_MIB as usize / 8);
    assert!(rig.queued_mib() <= 40);
    assert_eq!(events.len(), 5 * 200 + 8);
    for (index, sender) in senders.iter_mut().enumerate() {
        for _later_join in index..5 {
            assert_eq!(rig.next_event(sender)[0], 4);
        }
        assert!(events.iter().all(|event| rig.next_event(sender) == *event));
    }
    assert_eq!(rig.queued_mib(), 0);
    children.iter_mut().for_each(|child| drop(child.wait()));
}

#[test]
fn a_flood_is_throttled_without_loss_and_leaves_room_for_other_groups() {
    let mut rig = Rig::new("flood");
    let mut clients = [rig.member("a"), rig.member("b")];
    let counts = clients.each_mut().map(|client| rig.flood(client));
    // Three quarters of what was free, and what the ring buffers and the outbox hold.
    assert!(counts[0] >= 2 * 48 && counts[1] >= 2 * 10, "{counts:?}");
    assert!(rig.queued_mib() <= QUEUE_MIB as usize);
    for (client, count) in clients.iter_mut().zip(counts) {
        rig.assert_receives(client, count, MIB / 2);
    }
    assert_eq!(rig.queued_mib(), 0);
}

#[test]
fn a_lagging_member_is_disconnected_only_when_it_stops_reading() {
    let (mut rig, mut other) = (Rig::new("stall"), child());
    let (mut sender, mut stopped) = (rig.member("g"), rig.member_as("g", other.id()));
    assert_eq!(sender.event().unwrap()[0], 4);
    rig.after(600_000);
    let mut send = |rig: &mut Rig| {
        rig.run();
        while sender.event().is_some() {
            rig.run();
        }
        rig.offer(&mut sender, &numbered(0, MIB / 2))
    };
    for _ in 0..3 {
        assert!((0..200).any(|_| !send(&mut rig)));
        rig.after(7999);
        assert!(stopped.is_served());
        rig.next_event(&mut stopped);
        rig.run();
    }
    assert!((0..200).any(|_| !send(&mut rig)));
    rig.after(8000);
    assert!(!stopped.is_served() && stopped.is_disconnected());
    assert!(send(&mut rig) && rig.queued_mib() <= 3);
    other.wait().unwrap();
}

#[test]
fn a_fragmented_message_that_cannot_fit_fails() {
    let mut rig = Rig::new("fragments");
    let mut client = rig.member("g");
    let first = |total| {
        let fields = Fields::new().padded(&[], 16).count(total).count(MIB / 2);
        fields.count(1).bytes(&vec![0; MIB / 2]).request(12)
    };
    assert_eq!(rig.call(&mut client, &first(32 * MIB + 1)), TOO_BIG);
    let mut statuses = (0..200).map(|_| rig.call(&mut client, &first(32 * MIB)));
    assert_eq!(statuses.find(|status| *status != OK), Some(TRY_AGAIN));
}

#[test]
fn a_full_request_ring_does_not_hide_a_disconnection_or_a_stop() {
    let mut rig = Rig::new("full");
    let (mut flooder, bystander) = (rig.member("g"), rig.member("other"));
    rig.flood(&mut flooder);
    assert!(flooder.is_served());
    rig.after(8000);
    assert!(!flooder.is_served() && bystander.is_served());
    assert_eq!(rig.queued_mib(), 0);
    drop(rig);
    assert!(!bystander.is_served());
}

// SPDX-License-Identifier: GPL-2.0-only
//! The rule, the formats and the client. The files in `fixtures/` must never change.

use crate::wire::Nonces;
use crate::wire::Query;
use crate::wire::Rejection;
use crate::wire::Reply;
use crate::*;

const ID: EnrolmentId = EnrolmentId(0x0102);
const KEY: Key = Key([7; 32]);

fn request(number: u64, tag: u64, nodes: &[u32]) -> Request {
    let nodes = nodes.iter().copied().map(NodeId).collect();
    Request { number, tag, nodes }
}

fn enrolment() -> Enrolment {
    Enrolment::new("alpha", ID, KEY).unwrap()
}

fn golden(name: &str) -> Vec<u8> {
    let lines = include_str!("../fixtures/format-1.txt").lines();
    let digits: String = lines
        .filter_map(|line| line.strip_prefix(name))
        .map(str::trim)
        .collect();
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
    (0..digits.len()).step_by(2).map(byte).collect()
}

/// Every truncation, a flipped bit in every byte, and one byte more.
fn corruptions(bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let each = (0..bytes.len()).flat_map(|at| {
        let mut flipped = bytes.to_vec();
        flipped[at] ^= 1 << (at % 8);
        [flipped, bytes[..at].to_vec()]
    });
    each.chain([[bytes, &[0]].concat()])
}

fn reply(query: &Query, answer: Option<Answer>) -> Vec<u8> {
    query.reply(&KEY, &mut Nonces::new([2; 16]), Reply { answer, latest: 5 })
}

#[test]
fn a_view_is_granted_to_one_set_and_written_once() {
    let mut record = Record::new(None);
    for (asked, answer, writes) in [
        (request(5, 9, &[1, 3]), Answer::Granted, 1),
        (request(5, 9, &[1, 3]), Answer::Granted, 0),
        (request(5, 9, &[2, 4]), Answer::Refused, 0),
        (request(5, 9, &[1, 2]), Answer::Refused, 0),
        (request(5, 10, &[1, 3]), Answer::Refused, 0),
        (request(6, 1, &[2, 4]), Answer::Granted, 1),
        (request(5, 9, &[1, 3]), Answer::Refused, 0),
    ] {
        let mut written = Vec::new();
        let given = record.decide(&asked, |new| {
            written.push(new.clone());
            true
        });
        assert_eq!((given, written), (answer, vec![asked; writes]));
    }
}

#[test]
fn nothing_is_granted_until_this_process_has_synced_it() {
    let mut record = Record::new(Some(request(5, 9, &[1])));
    for (number, node, disk_works, answer) in [
        (5, 2, true, Answer::Refused),
        (5, 1, false, Answer::Unavailable),
        (5, 1, true, Answer::Granted),
        (6, 1, false, Answer::Unavailable),
        (6, 1, false, Answer::Unavailable),
        (6, 2, true, Answer::Granted),
    ] {
        assert_eq!(
            record.decide(&request(number, 9, &[node]), |_| disk_works),
            answer
        );
    }
}

#[test]
fn a_stored_record_keeps_its_format_and_any_damage_is_detected() {
    let (mut bytes, latest) = (golden("record"), request(5, 9, &[1, 3]));
    assert_eq!(stored::encode(&enrolment(), Some(&latest)), bytes);
    assert!(corruptions(&bytes).all(|bad| stored::decode(&bad).is_err()));
    bytes[12] = 2;
    assert_eq!(stored::decode(&bytes), Err(stored::Unusable::Version(2)));
    for latest in [
        None,
        Some(latest),
        Some(request(1, 0, &Vec::from_iter(1..=64))),
    ] {
        let bytes = stored::encode(&enrolment(), latest.as_ref());
        assert_eq!(stored::decode(&bytes), Ok((enrolment(), latest)));
    }
}

#[test]
fn datagrams_keep_their_format_and_cannot_be_modified_or_reflected() {
    let asked = request(5, 9, &[1, 3]);
    let query = Query::new(ID, &KEY, &mut Nonces::new([1; 16]), Some(&asked));
    assert_eq!(query.datagram(), golden("query"));
    assert_eq!(reply(&query, Some(Answer::Granted)), golden("reply"));
    let open = |bytes: &[u8]| Query::parse(bytes)?.open(&KEY).ok();
    assert_eq!(open(query.datagram()), Some(Some(asked)));
    assert!(corruptions(query.datagram()).all(|bad| open(&bad).is_none()));
    assert!(corruptions(&golden("reply")).all(|bad| query.response(&KEY, &bad).is_none()));
    assert_eq!(open(&golden("reply")), None);
    assert_eq!(query.response(&KEY, query.datagram()), None);
}

#[test]
fn only_a_whole_token_is_read() {
    let token = enrolment().token();
    assert_eq!(Enrolment::from_token(&token), Some(enrolment()));
    for bad in [
        &token[..token.len() - 1],
        &format!("{token}0"),
        &format!("\x1b{token}"),
        "",
    ] {
        assert_eq!(Enrolment::from_token(bad), None, "{bad:?}");
    }
}

#[test]
fn a_sealed_key_survives_rotations_but_a_retired_key_opens_no_later_enrolment() {
    let (first, mut second, mut third) = (vec![1; 32], vec![2; 32], vec![3; 32]);
    let sealed = escrow::seal(&first, ID, &KEY);
    assert_eq!(sealed[..], golden("sealed"));
    assert_eq!(escrow::open(&second, ID, &sealed), None);
    escrow::carry_over(&first, ID, &mut second);
    for _ in 0..2 {
        escrow::carry_over(&second, ID, &mut third);
        assert_eq!(third, golden("rotated"));
    }
    assert_eq!(escrow::open(&third, ID, &sealed), Some(KEY));
    let later = escrow::seal(&third, EnrolmentId(9), &KEY);
    let opens = [first, second, third].map(|key| escrow::open(&key, EnrolmentId(9), &later));
    assert_eq!(opens, [None, None, Some(KEY)]);
}

fn next_query(client: &mut Client) -> (Instant, Query) {
    let now = client.next_timeout();
    (
        now,
        Query::parse(client.handle_timeout(now).unwrap()).unwrap(),
    )
}

#[test]
fn a_request_is_repeated_until_its_own_reply_decides_it() {
    for (answer, granted) in [(Answer::Granted, true), (Answer::Refused, false)] {
        let mut client = Client::new(ID, KEY, Nonces::new([1; 16]));
        client.ask(Instant(0), request(4, 9, &[1]), 1000);
        let (now, old) = next_request(&mut client);
        client.ask(now, request(5, 9, &[1]), 1000);
        let (now, query) = next_request(&mut client);
        for (datagram, health) in [
            (reply(&old, Some(Answer::Granted)), Health::Ready),
            (old.reject(Rejection::WrongKey), Health::Ready),
            (
                query.reject(Rejection::Unusable),
                Health::Rejected(Rejection::Unusable),
            ),
            (reply(&query, Some(Answer::Unavailable)), Health::Unwritable),
        ] {
            assert_eq!(client.handle_datagram(now, &datagram), None);
            assert_eq!(client.health(), health);
            assert_eq!(next_query(&mut client).1.datagram(), query.datagram());
        }
        let decided = [(); 2].map(|()| client.handle_datagram(now, &reply(&query, Some(answer))));
        assert_eq!(
            decided,
            [Some(Outcome::Decided(request(5, 9, &[1]), granted)), None]
        );
    }
}

#[test]
fn replayed_replies_do_not_hide_a_dead_witness() {
    let mut client = Client::new(ID, KEY, Nonces::new([1; 16]));
    let (now, ping) = next_query(&mut client);
    let pong = reply(&ping, None);
    assert!(pong.len() < ping.datagram().len());
    assert_eq!(
        client.handle_datagram(now, &pong),
        Some(Outcome::Recorded(5))
    );
    assert_eq!(client.health(), Health::Ready);
    let noticed = (0..100).find_map(|_| {
        let (now, _) = next_query(&mut client);
        client.handle_datagram(now, &pong);
        (client.health() == Health::Unreachable).then_some(now)
    });
    assert_eq!(noticed, Some(Instant(33_000)));
}

/// Answers the ping that precedes a request.
fn next_request(client: &mut Client) -> (Instant, Query) {
    let (now, ping) = next_query(client);
    assert_eq!(client.handle_datagram(now, &reply(&ping, None)), None);
    next_query(client)
}

#[test]
fn a_node_that_receives_nothing_sends_no_request() {
    let (mut client, wanted) = (
        Client::new(ID, KEY, Nonces::new([1; 16])),
        request(4, 9, &[1]),
    );
    client.ask(Instant(0), wanted.clone(), 1000);
    assert_eq!(
        next_request(&mut client).0,
        Instant(0),
        "a prompt reply costs no wait"
    );
    client.ask(Instant(0), wanted.clone(), 1000);
    for _ in 0..10 {
        assert_eq!(next_query(&mut client).1.open(&KEY), Ok(None));
    }
    let (sent, query) = next_request(&mut client);
    assert_eq!((sent, query.open(&KEY)), (Instant(3000), Ok(Some(wanted))));
}

#[test]
fn only_an_outage_of_the_witness_costs_the_whole_wait() {
    for (lost_pings, expected_wait_ms) in [(0, 0), (1, 400), (2, 800), (3, 8000), (30, 8000)] {
        let mut client = Client::new(ID, KEY, Nonces::new([1; 16]));
        client.ask(Instant(0), request(4, 9, &[1]), 8000);
        for _ in 0..lost_pings {
            next_query(&mut client);
        }
        let answered_at = client.next_timeout();
        let (sent_at, _) = next_request(&mut client);
        assert_eq!(sent_at.since(answered_at), expected_wait_ms, "{lost_pings}");
    }
}

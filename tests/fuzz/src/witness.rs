// SPDX-License-Identifier: GPL-2.0-only
//! The quorum witness's decoders: queries, responses, stored records and tokens.

use witness_core::Answer;
use witness_core::Enrolment;
use witness_core::EnrolmentId;
use witness_core::Key;
use witness_core::NodeId;
use witness_core::Request;
use witness_core::stored;
use witness_core::wire::Nonces;
use witness_core::wire::Query;
use witness_core::wire::Rejection;
use witness_core::wire::Reply;

const ID: EnrolmentId = EnrolmentId(1);
const KEY: Key = Key([7; 32]);

/// A request, and the only authentic query and reply.
fn exchange() -> (Request, Query, Vec<u8>) {
    let (number, tag, nodes) = (5, 9, vec![NodeId(1), NodeId(3)]);
    let (request, nonces) = (Request { number, tag, nodes }, &mut Nonces::new([1; 16]));
    let query = Query::new(ID, &KEY, nonces, Some(&request));
    let answer = Some(Answer::Granted);
    let reply = query.reply(&KEY, nonces, Reply { answer, latest: 5 });
    (request, query, reply)
}

/// Gives the input to each decoder. A record's grant is decoded before its checksum is verified,
/// by the same function as the body of a query.
///
/// # Panics
/// A fault was found.
pub fn run(data: &[u8]) {
    let (_, genuine, reply) = exchange();
    if let Some(query) = Query::parse(data) {
        assert_eq!(query.open(&KEY).is_ok(), data == genuine.datagram());
        assert!(query.reject(Rejection::WrongKey).len() < data.len() && reply.len() < data.len());
        assert!(
            !crate::is_planted() || query.id().0 >> 127 == 0,
            "planted: a large id"
        );
    }
    assert_eq!(
        matches!(genuine.response(&KEY, data), Some(Ok(_))),
        data == reply
    );
    if let Ok((enrolment, latest)) = stored::decode(data) {
        assert_eq!(stored::encode(&enrolment, latest.as_ref()), data);
    }
    if let Some(enrolment) = Enrolment::from_token(&String::from_utf8_lossy(data)) {
        assert_eq!(enrolment.token().as_bytes(), data);
    }
}

/// One valid input of each kind.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let (request, query, reply) = exchange();
    let enrolment = Enrolment::new("alpha", ID, KEY).expect("a valid name");
    vec![
        query.datagram().to_vec(),
        reply,
        query.reject(Rejection::NotEnrolled),
        stored::encode(&enrolment, Some(&request)),
        enrolment.token().into_bytes(),
    ]
}

// SPDX-License-Identifier: GPL-2.0-only
//! Binary frames on the control socket.

use std::io::Read;
use std::io::Write;
use std::os::unix::net::UnixStream;

use cluster_rt::client::ClientFrame;
use cluster_rt::frame;
use cmand_client::NodeId;
use cmand_client::PAYLOAD_LIMIT;
use cmand_client::Request;
use cmand_client::binary;

use super::cluster::Daemon;
use super::cluster::LIMIT;
use super::cluster::Place;
use super::groups::Client;

/// A member of group `g` that uses binary frames.
struct Member(UnixStream);

impl Member {
    fn join(daemon: &Daemon) -> Self {
        let mut member = Self(UnixStream::connect(&daemon.socket).unwrap());
        member.0.set_read_timeout(Some(LIMIT)).unwrap();
        let subscribe = Request::Subscribe {
            client: "binary".to_owned(),
            answers: false,
        };
        let group = "g".to_owned();
        for request in [subscribe, Request::Binary, Request::GroupJoin { group }] {
            let bytes = frame::encode(&ClientFrame { id: 1, request }, 4096).unwrap();
            member.0.write_all(&bytes).unwrap();
        }
        while member.json()["event"]["group"].is_null() {}
        member
    }

    fn send(&mut self, group: &str, payload: &[u8]) {
        let mut bytes = Vec::new();
        binary::encode_send(&mut bytes, group, payload);
        self.0.write_all(&bytes).unwrap();
    }

    fn body(&mut self) -> Vec<u8> {
        let mut length = [0; 4];
        self.0.read_exact(&mut length).unwrap();
        let mut body = vec![0; u32::from_le_bytes(length) as usize];
        self.0.read_exact(&mut body).unwrap();
        body
    }

    fn json(&mut self) -> serde_json::Value {
        serde_json::from_slice(&self.body()).unwrap()
    }

    fn expect_refusal(&mut self, kind: &str) {
        let reply = &self.json()["reply"];
        assert_eq!(reply["id"], 0);
        assert_eq!(reply["reply"]["Err"]["kind"], kind);
    }
}

#[test]
fn binary_and_json_members_get_the_same_messages() {
    let place = Place::new();
    let [n1, n2, _n3] = place.three();
    let mut other = Client::subscribe(&n2, "json");
    other.join("g");
    let mut member = Member::join(&n1);
    // The first messages take the bypass. The rest overflow the socket, and are queued.
    let payloads = (0..60).map(|n| vec![n; [0, 64, PAYLOAD_LIMIT][usize::from(n % 3)]]);
    let sent: Vec<_> = payloads.map(|payload| (1, payload)).collect();
    for (_, payload) in &sent {
        member.send("g", payload);
    }
    assert!(other.messages(sent.len()) == sent);
    for (_, payload) in &sent {
        assert!(binary::decode_message(&member.body()) == Some(("g", NodeId(1), payload)));
    }
}

#[test]
fn invalid_binary_frames_are_refused() {
    let place = Place::new();
    let n1 = place.start("n1", "n1", &place.config("alpha", "key", &[(1, 1)]));
    n1.wait_for_members(1);
    let mut member = Member::join(&n1);
    member.send("not joined", b"x");
    member.expect_refusal("not_found");
    member.send("g", &vec![0; PAYLOAD_LIMIT + 1]);
    member.expect_refusal("invalid");
    member.0.write_all(b"\x02\0\0\0\0\0").unwrap();
    member.expect_refusal("invalid");
    assert_eq!(member.0.read(&mut [0]).unwrap(), 0);
    assert!(n1.status().quorate);
}

// SPDX-License-Identifier: GPL-2.0-only
//! Today's code decodes the messages of the last release, and encodes them again without loss.

use std::collections::BTreeMap;

use cluster_rt::client::ClientFrame;
use cluster_rt::client::ServerFrame;
use cluster_rt::events::Page;
use cluster_rt::events::Query;
use cmand_core::LinkId;
use cmand_core::seal::Keys;
use cmand_core::wire::Assembly;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::LAST;
use crate::fixture;
use crate::json;
use crate::lines;
use crate::read;
use crate::unhex;

/// Reads a frame of a control socket, and returns the request if it is one.
fn frame<Q, R, E>(frame: &Value) -> Option<Q>
where
    Q: Serialize + DeserializeOwned,
    R: Serialize + DeserializeOwned,
    E: Serialize + DeserializeOwned,
{
    // The query for events is common to all daemons, and not one of their requests.
    if frame.pointer("/request/events").is_some() {
        json::read_whole::<ClientFrame<Query>>(frame);
    } else if frame.pointer("/reply/reply/Ok/records").is_some() {
        json::read_whole::<ServerFrame<Page, E>>(frame);
    } else if frame.get("request").is_some() {
        return Some(json::read_whole::<ClientFrame<Q>>(frame).request);
    } else {
        json::read_whole::<ServerFrame<R, E>>(frame);
    }
    None
}

fn assert_whole(old: &[u8], new: &[u8]) {
    let [old, new] = [old, new].map(|bytes| serde_json::from_slice(bytes).unwrap());
    assert!(json::has_values(&old, &new), "{old}\nbecame\n{new}");
}

#[test]
fn control_frames_and_group_messages_of_fenced_are_read_whole() {
    use cmand_client as cmand;
    use fenced_client as fenced;
    let mut messages = 0;
    for line in lines(LAST, "control.txt") {
        let (daemon, text) = line.split_once(' ').unwrap();
        let mut value = json::parse(text);
        // The server reads this field into a private type.
        value.as_object_mut().unwrap().remove("awaited");
        if daemon == "fenced" {
            frame::<fenced::Request, fenced::Reply, fenced::Event>(&value);
        } else if let Some(cmand::Request::GroupSend { payload, .. }) =
            frame::<_, cmand::Reply, cmand::Event>(&value)
        {
            let message = fenced_core::wire::Message::decode(&payload).unwrap();
            assert_whole(&payload, &message.encode().unwrap());
            messages += 1;
        }
    }
    assert!(messages > 0);
}

#[test]
fn group_messages_of_dlm_controld_are_read_whole() {
    for line in lines(LAST, "dlm_controld.jsonl") {
        let message = dlm_controld_core::wire::Message::decode(line.as_bytes()).unwrap();
        assert_whole(line.as_bytes(), &message.encode());
    }
}

#[test]
fn replies_of_dlm_controld_are_read_whole() {
    use dlm_controld_client as controld;
    let reply = |name| json::parse(&read(fixture(LAST, &format!("dlm-{name}.json"))));
    json::read_whole::<controld::Status>(&reply("status"));
    json::read_whole::<Vec<controld::Lockspace>>(&reply("ls"));
    json::read_whole::<Vec<controld::Plock>>(&reply("plocks"));
    json::read_whole::<controld::blockers::Blockers>(&reply("blockers"));
}

#[test]
fn packets_are_decrypted_decoded_and_encoded_to_the_same_bytes() {
    for cluster in ["", "/pair", "/half"] {
        let release = &format!("{LAST}{cluster}");
        let secret = std::fs::read(fixture(release, "cluster.key")).unwrap();
        let keys = Keys::new("alpha", &secret);
        let mut types = BTreeMap::<u8, u32>::new();
        for line in lines(release, "packets.txt") {
            let (link, hex) = line.split_once(' ').unwrap();
            let packet = unhex(hex);
            let header = keys.claim(LinkId(link.parse().unwrap()), &packet).unwrap();
            let key = keys.key(header.from, header.incarnation);
            let body = keys.open(&key, &header, &packet).unwrap();
            assert_eq!(keys.seal(&key, &header, &body), packet);
            if header.is_last_word() {
                continue;
            }
            // The recording is a sample, so a message in several pieces stays incomplete.
            if let Some(bytes) = Assembly::default().take(&body).unwrap() {
                let message = cmand_core::wire::Message::decode(&bytes).unwrap();
                assert_eq!(message.encode(), bytes, "{message:?}");
                *types.entry(bytes[0]).or_default() += 1;
            }
        }
        assert!(types.len() >= 5, "{release}: too few types: {types:?}");
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! One program for each client crate, using the public items of 0.1.0. If one of them stops
//! compiling, fix the crate, not the program.

use std::io::Read;
use std::io::Write;
use std::net::IpAddr;
use std::os::unix::net::UnixListener;
use std::time::Duration;

use cluster_rt::client::ServerFrame;
use cmand_client::NodeId;
use serde_json::Value;
use serde_json::json;

use super::RELEASE;
use crate::fixture;
use crate::node::Node;
use crate::read;

const LIMIT: Duration = Duration::from_secs(60);

#[tokio::test]
async fn a_cmand_client_joins_a_group_and_receives_its_message() {
    use cmand_client::{Event, Membership, Reply, Request};
    let mut node = Node::new(RELEASE);
    node.start_all();
    let socket = node.file("cmand.sock");
    let Ok(Reply::Status(status)) = cmand_client::call_within(&socket, LIMIT, &Request::Status)
    else {
        panic!("no status")
    };
    assert_eq!(status.membership, Membership::Member);
    assert_eq!((status.node, status.total_votes), (NodeId(1), 10));

    let (mut sender, mut receiver) = cmand_client::connect(&socket).await.unwrap();
    let (client, group) = ("example".to_owned(), || "example".to_owned());
    let answers = false;
    sender
        .queue(&Request::Subscribe { client, answers })
        .unwrap();
    let join = Request::GroupJoin { group: group() };
    sender.send(&join).await.unwrap();
    loop {
        let frame = tokio::time::timeout(LIMIT, receiver.next()).await.unwrap();
        let frame = frame.unwrap();
        if let ServerFrame::Event(Event::Group(view)) = &frame {
            assert_eq!(view.members, [NodeId(1)]);
            let (group, payload) = (group(), vec![0, 255]);
            let message = Request::GroupSend { group, payload };
            sender.send(&message).await.unwrap();
        }
        if let ServerFrame::Event(Event::Message { from, payload, .. }) = frame {
            assert_eq!((from, payload), (NodeId(1), vec![0, 255]));
            break;
        }
    }
}

#[tokio::test]
async fn a_fenced_client_sees_victims_history_and_fabric_fenced_nodes() {
    use fenced_client::{CallError, Event, How, Reply, Request};
    let mut node = Node::new(RELEASE);
    node.start_all();
    let socket = node.file("fenced.sock");
    let call = |request| fenced_client::call_within(&socket, LIMIT, &request);
    let Ok(Reply::History(history)) = call(Request::History) else {
        panic!("no history")
    };
    let history = Vec::from_iter(history.iter().map(|past| (past.node.0, past.how)));
    assert_eq!(
        history,
        [(4, How::Agent), (3, How::Agent), (6, How::Override)]
    );
    let why = call(Request::Why { node: NodeId(4) });
    assert!(matches!(why, Ok(Reply::Why(why)) if why.cut_off && !why.victim));
    let plan = call(Request::Plan { node: NodeId(99) });
    assert!(matches!(plan, Err(CallError::Refused(_))));

    let (mut sender, mut receiver) = fenced_client::connect(&socket).await.unwrap();
    let client = "example".to_owned();
    sender.send(&Request::Subscribe { client }).await.unwrap();
    loop {
        let frame = tokio::time::timeout(LIMIT, receiver.next()).await.unwrap();
        if let ServerFrame::Event(Event::State(state)) = frame.unwrap() {
            assert_eq!(state.victims, [NodeId(5)]);
            break;
        }
    }
}

/// Answers one request as dlm_controld 0.1.0 does. The real daemon needs the kernel module.
fn serve(listener: &UnixListener, request: &Value, reply: &Value) {
    let (mut stream, _) = listener.accept().unwrap();
    let mut length = [0; 4];
    stream.read_exact(&mut length).unwrap();
    let mut body = vec![0; u32::from_le_bytes(length) as usize];
    stream.read_exact(&mut body).unwrap();
    let frame: Value = serde_json::from_slice(&body).unwrap();
    assert!(crate::json::has_values(request, &frame["request"]));
    let body = json!({"reply": {"id": frame["id"], "reply": {"Ok": reply}}}).to_string();
    let length = u32::try_from(body.len()).unwrap().to_le_bytes();
    stream
        .write_all(&[&length, body.as_bytes()].concat())
        .unwrap();
}

#[test]
fn a_dlm_controld_client_reads_status_lockspaces_and_plocks() {
    use dlm_controld_client::{PlockState, Reply, Request, Wait};
    let node = Node::new(RELEASE);
    let socket = node.file("dlm_controld.sock");
    let listener = UnixListener::bind(&socket).unwrap();
    let recorded = |name| crate::json::parse(&read(fixture(RELEASE, name)));
    let call = |request, sent: Value, reply: Value| {
        let listener = listener.try_clone().unwrap();
        let daemon = std::thread::spawn(move || serve(&listener, &sent, &reply));
        let reply = dlm_controld_client::call_within(&socket, LIMIT, &request).unwrap();
        daemon.join().unwrap();
        reply
    };

    let reply = json!({"status": recorded("dlm-status.json")});
    let Reply::Status(status) = call(Request::Status, json!("status"), reply) else {
        panic!("no status")
    };
    assert_eq!((status.view, status.nodes.len()), (5212, 4));

    let reply = json!({"lockspaces": recorded("dlm-ls.json")});
    crate::json::read_whole::<Reply>(&reply);
    let Reply::Lockspaces(all) = call(Request::Lockspaces, json!("lockspaces"), reply) else {
        panic!("no lockspaces")
    };
    assert!(matches!(&all[0].wait, Wait::Fencing { nodes, .. } if *nodes == [NodeId(3)]));

    let (lockspace, skip) = ("web".to_owned(), 0);
    let sent = json!({"plocks": {"lockspace": "web", "skip": 0}});
    let reply = json!({"plocks": {"ready": true, "locks": recorded("dlm-plocks.json"), "more": 0}});
    crate::json::read_whole::<Reply>(&reply);
    let Reply::Plocks(Some(plocks)) = call(Request::Plocks { lockspace, skip }, sent, reply) else {
        panic!("no plocks")
    };
    let lock = plocks.locks[1].lock.as_ref().unwrap();
    assert_eq!((lock.pid, lock.state), (4242, PlockState::Waiting));
}

/// Controls the kernel module like a membership and lockspace daemon.
#[expect(
    dead_code,
    reason = "only compiled: it would take over the host's module"
)]
fn a_dlm_client_starts_a_lockspace(address: IpAddr) -> Result<bool, dlm_client::Error> {
    use dlm_client::{Client, Event, Events, Link, LsState, Member, NodeUpdate, Role, Start};
    let (mut client, mut events) = (Client::open()?, Events::open()?);
    client.claim(Role::Membership)?;
    client.claim(Role::Lockspaces)?;
    client.cluster_set("alpha", 1, 7, address, &[Link { number: 0, address }])?;
    client.node_set(&NodeUpdate {
        node: 2,
        incarnation: 8,
        address,
        links: Vec::new(),
        up: true,
        key: Some(dlm_client::WireKey([0; 32])),
        last_word: None,
    })?;
    client.quorum_set(true)?;
    if let Some(Event::Join { lockspace, .. }) = events.receive()? {
        client.lockspace_stop(&lockspace, false)?;
        client.lockspace_start(&Start {
            name: lockspace.clone(),
            id: 1,
            members: vec![Member { node: 1, weight: 1 }],
            failed: Vec::new(),
            nodir: false,
        })?;
        client.lockspace_answer(&lockspace, 0)?;
    }
    let is_running = client.lockspace("web")?.state == LsState::Running;
    Ok(is_running && client.status()?.quorate && client.node(2)?.dead_wire().is_none())
}

#[test]
fn a_dlm_client_opens_the_module_or_learns_that_it_is_absent() {
    use dlm_client::{Client, Error};
    match Client::open().and_then(|mut client| client.status()) {
        Ok(status) => assert!(status.abi_version >= 4),
        Err(error) => assert!(matches!(error, Error::NotLoaded("dlm")), "{error}"),
    }
}

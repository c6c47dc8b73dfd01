// SPDX-License-Identifier: GPL-2.0-only
//! Programs that use the new calls of 0.4.0. If one of them stops compiling, fix the crate, not the
//! program.

use fenced_client::Reply;
use fenced_client::Request;
use lab::LIMIT;

use super::RELEASE;
use crate::node::Node;

#[test]
fn a_fenced_client_asks_about_storage() {
    let mut node = Node::new(RELEASE);
    node.start_all();
    let socket = node.file("fenced.sock");
    let call = |request| fenced_client::call_within(&socket, LIMIT, &request).unwrap();
    let Reply::Storage(storage) = call(Request::Storage) else {
        panic!("not the storage")
    };
    assert!(!storage.reservations && storage.problems.is_empty());
    let lockspace = "apps".to_owned();
    call(Request::Cover { lockspace });
}

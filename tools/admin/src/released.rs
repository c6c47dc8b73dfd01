// SPDX-License-Identifier: GPL-2.0-only
//! The requests and replies that the last release exchanged over ssh are read without loss.

#[allow(dead_code, reason = "tests/compat uses the rest")]
#[path = "../../../tests/compat/json.rs"]
mod json;

use std::collections::HashSet;
use std::mem::discriminant;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::facts::Facts;
use super::request::File;
use super::request::REPLY;
use super::request::Request;
use crate::report::NetworkFaults;
use crate::report::NodeProblem;
use crate::report::Report;

/// Alternating requests and replies.
const RECORDING: &str = include_str!("../../../tests/compat/fixtures/0.5.0/ssh.txt");

fn read_reply<R: Serialize + DeserializeOwned>(line: &str) {
    let reply = json::parse(line.strip_prefix(REPLY).unwrap());
    drop(json::read_whole::<Result<R, String>>(&reply));
}

#[test]
fn the_requests_and_replies_of_the_last_release_are_read_whole() {
    let mut kinds = HashSet::new();
    for [request, reply] in Vec::from_iter(RECORDING.lines()).as_chunks().0 {
        let request: Request = json::read_whole(&json::parse(request));
        kinds.insert(discriminant(&request));
        match request {
            Request::Inspect => read_reply::<Facts>(reply),
            Request::Fetch(_) => read_reply::<Vec<File>>(reply),
            Request::PillDisk { .. } => read_reply::<String>(reply),
            Request::Check { .. } => read_reply::<Report>(reply),
            Request::CheckStart { .. } | Request::TrySecrets { .. } => {
                read_reply::<Vec<NodeProblem>>(reply);
            }
            Request::Obstacles => read_reply::<cluster_cli::Failure>(reply),
            Request::Lock => read_reply::<bool>(reply),
            Request::Fence { .. } => read_reply::<String>(reply),
            Request::Probe { .. } | Request::TestDlmPort { .. } => {
                read_reply::<NetworkFaults>(reply)
            }
            Request::Install { .. }
            | Request::Listen { .. }
            | Request::Forget
            | Request::Units { .. }
            | Request::Wait { .. }
            | Request::Push { .. }
            | Request::StartWithout { .. }
            | Request::DropVotes => read_reply::<()>(reply),
        }
    }
    assert_eq!(kinds.len(), 12);
}

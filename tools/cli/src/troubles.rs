// SPDX-License-Identifier: GPL-2.0-only
//! Asks cmand for its troubles, such as a node without our module: the status of every tool shows
//! them.

use std::path::Path;
use std::time::Duration;

/// These tools work without cmand, so they wait only briefly.
const LIMIT: Duration = Duration::from_secs(1);

/// The troubles of the cmand whose socket lies beside that of another daemon; none if it does not
/// answer.
pub fn beside(socket: &Path) -> Vec<String> {
    status_beside(socket).map_or_else(Vec::new, |status| status.troubles)
}

/// The status of that cmand, if it answers.
#[must_use]
pub fn status_beside(socket: &Path) -> Option<Box<cmand_client::Status>> {
    let socket = socket.with_file_name("cmand.sock");
    match cmand_client::call_within(&socket, LIMIT, &cmand_client::Request::Status) {
        Ok(cmand_client::Reply::Status(status)) => Some(status),
        Ok(_) | Err(_) => None,
    }
}

// SPDX-License-Identifier: MIT OR Apache-2.0
//! The list of all groups.

use std::path::Path;
use std::time::Duration;

use conclave_services::protocol::SOCKET;

use super::Summary;
use super::connection::Connection;
use super::wait::Wait;
use super::wait::complete;
use crate::Result;

/// Lists the groups of all services, from the groupd whose socket is in `directory`.
///
/// # Errors
/// Those of a join.
pub fn list_in(directory: &Path, timeout: Option<Duration>) -> Result<Vec<Summary>> {
    complete(Connection::list(
        directory.join(SOCKET),
        Wait::blocking(timeout),
    ))
}

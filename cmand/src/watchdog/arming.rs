// SPDX-License-Identifier: GPL-2.0-only
//! Asks the holder to arm, and derives the terms that this node announces from its reply.

use std::path::Path;
use std::path::PathBuf;
use std::time::Duration;

use cluster_rt::client;
use cluster_rt::client::CallError;
use cluster_rt::client::Refusal;
use cluster_rt::client::RefusalKind;
use cluster_rt::config;
use cmand_core::Incarnation;
use watchdog_core::Terms;
use watchdog_core::protocol::Arm;
use watchdog_core::protocol::DAEMON;
use watchdog_core::protocol::Request;
use watchdog_core::protocol::Status;

use super::CALL_LIMIT;

/// Arming includes disk I/O.
const ARM_LIMIT: Duration = Duration::from_secs(20);

/// The holder's socket is in the directory of `cmand`, cmand's own.
pub(super) fn socket(cmand: &Path) -> PathBuf {
    cmand.with_file_name(format!("{DAEMON}.sock"))
}

pub(super) fn call(socket: &Path, limit: Duration, request: &Request) -> Result<Status, CallError> {
    client::call::<_, _, ()>(DAEMON, socket, limit, request)
}

pub(super) struct Arming {
    socket: PathBuf,
    arm: Arm,
    identity: Option<String>,
}

impl Arming {
    pub(super) fn new(cmand: &Path, config: &config::Watchdog, core: &cmand_core::Config) -> Self {
        Self {
            socket: socket(cmand),
            arm: Arm {
                incarnation: core.incarnation,
                node: core.name(core.node).to_owned(),
                device: config.device.clone(),
                terms: config.terms,
                allow_guest: config.allow_guest,
                disks: config.disks.clone(),
            },
            identity: config.identity.clone(),
        }
    }

    pub(super) fn socket(&self) -> &Path {
        &self.socket
    }

    /// The first incarnation of this process. Later ones inherit its watchdog.
    pub(super) fn incarnation(&self) -> Incarnation {
        self.arm.incarnation
    }

    pub(super) fn call(&self, limit: Duration, request: &Request) -> Result<Status, CallError> {
        call(&self.socket, limit, request)
    }

    /// Arms, and returns the terms to announce.
    pub(super) fn attempt(&self) -> Result<(Terms, Status), CallError> {
        let request = Request::ArmDriver {
            arm: self.arm.clone(),
            identity: self.identity.clone(),
        };
        let status = self.call(ARM_LIMIT, &request)?;
        let terms = status
            .terms
            .ok_or_else(|| invalid("the reply has no terms"))?;
        Ok((terms, status))
    }

    /// Arms a holder again that was restarted in standby, and so knows nothing of this process.
    /// Fails if its device may now reset later than this node has announced.
    pub(super) fn maintain(&self, announced: Terms) -> Result<(), CallError> {
        let terms = match self.call(CALL_LIMIT, &Request::Status)?.terms {
            Some(terms) => terms,
            None => self.attempt()?.0,
        };
        if terms.wait_ms() > announced.wait_ms() {
            return Err(invalid(
                "the device has changed, and needs a longer wait; restart cmand",
            ));
        }
        Ok(())
    }
}

fn invalid(message: &str) -> CallError {
    Refusal::new(RefusalKind::Invalid, message).into()
}

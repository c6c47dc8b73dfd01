// SPDX-License-Identifier: GPL-2.0-only
//! The outputs that all parts of the service share.

use cluster_rt::server::Server;
use cmand_client::Refusal;
use cmand_client::Reply;
use cmand_client::Request;

use crate::commands::Caller;
use crate::commands::Command;
use crate::commands::Commands;

pub(super) struct Ports {
    pub(super) server: Server<Request>,
    pub(super) core: Commands,
}

impl Ports {
    pub(super) fn reply(&self, caller: Caller, reply: Result<Reply, Refusal>) {
        self.server.reply(caller.client, caller.id, reply);
    }

    pub(super) fn done(&self, caller: Caller) {
        self.reply(caller, Ok(Reply::Done));
    }

    /// Passes a request to the core, which replies.
    pub(super) fn forward(&self, caller: Caller, request: Request) {
        self.core.put(Command::Request(Some(caller), request));
    }

    /// Passes on a request that cannot fail. The reply does not wait for the core to start.
    pub(super) fn accept(&self, caller: Caller, request: Request) {
        self.done(caller);
        self.core.put(Command::Request(None, request));
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Carries out the commands that need the fence domain's agreement; the core decides their steps.

use std::time::SystemTime;

use cluster_rt::server::ClientId;
use fenced_client::Refusal;
use fenced_client::RefusalKind;
use fenced_client::Reply;
use fenced_core::NodeId;
use fenced_core::domain::commands::Command;
use fenced_core::domain::commands::Failure;
use fenced_core::domain::commands::Step;

use super::Daemon;
use super::DaemonError;

/// The acknowledgement of a victim at the present time.
pub(super) fn acknowledgement() -> Command {
    let at = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    Command::Acknowledge {
        at: at.map_or(0, |since| since.as_secs()),
    }
}

impl Daemon {
    /// Starts a command, or sends the refusal that the check of its node has produced.
    pub(super) fn begin_command(
        &mut self,
        (client, id): (ClientId, u64),
        node: Result<NodeId, Refusal>,
        command: Command,
    ) {
        match node {
            Ok(node) => {
                let number = self.next_request;
                self.next_request += 1;
                self.waiting.insert(number, (client, id));
                self.commands.begin(number, node, command, &self.domain);
            }
            Err(refusal) => self.server.reply(client, id, Err::<Reply, _>(refusal)),
        }
    }

    pub(super) fn withdraw_commands(&mut self, client: ClientId) {
        for (number, _) in self.waiting.extract_if(.., |_, (it, _)| *it == client) {
            self.commands.withdraw(number);
        }
    }

    pub(super) async fn advance_commands(&mut self) -> Result<(), DaemonError> {
        while let Some(step) = self.commands.poll(self.now(), &self.domain) {
            match step {
                Step::Send(message) => self.send(&message).await?,
                Step::Answer(number, result) => {
                    if let Some((client, id)) = self.waiting.remove(&number) {
                        let reply = result.map(|()| Reply::Done).map_err(refusal);
                        self.server.reply(client, id, reply);
                    }
                }
            }
        }
        Ok(())
    }
}

fn refusal(failure: Failure) -> Refusal {
    match failure {
        Failure::Inquorate => Refusal::new(
            RefusalKind::Busy,
            "this node is inquorate, so nothing was done; see `cman_tool status`",
        ),
        Failure::Outdated => Refusal::new(
            RefusalKind::NotFound,
            "the node has rejoined, failed again or been fenced in the meantime, so nothing was \
             done; see `fence_tool why`",
        ),
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Answers the clients' queries, and turns their other requests into inputs of the core.

use cluster_rt::server;
use cluster_rt::server::ClientId;
use fenced_client::Refusal;
use fenced_client::RefusalKind;
use fenced_client::Reply;
use fenced_client::Request;
use fenced_core::node;
use fenced_core::node::Caller;
use fenced_core::node::Input;

use super::Daemon;
use crate::replies;
use crate::storage;

/// What becomes of a request.
enum Route {
    Reply(Reply),
    Core(node::Request),
    Storage(storage_core::Input),
    /// A task's report will have the answer.
    Task,
}

impl Daemon {
    pub(super) fn reply(&self, (client, id): (ClientId, u64), reply: Result<Reply, Refusal>) {
        self.server.reply(client, id, reply);
    }

    pub(super) fn handle_client(&mut self, input: server::Input<Request>) -> Option<Input> {
        match input {
            server::Input::Gone { client } => return Some(Input::ClientGone(client.0)),
            server::Input::Request {
                client,
                peer,
                id,
                request,
            } => match self.route((client, id), peer, request) {
                Ok(Route::Core(request)) => {
                    let ClientId(client) = client;
                    return Some(Input::Request(Caller { client, id }, request));
                }
                Ok(Route::Reply(reply)) => self.reply((client, id), Ok(reply)),
                Ok(Route::Storage(input)) => return Some(Input::Storage(input)),
                Ok(Route::Task) => {}
                Err(refusal) => self.reply((client, id), Err(refusal)),
            },
        }
        None
    }

    fn route(
        &mut self,
        requester @ (client, _): (ClientId, u64),
        peer: server::Peer,
        request: Request,
    ) -> Result<Route, Refusal> {
        if !request.is_public() {
            peer.require_privileged()?;
        }

        Ok(match request {
            Request::Plan { node }
            | Request::Why { node }
            | Request::IsFenced { node }
            | Request::Test { node }
                if !self.settings.domain.names.contains_key(&node) =>
            {
                return Err(replies::refusal(node, "", &node::Refusal::Unknown));
            }
            Request::Status => Route::Reply(Reply::Status(Box::new(self.status()))),
            Request::Why { node } => Route::Reply(Reply::Why(Box::new(self.why(node)))),
            Request::IsFenced { node } => {
                Route::Reply(Reply::Fenced(self.node.domain().is_fenced(node)))
            }
            Request::History => Route::Reply(Reply::History(self.history())),
            Request::Storage => {
                let status = self.node.storage(self.now());
                Route::Reply(Reply::Storage(storage::status::convert(
                    status,
                    &self.settings,
                )))
            }
            Request::Cover { lockspace } => {
                let request = self.storage.add(storage::Requester::Client(requester));
                Route::Storage(storage_core::Input::Cover { request, lockspace })
            }
            Request::Extend { lockspace } => {
                let request = self.storage.add(storage::Requester::Client(requester));
                Route::Storage(storage_core::Input::Extend { request, lockspace })
            }
            Request::Dump => Route::Reply(Reply::Dump(self.log.dump())),
            Request::GiveWay => self.give_way().map(|()| Route::Reply(Reply::Done))?,
            Request::Plan { node } if self.settings.watchdog.is_some() => {
                self.agents.plan(node, requester);
                Route::Task
            }
            Request::Plan { node } => Route::Reply(Reply::Plan(self.plan(node, None))),
            Request::Test { node } => {
                let (name, questions) = (self.name(node), self.settings.plan.questions(node));
                self.agents
                    .test((node, name.to_owned()), questions, requester);
                Route::Task
            }
            Request::Validate { text } => {
                let scheme = self.settings.storage.scheme.clone();
                self.agents
                    .validate(text, self.settings.domain.node, scheme, requester);
                Route::Task
            }
            Request::Subscribe { client: name } => {
                tracing::debug!(%client, name, "subscribed");
                Route::Core(node::Request::Subscribe)
            }
            Request::FenceWhenGone { reason } => {
                tracing::debug!(
                    %client, ?reason,
                    "client asks for this node to be fenced if it disconnects"
                );
                Route::Core(node::Request::FenceWhenGone { reason })
            }
            Request::EnsureFenced {
                node,
                accept_fabric,
                reason,
            } => {
                tracing::info!(%node, name = self.name(node), reason, "a client waits for fencing");
                Route::Core(node::Request::Ensure {
                    node,
                    accept_fabric,
                    reason,
                })
            }
            Request::Fence {
                node,
                boot_id,
                reason,
            } => {
                tracing::info!(%node, name = self.name(node), reason, "fencing requested");
                Route::Core(node::Request::Fence {
                    node,
                    boot_id,
                    reason,
                })
            }
            Request::Unfence { node, by_hand } => {
                Route::Core(node::Request::Unfence { node, by_hand })
            }
            Request::Acknowledge { node, alive } => Route::Core(node::Request::Acknowledge {
                node,
                // The operator confirms this with the node's name.
                is_alive: alive.as_deref() == Some(self.name(node)),
                at: cluster_rt::events::time_ms() / 1000,
            }),
        })
    }

    /// A new daemon asks to take over.
    fn give_way(&mut self) -> Result<(), Refusal> {
        if !self.is_unwanted {
            let message =
                "the running fenced was not asked to stop; run `systemctl stop fenced` first";
            return Err(Refusal::new(RefusalKind::Busy, message.to_owned()));
        }
        tracing::info!("a new fenced is taking over; exiting");
        self.gives_way = true;
        Ok(())
    }
}

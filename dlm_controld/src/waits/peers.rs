// SPDX-License-Identifier: GPL-2.0-only
//! Runs the core's [`Exchange`] over a separate connection to cmand.
//!
//! The connection does not answer pings, so cmand never evicts the node because of it. While there
//! is none, rounds reach only this node.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use cluster_rt::client::CallError;
use cluster_rt::client::ServerFrame;
use cluster_rt::log;
use cmand_client::Connection;
use cmand_client::Event;
use cmand_client::Request;
use cmand_client::Session;
use dlm_controld_core::NodeId;
use dlm_controld_core::waits::exchange::Answers;
use dlm_controld_core::waits::exchange::Effect;
use dlm_controld_core::waits::exchange::Exchange;
use dlm_controld_core::waits::exchange::GROUP;
use dlm_controld_core::waits::exchange::Round;
use nix::time::ClockId;
use tokio::sync::mpsc;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tokio::time::sleep_until;

use super::local::clock_ns;
use super::readers::Question;
use super::readers::Readers;
use crate::plock::reader::since;

const RECONNECT_PAUSE: Duration = Duration::from_secs(5);

type Ask = (BTreeSet<NodeId>, Vec<u8>, u64, oneshot::Sender<Answers>);
type Frame = ServerFrame<cmand_client::Reply, Event>;

/// Starts rounds.
pub(super) struct Peers(mpsc::UnboundedSender<Ask>);

/// Carries out rounds, and passes all nodes' questions to the readers.
pub(super) struct Link {
    exchange: Exchange,
    readers: Readers,
    asks: mpsc::UnboundedReceiver<Ask>,
    rounds: BTreeMap<Round, oneshot::Sender<Answers>>,
    cmand: Option<Connection>,
    session: Session,
    reconnect: Instant,
    begun: Instant,
}

pub(super) fn new(node: NodeId, readers: Readers) -> (Peers, Link) {
    let (sender, asks) = mpsc::unbounded_channel();
    let link = Link {
        exchange: Exchange::new(node, clock_ns(ClockId::CLOCK_REALTIME)),
        readers,
        asks,
        rounds: BTreeMap::new(),
        cmand: None,
        session: Session::new(node, GROUP),
        reconnect: Instant::now(),
        begun: Instant::now(),
    };
    (Peers(sender), link)
}

impl Peers {
    /// Asks this node and `nodes`; see [`Exchange::ask`].
    pub(super) async fn ask(&self, nodes: BTreeSet<NodeId>, question: &Question) -> Answers {
        let limit_ms = question.round_limit().as_millis() as u64;
        let question = serde_json::to_vec(question).expect("map keys are strings");
        let (sender, answers) = oneshot::channel();
        // If the link has ended, there are no answers.
        let _ = self.0.send((nodes, question, limit_ms, sender));
        answers.await.unwrap_or_default()
    }
}

impl Link {
    /// Runs until `stop` is closed, and then leaves the group.
    pub(super) async fn run(mut self, socket: &Path, mut stop: oneshot::Receiver<()>) {
        loop {
            let mut fx = Vec::new();
            let timeout = self.exchange.next_timeout();
            let due = self.begun + Duration::from_millis(timeout.map_or(0, |at| at.0));
            let is_connected = self.cmand.is_some();
            tokio::select! {
                _ = &mut stop => return self.leave().await,
                frame = next(&mut self.cmand) => self.handle(frame, &mut fx),
                Some((nodes, question, limit_ms, done)) = self.asks.recv() => {
                    let round = self.exchange.ask(self.now(), &nodes, question, limit_ms, &mut fx);
                    self.rounds.insert(round, done);
                }
                Some((round, answer)) = self.readers.next() => {
                    self.exchange.answer(self.now(), round, answer, &mut fx);
                }
                () = sleep_until(due), if timeout.is_some() => {
                    self.exchange.handle_timeout(self.now(), &mut fx);
                }
                () = sleep_until(self.reconnect), if !is_connected => {
                    match join(socket, &mut self.session).await {
                        Ok(connection) => self.cmand = Some(connection),
                        Err(error) => self.disconnect(&error, &mut fx),
                    }
                }
            }
            for effect in fx {
                self.carry_out(effect).await;
            }
        }
    }

    fn now(&self) -> dlm_controld_core::Instant {
        since(self.begun.into_std())
    }

    fn handle(&mut self, frame: Result<Frame, CallError>, fx: &mut Vec<Effect>) {
        let now = self.now();
        match frame {
            Ok(Frame::Event(Event::Group(view))) => {
                self.exchange.handle_group(now, &view.members, fx)
            }
            Ok(Frame::Event(Event::Message { from, payload, .. })) => {
                self.exchange.handle_message(now, from, &payload, fx);
            }
            Ok(Frame::Reply {
                reply: Err(refusal),
                ..
            }) => match self.exchange.members().is_empty() {
                true => self.disconnect(&refusal, fx),
                false => self.exchange.handle_refused(),
            },
            Ok(_) => {}
            Err(error) => self.disconnect(&error, fx),
        }
    }

    fn disconnect(&mut self, error: &dyn std::fmt::Display, fx: &mut Vec<Effect>) {
        if log::is_due("wait reports", GROUP) {
            tracing::warn!(%error, "cannot exchange wait reports with other nodes; retrying");
        }
        self.cmand = None;
        self.session.reset();
        self.reconnect = Instant::now() + RECONNECT_PAUSE;
        self.exchange.handle_group(self.now(), &[], fx);
    }

    async fn carry_out(&mut self, effect: Effect) {
        match effect {
            Effect::Send(payload) => self.send(self.session.send(payload)).await,
            Effect::Question(round, question) => self.readers.give(round, &question),
            Effect::Done(round, answers) => {
                if let Some(done) = self.rounds.remove(&round) {
                    // The requester may have ended.
                    let _ = done.send(answers);
                }
            }
        }
    }

    async fn send(&mut self, request: Option<Request>) {
        if let Some(((sender, _), request)) = self.cmand.as_mut().zip(request) {
            // The next read reports a broken connection.
            let _ = sender.send(&request).await;
        }
    }

    async fn leave(&mut self) {
        let request = self.session.leave();
        self.send(request).await;
        if let Some((_, receiver)) = &mut self.cmand
            && !self.exchange.members().is_empty()
        {
            // The membership ends with the connection anyway.
            let _ = self.session.finish_leave(receiver).await;
        }
    }
}

async fn join(socket: &Path, session: &mut Session) -> Result<Connection, CallError> {
    let (mut sender, receiver) = cmand_client::connect(socket).await?;
    sender
        .send(&Session::subscribe("dlm_controld-waits", false))
        .await?;
    if let Some(request) = session.join() {
        sender.send(&request).await?;
    }
    Ok((sender, receiver))
}

async fn next(cmand: &mut Option<Connection>) -> Result<Frame, CallError> {
    match cmand {
        Some((_, receiver)) => receiver.next().await,
        None => std::future::pending().await,
    }
}

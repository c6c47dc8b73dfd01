// SPDX-License-Identifier: GPL-2.0-only
//! The requests that operators and Pacemaker make to fenced during the faults, and their checker.

use std::collections::BTreeMap;

use fenced_core::NodeId;
use fenced_core::node::Caller;
use fenced_core::node::Input;
use fenced_core::node::Reply;
use fenced_core::node::Request;

use super::Event;
use super::World;
use super::process::Line;
use super::process::Who;
use super::trace;
use crate::Feature;
use crate::Mistake;
use crate::Violation;
use crate::truth::broken;

/// The longest pause between two requests, ms.
const PAUSE_MS: u64 = 5_000;
/// The operator's node. View numbers can repeat if each of two nodes is started alone.
const CONSOLE: u32 = 1;

#[derive(Clone, Copy, PartialEq)]
enum Open {
    /// The boot that had been quorate when the request was made.
    Ensure(Option<u32>),
    /// The operator keeps this machine off until the reply.
    Acknowledge(u32),
    Other,
}

/// The unanswered requests to one fenced, by client.
#[derive(Default)]
pub(super) struct Requests(BTreeMap<u64, Open>);

impl World {
    pub(super) fn run_command(&mut self) -> Result<(), Violation> {
        if self.healed {
            return Ok(());
        }
        let pause_ms = self.random.within(10, PAUSE_MS);
        self.after(pause_ms, Event::Command);
        let [on, target] = [(); 2].map(|()| self.random.within(1, self.plan.nodes.into()) as u32);
        let (node, reason) = (NodeId(target), "requested".to_owned());
        match self.random.below(10) {
            // A node that starts alone can repeat view numbers that another has lost.
            0..=5 if self.plan.has(Feature::LostState) => {}
            0..=4 if !self.machines[&target].up => {
                let (is_alive, at) = (false, self.now_ms / 1000);
                self.ask_fenced(CONSOLE, Request::Acknowledge { node, is_alive, at });
            }
            5 => self.ask_fenced(
                CONSOLE,
                Request::Fence {
                    node,
                    boot_id: None,
                    reason,
                },
            ),
            6..=8 => {
                let accept_fabric = self.random.percent(50);
                self.ask_fenced(
                    on,
                    Request::Ensure {
                        node,
                        accept_fabric,
                        reason,
                    },
                );
            }
            0..=2 if !self.plan.file.wait_for_all && !self.plan.has(Feature::Pushes) => {
                self.member(on, |core, now, fx| core.waive(now, fx))?;
            }
            _ => self.interrupt_request(on),
        }
        Ok(())
    }

    /// Sends a request on a new connection.
    pub(super) fn ask_fenced(&mut self, on: u32, request: Request) {
        let open = if let Request::Ensure { node, .. } = request {
            let target = &self.machines[&node.0];
            Open::Ensure(target.watchdog.was_quorate.then_some(target.boot))
        } else if let Request::Acknowledge { node, .. } = request {
            Open::Acknowledge(node.0)
        } else {
            Open::Other
        };
        let client = self.fresh_process();
        if let Some(fenced) = &mut self.machine(on).fenced {
            fenced.requests.0.insert(client, open);
            let (own, input) = (
                (Who::Fenced, fenced.process),
                Input::Request(Caller { client, id: 0 }, request),
            );
            self.say_to(on, own, own, Line::Fenced(input));
        }
    }

    fn interrupt_request(&mut self, on: u32) {
        if let Some(fenced) = &mut self.machine(on).fenced
            && let Some(first) = fenced.requests.0.first_entry()
            && !matches!(first.get(), Open::Acknowledge(_))
        {
            let (own, client) = ((Who::Fenced, fenced.process), first.remove_entry().0);
            self.say_to(on, own, own, Line::Fenced(Input::ClientGone(client)));
        }
    }

    pub(super) fn is_kept_off(&self, node: u32) -> bool {
        let mut open = self.machines[&CONSOLE]
            .fenced
            .iter()
            .flat_map(|it| it.requests.0.values());
        !self.healed && open.any(|it| *it == Open::Acknowledge(node))
    }

    /// A node that is confirmed as fenced no longer runs what it ran when the request was made.
    pub(super) fn check_reply(
        &mut self,
        on: u32,
        caller: Caller,
        reply: &Reply,
    ) -> Result<(), Violation> {
        trace!(
            self,
            "node {on} fenced answers {}: {reply:?}", caller.client
        );
        let trusts_records = self.mistake == Some(Mistake::OldRecordTrusted);
        if let Some(fenced) = &mut self.machine(on).fenced
            && let Some(Open::Ensure(boot)) = fenced.requests.0.remove(&caller.client)
            && let Reply::Ensured(node, result) = reply
            && (result.is_ok() || trusts_records && fenced.core.domain().record(*node).is_some())
        {
            self.summary.ensured += 1;
            if boot.is_some_and(|it| self.is_current_boot(node.0, it))
                && !self.machines[&node.0].is_spared
            {
                return broken(format!(
                    "node {on} confirms the fencing of running node {node}"
                ));
            }
        }
        Ok(())
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! cmand's clients: their requests and events, and the pings that detect a hang.

use cmand_core::{BootId, DeadWire, NodeId};
use dlm_core::lockcore::connection::Suspicion;
use fenced_core::node::Input;

use super::Cmands;
use crate::PlantedFault;
use crate::coverage::input;
use crate::env::{Env, trace};
use crate::event::Event;
use crate::file::ANSWER_MS;
use crate::kernels::Kernels;
use crate::line::{Ask, DaemonKind, Line, News, Process};
use crate::violation::{Violation, broken};

/// Time between two questions to the same client, ms.
pub(super) const ASK_MS: u64 = ANSWER_MS / 10;

/// A lock wire that carries nothing for so long is told, ms.
const DEAD_MS: u64 = ANSWER_MS / 4;

impl Cmands {
    /// cmand asks its clients and its kernel.
    pub(crate) fn ask(
        &mut self,
        env: &mut Env,
        kernels: &Kernels,
        node: u32,
        process: u64,
    ) -> Result<(), Violation> {
        if env.running(node, DaemonKind::Cmand) != Some((DaemonKind::Cmand, process)) {
            return Ok(());
        }
        env.after(ASK_MS, Event::Ask { node, process });
        if env.mistake == Some(PlantedFault::HangsIgnored) {
            return Ok(());
        }
        for client in self.members_of_groups(node) {
            let name = format!("{:?}", client.0);
            self.call(env, node, |core, now, _| {
                input!(core, client_asked(now, client.1, &name))
            })?;
            env.send_line(
                node,
                (DaemonKind::Cmand, process),
                client,
                Line::News(News::Ping),
            );
        }
        let now_ms = env.now_ms;
        let links = &kernels.nodes[node].links;
        let dead = links.iter().filter(|(_, link)| link.up);
        let dead = dead.filter(|(_, link)| link.machine.peer().stalled_ms(now_ms) >= DEAD_MS);
        let dead = dead.map(|(other, link)| DeadWire {
            node: NodeId(*other),
            reason: String::new(),
            can_connect: link.machine.suspicion() != Suspicion::ConnectFailed,
        });
        let dead: Vec<_> = dead.collect();
        self.call(env, node, |core, now, _| {
            input!(core, report_wires(now, &dead))
        })?;
        Ok(())
    }

    /// `cman_tool quorum unblock`.
    pub(crate) fn unblock(&mut self, env: &mut Env, node: u32) -> Result<(), Violation> {
        env.checks.views.is_unblocked = true;
        self.call(env, node, |core, now, fx| input!(core, waive(now, fx)))
            .map(drop)
    }

    /// A client has answered cmand's question whether it works.
    fn ponged(&mut self, env: &mut Env, node: u32, client: Process) -> Result<(), Violation> {
        self.call(env, node, |core, now, _| {
            input!(core, client_answered(now, client.1))
        })?;
        Ok(())
    }

    /// The clients of a cmand that are members of groups.
    fn members_of_groups(&self, node: u32) -> Vec<Process> {
        let cmand = self.nodes[node].as_ref();
        let owners = cmand.into_iter().flat_map(|cmand| cmand.owners.values());
        let mut owners: Vec<Process> = owners.copied().collect();
        owners.sort_unstable();
        owners.dedup();
        owners
    }

    pub(super) fn tell_tie(&self, env: &mut Env, node: u32) {
        let Some(cmand) = &self.nodes[node] else {
            return;
        };
        let (own, tie) = ((DaemonKind::Cmand, cmand.process), cmand.tie);
        if let Some(breaker) = cmand.tie_breaker {
            env.send_line(node, own, breaker, Line::News(News::Tie(tie)));
        }
    }

    fn keep_out(
        &mut self,
        env: &mut Env,
        node: u32,
        nodes: &[(NodeId, Option<BootId>)],
    ) -> Result<(), Violation> {
        trace!(env, "node {node} keeps out {nodes:?}");
        let now_ms = env.now_ms;
        if let Some(cmand) = &mut self.nodes[node] {
            let before = std::mem::take(&mut cmand.kept_out);
            let since = |known: &NodeId, boot: &Option<BootId>| {
                let mut before = before.iter();
                let same = before.find(|(other, same, _)| (other, same) == (known, boot));
                same.map_or(now_ms, |(_, _, since)| *since)
            };
            let kept = nodes
                .iter()
                .map(|(node, boot)| (*node, *boot, since(node, boot)));
            cmand.kept_out = kept.collect();
        }
        if env.mistake != Some(PlantedFault::KeptIn) {
            self.call(env, node, |core, now, fx| {
                input!(core, keep_out(now, nodes, fx))
            })?;
        }
        Ok(())
    }

    pub(super) fn tell_subscribers(&self, env: &mut Env, node: u32, news: &News) {
        let Some(cmand) = &self.nodes[node] else {
            return;
        };
        let own = (DaemonKind::Cmand, cmand.process);
        for client in cmand.subscribers.clone() {
            env.send_line(node, own, client, Line::News(news.clone()));
        }
    }

    pub(super) fn tell_owner(&self, env: &mut Env, node: u32, group: &str, news: News) {
        let Some(cmand) = &self.nodes[node] else {
            return;
        };
        let own = (DaemonKind::Cmand, cmand.process);
        if let Some(owner) = cmand.owners.get(group).copied() {
            env.send_line(node, own, owner, Line::News(news));
        }
    }

    /// Takes what a client says to cmand.
    pub(crate) fn receive(
        &mut self,
        env: &mut Env,
        node: u32,
        from: Process,
        line: Line,
    ) -> Result<(), Violation> {
        let Some(cmand) = &mut self.nodes[node] else {
            return Ok(());
        };
        let own = (DaemonKind::Cmand, cmand.process);

        let result = match line {
            Line::Ask(Ask::Subscribe) => {
                cmand.subscribers.push(from);
                if cmand.expelled {
                    env.send_line(node, own, from, Line::News(News::Expelled));
                    return Ok(());
                }
                let (view, quorate) = (cmand.view.clone(), cmand.quorate);
                if let Some(view) = view {
                    env.send_line(node, own, from, Line::News(News::View(view)));
                }
                if let Some(quorate) = quorate {
                    env.send_line(node, own, from, Line::News(News::Quorum(quorate)));
                }
                return Ok(());
            }
            Line::Ask(Ask::Join(group)) => {
                if let Some(owner) = cmand.owners.get(&group) {
                    return broken(format!("node {node}: {group} is {owner:?}'s already"));
                }
                cmand.owners.insert(group.clone(), from);
                self.call(env, node, |core, now, fx| {
                    if from.0 == DaemonKind::Groupd {
                        input!(core, join_group_stateless(now, &group, fx))
                    } else {
                        input!(core, join_group(now, &group, fx))
                    }
                })?
            }
            Line::Ask(Ask::Leave(group)) => self.call(env, node, |core, now, fx| {
                input!(core, leave_group(now, &group, fx))
            })?,
            Line::Ask(Ask::WatchEnded(ended)) => {
                cmand.watcher = Some(from);
                self.call(env, node, |core, now, _| {
                    input!(core, watch_ended(now, &ended))
                })?;
                return Ok(());
            }
            Line::Ask(Ask::Probe(number, other, boot)) => {
                let token = from.1 << 32 | number;
                if let Some(Err(error)) = self.call(env, node, |it, now, fx| {
                    input!(it, probe(now, token, other, boot, fx))
                })? {
                    answer_probe(env, node, token, Err(error.to_string()));
                }
                return Ok(());
            }
            Line::Ask(Ask::WatchTies) => {
                cmand.tie_breaker = Some(from);
                self.tell_tie(env, node);
                return Ok(());
            }
            Line::Ask(Ask::TieBroken(tie, fencing)) => {
                if cmand.tie == Some(tie)
                    && let Some(belief) = env.checks.deceit.believers.get_mut(&node)
                {
                    (belief.since_ms, belief.heard_ms) = (env.now_ms, None);
                }
                self.call(env, node, |core, now, fx| {
                    input!(core, confirm_fenced(now, &tie, fencing, fx));
                })?;
                return Ok(());
            }
            Line::Ask(Ask::KeepListed(view, victims)) => {
                cmand.core.keep_listed(view, &victims);
                cmand.service.changes.set_victims(&victims);
                return Ok(());
            }
            Line::Notice(input) => return self.wake_service(env, node, input),
            Line::Ask(Ask::Poll) => {
                let status = Box::new(cmand.core.status(env.clock(node)));
                env.send_line(node, own, from, Line::News(News::Polled(status)));
                return Ok(());
            }
            Line::Ask(Ask::EndWindow) => {
                return self
                    .call(env, node, |core, now, fx| {
                        input!(core, set_window(now, &[], 0, fx))
                    })
                    .map(drop);
            }
            Line::Ask(Ask::ReportedOff(other)) => {
                return self
                    .call(env, node, |core, now, fx| {
                        input!(core, report_off(now, other, fx))
                    })
                    .map(drop);
            }
            Line::Ask(Ask::Unblock) => return self.unblock(env, node),
            Line::Ask(Ask::Pong) => return self.ponged(env, node, from),
            Line::Ask(Ask::KeepOut(nodes)) => return self.keep_out(env, node, &nodes),
            Line::Ask(Ask::Send(group, payload)) => self.call(env, node, |core, now, fx| {
                input!(core, send(now, &group, &payload, fx))
            })?,
            Line::Gone => return self.client_gone(env, node, from),
            Line::News(_) | Line::Request(_) | Line::Fenced(_) | Line::State(..) => {
                return broken(format!("node {node}: {from:?} says {line:?} to cmand"));
            }
        };
        match result {
            None | Some(Ok(())) => {}

            // The membership that the request is about has ended meanwhile.
            Some(Err(
                cmand_core::RequestError::Ended
                | cmand_core::RequestError::AlreadyMember
                | cmand_core::RequestError::NotMember,
            )) => env.send_line(node, own, from, Line::News(News::Refused)),
            Some(Err(error)) => return broken(format!("node {node}: {from:?}: {error}")),
        }
        Ok(())
    }

    /// A client that ended without leaving its groups has failed in them.
    fn client_gone(&mut self, env: &mut Env, node: u32, client: Process) -> Result<(), Violation> {
        let Some(cmand) = &mut self.nodes[node] else {
            return Ok(());
        };
        cmand.subscribers.retain(|other| *other != client);
        cmand.tie_breaker = cmand.tie_breaker.filter(|other| *other != client);
        input!(cmand.core, client_gone(client.1));
        if cmand.watcher == Some(client) {
            cmand.watcher = None;
            self.call(env, node, |core, now, _| core.watch_ended(now, &[]))?;
        }
        let Some(cmand) = &mut self.nodes[node] else {
            return Ok(());
        };
        let groups = cmand.owners.iter().filter(|(_, owner)| **owner == client);
        let groups: Vec<String> = groups.map(|(group, _)| group.clone()).collect();
        for group in groups {
            if let Some(cmand) = &mut self.nodes[node] {
                cmand.owners.remove(&group);
            }
            // Fails only when the membership has ended already.
            let _ = self.call(env, node, |core, now, fx| {
                input!(core, fail_group(now, &group, fx))
            })?;
        }
        Ok(())
    }
}

/// A token has the client's process in its upper half, and the client's number in the lower.
pub(super) fn answer_probe(env: &mut Env, node: u32, token: u64, result: Result<bool, String>) {
    if let Some(own) = env.running(node, DaemonKind::Cmand) {
        let answer = Line::Fenced(Input::Probed(token & 0xffff_ffff, result));
        env.send_line(node, own, (DaemonKind::Fenced, token >> 32), answer);
    }
}

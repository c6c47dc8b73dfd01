// SPDX-License-Identifier: GPL-2.0-only
//! Passes inputs to the core, and carries out its outputs.

use std::sync::Arc;

use cluster_rt::client::Sender;
use dlm_controld_core::Effect;
use dlm_controld_core::GROUP_PREFIX;
use dlm_controld_core::OWN_GROUP;
use dlm_controld_core::node::Input;
use dlm_controld_core::node::Output;
use dlm_controld_core::node::is_posix_message;

use super::Daemon;
use super::parts::list;
use super::parts::moment;
use super::parts::notice_to_log;
use crate::plock::reader::Locks;
use crate::report;
use crate::settings::DaemonError;
use crate::workers::Job;
use crate::workers::NodesJob;

impl Daemon {
    pub(super) async fn feed(&mut self, input: Input) -> Result<(), DaemonError> {
        let mut locks = Arc::clone(&self.locks).lock_owned().await;
        let (own, now, mut is_posix) = (self.settings.node, self.clock.now(), false);
        if let Input::Message {
            group,
            from,
            payload,
        } = &input
        {
            is_posix = is_posix_message(group, payload);
            if is_posix && *from == own {
                locks.outgoing.returned(group);
            }
        } else if let Input::Group(view) = &input
            && (view.joined.contains(&own) || !view.members.contains(&own))
        {
            locks.outgoing.forget(&view.group);
        }
        let mut outputs = Vec::new();
        self.node
            .handle(now, input, locks.plocks.desk(now), &mut outputs);
        self.execute(&mut locks, outputs).await?;
        drop(locks);
        if !is_posix {
            let core = self.node.lockspaces();
            self.join_log.update(&core.report());
            self.workers.keep(|name| core.has_lockspace(name));
            self.waits.watch(core, &self.settings);
        }
        Ok(())
    }

    pub(super) async fn execute(
        &mut self,
        locks: &mut Locks,
        outputs: Vec<Output>,
    ) -> Result<(), DaemonError> {
        let mut messages = Vec::new();
        for output in outputs {
            match output {
                Output::Posix(effect) => messages.extend(locks.plocks.execute(effect)),
                Output::Lockspace(effect) => {
                    locks.send(std::mem::take(&mut messages)).await?;
                    crate::events::record(&effect);
                    self.execute_effect(&mut locks.cmand, effect).await?;
                }
                Output::Running(has_lockspaces) => {
                    self.fenced.fence_when_gone(has_lockspaces).await
                }
                Output::WatchRemnant => {
                    locks
                        .cmand
                        .send(&cmand_client::Request::WatchRemnant)
                        .await?;
                }
            }
        }
        Ok(locks.send(messages).await?)
    }

    pub(super) async fn join_group(
        &mut self,
        cmand: &mut Sender,
        lockspace: String,
    ) -> Result<(), DaemonError> {
        let group = format!("{GROUP_PREFIX}{lockspace}");
        let id = cmand
            .send(&cmand_client::Request::GroupJoin { group })
            .await?;
        self.joining.insert(id, lockspace);
        Ok(())
    }

    async fn execute_effect(
        &mut self,
        cmand: &mut Sender,
        effect: Effect,
    ) -> Result<(), DaemonError> {
        match effect {
            Effect::GroupJoin { group } if group == OWN_GROUP => {
                if let Some(request) = self.session.join() {
                    cmand.send(&request).await?;
                }
            }
            Effect::GroupJoin { group } => {
                let lockspace = group
                    .strip_prefix(GROUP_PREFIX)
                    .expect("it is a lockspace's")
                    .to_owned();
                self.fenced.cover(lockspace).await;
            }
            Effect::GroupLeave { group } => {
                cmand
                    .send(&cmand_client::Request::GroupLeave { group })
                    .await?;
            }
            Effect::Send { group, message } => {
                let payload = message.encode();
                let request = cmand_client::Request::GroupSend { group, payload };
                cmand.send(&request).await?;
            }
            Effect::Fence {
                node,
                boot_id,
                reason,
            } => {
                tracing::warn!(%node, %reason, "requesting fencing");
                self.history.accused(moment(), node);
                self.fenced
                    .send(&fenced_client::Request::Fence {
                        node,
                        boot_id,
                        reason: reason.to_string(),
                    })
                    .await;
            }
            Effect::SetNodes { members } => {
                let members = report::members(&members);
                self.workers.give_nodes(NodesJob::Set(members));
            }
            Effect::RenewNode { node } => {
                tracing::info!(%node, "replacing the kernel's entry for a failed node");
                self.workers.give_nodes(NodesJob::Renew(node.0));
            }
            Effect::Stop { lockspace, stays } => {
                tracing::info!(lockspace, "stopping");
                self.workers.give(&lockspace, Job::Stop { stays })?;
            }
            Effect::Start(start) => {
                let (lockspace, change) = (start.lockspace.clone(), start.change);
                let members = list(&start.members);
                let failed = list(&start.failed);
                tracing::info!(lockspace, change, members, failed, "starting");
                for node in &start.released {
                    tracing::warn!(lockspace, %node, "the node's file system has withdrawn");
                }
                self.kernel.limit_joins(self.settings.answer_ms);
                self.workers.give(&lockspace, Job::Start(start))?;
            }
            Effect::Answer {
                lockspace,
                incarnation,
                result,
            } => {
                tracing::info!(lockspace, result, "answering the kernel");
                let job = Job::Answer {
                    incarnation,
                    result,
                };
                self.workers.give(&lockspace, job)?;
            }
            Effect::Forget { lockspace } => self.workers.give(&lockspace, Job::Forget)?,
            Effect::Run { id, from, command } => {
                tracing::info!(run = id, %from, arguments = ?command.arguments(), "running lvm");
                self.lvm.start(id, &command);
            }
            Effect::Notice(notice) => return notice_to_log(notice),
        }
        Ok(())
    }
}

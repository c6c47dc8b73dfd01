// SPDX-License-Identifier: GPL-2.0-only
//! Executes the actions of [`Changes`], and keeps the operators who wait for a push or a rotation.

use std::path::PathBuf;

use cluster_rt::config::Config;
use cluster_rt::config::Witness;
use cluster_rt::server::ClientId;
use cmand_client::Refusal;
use cmand_client::RefusalKind;
use cmand_client::Reply;
use cmand_core::NodeId;
use cmand_core::changes;
use cmand_core::changes::Action;
use cmand_core::changes::Changes;
use cmand_core::changes::ConfigTask;
use cmand_core::changes::Event;
use cmand_core::changes::File;
use cmand_core::changes::KeyTask;
use cmand_core::changes::Operation;
use cmand_core::changes::Outcome;
use cmand_core::changes::Warning;
use cmand_core::seal::Secret;
use tokio::sync::mpsc;

use super::ports::Ports;
use super::validator;
use crate::args::Args;
use crate::clock::clock;
use crate::commands::Caller;
use crate::commands::Command;
use crate::memory::Memory;
use crate::store::config_file::ConfigFile;
use crate::store::key_file;

pub(super) struct Executor {
    config_file: ConfigFile,
    fenced: PathBuf,
    pusher: Option<Caller>,
    rotator: Option<Caller>,
    /// The witness of the latest staged configuration.
    staged_witness: Option<Witness>,
    /// For the outcomes of background work. Sending fails only while the daemon exits.
    sender: mpsc::UnboundedSender<Outcome<Config>>,
    receiver: mpsc::UnboundedReceiver<Outcome<Config>>,
}

impl Executor {
    pub(super) fn new(args: &Args, me: NodeId) -> Self {
        let (sender, receiver) = mpsc::unbounded_channel();
        Self {
            config_file: ConfigFile::new(args.config.clone(), me),
            fenced: validator::socket_beside(&args.socket),
            pusher: None,
            rotator: None,
            staged_witness: None,
            sender,
            receiver,
        }
    }

    pub(super) fn push(
        &mut self,
        changes: &mut Changes<Config>,
        caller: Caller,
        text: String,
    ) -> Result<(), Refusal> {
        changes.push(text).map_err(refusal)?;
        self.pusher = Some(caller);
        Ok(())
    }

    pub(super) fn rotate(
        &mut self,
        changes: &mut Changes<Config>,
        caller: Caller,
        mut key: Secret,
    ) -> Result<(), Refusal> {
        let invalid = |text| Refusal::new(RefusalKind::Invalid, text);
        key_file::check_length(&key).map_err(invalid)?;
        if let Some(witness) = &changes.active().settings.quorum.witness {
            key_file::keep_witness(changes.key(), witness, &mut key).map_err(invalid)?;
        }
        changes.rotate(clock(), key).map_err(refusal)?;
        self.rotator = Some(caller);
        Ok(())
    }

    /// Aborts the changes that a disconnected client has started.
    pub(super) fn handle_gone(&mut self, changes: &mut Changes<Config>, client: ClientId) {
        for (caller, operation) in [
            (&mut self.pusher, Operation::Push),
            (&mut self.rotator, Operation::Rotation),
        ] {
            if caller.take_if(|it| it.client == client).is_some() {
                changes.abandon(clock(), operation);
            }
        }
    }

    /// Waits for the next outcome of background work. Safe to cancel.
    pub(super) async fn next(&mut self) -> Option<Outcome<Config>> {
        self.receiver.recv().await
    }

    /// Refuses to stage a key that would lose the active or the staged witness.
    fn protect_witness(
        &mut self,
        action: &Action<Config>,
        active: &File<Config>,
    ) -> Result<(), String> {
        if let Action::Config(ConfigTask::Stage(file)) = action {
            self.staged_witness = file.settings.quorum.witness.clone();
        } else if let Action::Config(ConfigTask::Discard | ConfigTask::Replace { .. }) = action {
            self.staged_witness = None;
        } else if let Action::Key(KeyTask::Stage { new, active: old }) = action {
            for witness in self
                .staged_witness
                .iter()
                .chain(&active.settings.quorum.witness)
            {
                key_file::check_kept(&old.0, &new.0, witness)?;
            }
        }
        Ok(())
    }

    /// Returns the action's outcome, if it has one at once.
    pub(super) fn execute(
        &mut self,
        action: Action<Config>,
        active: &File<Config>,
        ports: &Ports,
        memory: &Memory,
    ) -> Option<Outcome<Config>> {
        if let Err(reason) = self.protect_witness(&action, active) {
            return Some(Outcome::KeyWritten(Err(reason)));
        }
        let sender = self.sender.clone();
        match action {
            Action::Config(task) => return self.config_file.execute(active, task),
            Action::Key(task) => return key_file::execute(&active.settings.cluster.key_file, task),
            Action::Call(call) => ports.core.put(Command::Change(call)),
            Action::Validate(validation) => {
                let fenced = self.fenced.clone();
                tokio::spawn(async move {
                    let result = validator::validate(&fenced, &validation).await;
                    let _ = sender.send(Outcome::Validated(validation, result));
                });
            }
            Action::SyncState(of) => memory.when_kept(move |result| {
                let explain = |error| format!("cannot write the state file cmand.view: {error}");
                let _ = sender.send(Outcome::StateSynced(of, result.map_err(explain)));
            }),
            Action::Pushed(result) => {
                let result = result.map(|()| Reply::Done);
                ports.reply(self.pusher.take()?, result.map_err(refusal));
            }
            Action::Rotated(result) => {
                let result = result.map(|(key, former)| Reply::Rotated {
                    key: key.to_string(),
                    former: former.to_string(),
                });
                ports.reply(self.rotator.take()?, result.map_err(refusal));
            }
            Action::Report(event) => log(event, active),
        }
        None
    }
}

fn refusal(refusal: changes::Refusal) -> Refusal {
    match refusal {
        changes::Refusal::Busy(reason) => Refusal::new(RefusalKind::Busy, reason),
        changes::Refusal::Invalid(reason) => Refusal::new(RefusalKind::Invalid, reason),
    }
}

fn log(event: Event, active: &File<Config>) {
    use tracing::{error, info, warn};
    let (version, name) = (active.version, |node| active.name(node));
    match event {
        Event::ConfigActivated(by) => info!(version, by = name(by), "new configuration is active"),
        Event::ConfigRejected(by, reason) => {
            warn!(by = name(by), reason, "new configuration rejected");
        }
        Event::OwnConfigRefused(version, reason) => {
            error!(version, reason, "this node's configuration is refused");
        }
        Event::VotesNotProposed(node, counts, reason) => warn!(
            node = name(node),
            counts, reason, "cannot adjust the expected votes for a node"
        ),
        Event::KeyAgreed(by) => info!(by = name(by), "all members have agreed to the new key"),
        Event::KeyRejected(by, reason) => warn!(by = name(by), reason, "new key rejected"),
        Event::KeyInDoubt(key) => warn!(
            %key,
            "a key rotation was in progress when cmand last exited; this node will use the new key \
             if the other nodes do"
        ),
        Event::KeyExchangeFailed(error) => error!("{error}; this node cannot receive the new key"),
        Event::Undecodable(from, error) => {
            warn!(%from, %error, "cannot decode a message from a member");
        }
        Event::Warning(it @ (Warning::KeyNotSaved(_) | Warning::ConfigNotSaved(_))) => {
            error!("{it}");
        }
        Event::Warning(warning) => warn!("{warning}"),
    }
}

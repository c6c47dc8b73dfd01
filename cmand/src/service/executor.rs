// SPDX-License-Identifier: GPL-2.0-only
//! Executes the actions of [`Changes`], and keeps the operators who wait for a push or a rotation.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;

use cluster_rt::config::Config;
use cluster_rt::config::Witness;
use cluster_rt::server::ClientId;
use cmand_client::Refusal;
use cmand_client::RefusalKind;
use cmand_client::Reply;
use cmand_core::Effect;
use cmand_core::NodeId;
use cmand_core::changes;
use cmand_core::changes::Action;
use cmand_core::changes::Changes;
use cmand_core::changes::ConfigTask;
use cmand_core::changes::Event;
use cmand_core::changes::File;
use cmand_core::changes::FileRef;
use cmand_core::changes::KeyTask;
use cmand_core::changes::Operation;
use cmand_core::changes::Outcome;
use cmand_core::changes::Warning;
use cmand_core::seal::Secret;
use tokio::sync::mpsc;

use super::file_thread::FileThread;
use super::ports::Ports;
use super::validator;
use crate::args::Args;
use crate::clock::clock;
use crate::commands::Caller;
use crate::commands::Command;
use crate::memory::Memory;
use crate::store::config_file::ConfigFile;
use crate::store::key_file;

/// An input of [`Changes`].
pub(super) enum Input {
    Effect(Effect),
    Outcome(Outcome<Config>),
    Timeout,
    Victims(Vec<NodeId>),
    Push(Caller, String),
    Impose(Caller, String),
    Rotate(Caller, Secret),
    Abandon(Operation),
}

pub(super) struct Executor {
    config_file: Arc<ConfigFile>,
    files: FileThread<Option<Outcome<Config>>>,
    /// The inputs that wait, because the outcome of a file task must come first.
    backlog: VecDeque<Input>,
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
            config_file: Arc::new(ConfigFile::new(args.config.clone(), me)),
            files: FileThread::new(),
            backlog: VecDeque::new(),
            fenced: validator::socket_beside(&args.socket),
            pusher: None,
            rotator: None,
            staged_witness: None,
            sender,
            receiver,
        }
    }

    pub(super) fn is_busy(&self) -> bool {
        self.files.is_busy()
    }

    pub(super) fn put(&mut self, input: Input) {
        self.backlog.push_back(input);
    }

    /// Passes inputs to `changes` until it has an action. Returns `None` during a file task.
    pub(super) fn next_action(
        &mut self,
        changes: &mut Changes<Config>,
        ports: &Ports,
    ) -> Option<Action<Config>> {
        while !self.is_busy() {
            if let Some(action) = changes.next_action() {
                return Some(action);
            }
            let refuse = |caller| move |refusal| ports.reply(caller, Err(refusal));
            match self.backlog.pop_front()? {
                Input::Effect(effect) => changes.handle_effect(&effect),
                Input::Outcome(outcome) => changes.handle_outcome(clock(), outcome),
                Input::Timeout => changes.handle_timeout(clock()),
                Input::Victims(nodes) => changes.set_victims(&nodes),
                Input::Push(by, text) => self
                    .await_push(by, changes.push(text))
                    .unwrap_or_else(refuse(by)),
                Input::Impose(by, text) => self
                    .await_push(by, changes.impose(text))
                    .unwrap_or_else(refuse(by)),
                Input::Rotate(by, key) => self.rotate(changes, by, key).unwrap_or_else(refuse(by)),
                Input::Abandon(operation) => changes.abandon(clock(), operation),
            }
        }
        None
    }

    fn await_push(
        &mut self,
        caller: Caller,
        started: Result<(), changes::Refusal>,
    ) -> Result<(), Refusal> {
        started.map_err(refusal)?;
        self.pusher = Some(caller);
        Ok(())
    }

    fn rotate(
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
    pub(super) fn handle_gone(&mut self, client: ClientId) {
        self.backlog.retain(
            |it| !matches!(it, Input::Push(by, _) | Input::Rotate(by, _) if by.client == client),
        );
        for (caller, operation) in [
            (&mut self.pusher, Operation::Push),
            (&mut self.rotator, Operation::Rotation),
        ] {
            if caller.take_if(|it| it.client == client).is_some() {
                self.backlog.push_front(Input::Abandon(operation));
            }
        }
    }

    /// Waits for background work. Returns the outcome of a file task, which must be the next input.
    /// Safe to cancel.
    pub(super) async fn next(&mut self) -> Option<Outcome<Config>> {
        tokio::select! {
            outcome = self.files.next() => outcome,
            Some(outcome) = self.receiver.recv() => {
                self.put(Input::Outcome(outcome));
                None
            }
        }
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
        active: &FileRef<Config>,
        ports: &Ports,
        memory: &Memory,
    ) -> Option<Outcome<Config>> {
        if let Err(reason) = self.protect_witness(&action, active) {
            return Some(Outcome::KeyWritten(Err(reason)));
        }
        let sender = self.sender.clone();
        match action {
            Action::Config(task) => {
                let (file, active) = (Arc::clone(&self.config_file), active.clone());
                self.files.run(move || file.execute(&active, task));
            }
            Action::Key(task) => {
                let path = active.settings.cluster.key_file.clone();
                self.files.run(move || key_file::execute(&path, task));
            }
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

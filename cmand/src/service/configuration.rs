// SPDX-License-Identifier: GPL-2.0-only
//! Another configuration while the cluster runs: looks at it for this node, puts it in the place
//! of the file, and tells who goes by it. Whether it is taken is agreed on in
//! [`cmand_core::agreement`].
//!
//! The new file lies beside the old one before this node agrees, so that nothing is left that could
//! fail when all have agreed but to give it the name. One with other nodes or votes is also in this
//! node's memory by then, and taken when the core says that a view has brought it.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::path::PathBuf;

use cluster_rt::config;
use cluster_rt::config::Config;
use cluster_rt::config::Edit;
use cluster_rt::files;
use cmand_client::Event;
use cmand_client::Refusal;
use cmand_client::RefusalKind;
use cmand_client::Reply;
use cmand_core::Endpoint;
use cmand_core::NodeId;
use cmand_core::View;
use cmand_core::agreement::Proposal;
use cmand_core::agreement::Step;
use cmand_core::agreement::Word;
use cmand_core::precedence::Presented;
use cmand_core::precedence::Response;
use cmand_core::rotation;
use cmand_core::wire::FILE_LIMIT;
use fence_agent::Plan;

use super::Service;
use super::validator::Purpose;
use super::validator::Validated;
use crate::Error;
use crate::address;
use crate::convert;
use crate::engine::Adopted;
use crate::engine::Caller;
use crate::engine::Command;
use crate::known;

/// Permission bits for users who are neither the owner of a file nor of its group.
const OTHERS: u32 = 0o007;

const _: () = assert!(config::FILE_LIMIT == FILE_LIMIT);

/// A message between members about a configuration or a key.
#[derive(serde::Serialize, serde::Deserialize)]
#[serde(untagged)]
pub(super) enum Said {
    /// [`Word::Present`] with one more field, which release 0.1.0 neither sends nor reads.
    Present { present: Presentation },
    /// About the configuration.
    Config(Word),
    /// About the cluster's key.
    Key { key: rotation::Word },
}

/// A member's file.
#[derive(serde::Serialize, serde::Deserialize)]
pub(super) struct Presentation {
    text: String,
    /// See [`Presented::is_tentative`].
    #[serde(default)]
    tentative: bool,
}

/// Why this node has proposed a file without an operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Motive {
    /// The votes of a node are to be counted again, or no longer.
    Count,
    /// This node has joined with a newer file than the cluster's.
    Dispute,
}

impl Service<'_> {
    /// An operator wants another configuration for the cluster. The answer comes when all members
    /// have looked at it.
    pub(super) fn push_config(&mut self, caller: Caller, text: String) -> Result<Command, Refusal> {
        let busy = |message: String| Refusal::new(RefusalKind::Busy, message);
        self.check_majority()?;
        if self.push.is_some() {
            return Err(busy(
                "another push from this node is in progress".to_owned(),
            ));
        }
        if let Some(motive) = self.motive {
            let cause = match motive {
                Motive::Count => {
                    "a quorum reconfiguration for a node that left or rejoined is in progress"
                }
                Motive::Dispute => {
                    "the members are voting on the configuration that this node started with"
                }
            };
            return Err(busy(format!("{cause}; push again later")));
        }
        let payload = self.proposal(text);
        let payload = payload.map_err(|message| Refusal::new(RefusalKind::Invalid, message))?;
        self.push = Some(caller);
        let caller = Some(caller);
        Ok(Command::Tell { caller, payload })
    }

    /// The payload that proposes a file to all members, if the file is acceptable.
    fn proposal(&self, text: String) -> Result<Vec<u8>, String> {
        config::check_length(&text)?;
        self.look_at(&text)?;
        Ok(encode(&Word::Propose { text }))
    }

    /// The votes of a node are to be counted again, or no longer: proposes a file that says so. The
    /// core asks again where nothing comes of it.
    pub(super) fn count_votes(&mut self, node: NodeId, counts: bool) -> Result<(), Error> {
        // An edit of a disputed file would propose that file's other changes as well.
        if self.push.is_some() || self.motive.is_some() || self.precedence.older().is_some() {
            return Ok(());
        }
        let edited = Edit::of(&self.setup.text).map(|mut edit| {
            edit.count(node.0, counts);
            edit.to_string()
        });
        match edited.and_then(|text| self.proposal(text)) {
            Ok(payload) => {
                self.motive = Some(Motive::Count);
                let caller = None;
                self.engine.command(Command::Tell { caller, payload })
            }
            Err(reason) => {
                let node = self.name(node);
                tracing::warn!(
                    node,
                    counts,
                    reason,
                    "cannot adjust the expected votes for a node"
                );
                Ok(())
            }
        }
    }

    /// Without a majority nobody can agree to anything.
    pub(super) fn check_majority(&self) -> Result<(), Refusal> {
        let busy = |message: String| Refusal::new(RefusalKind::Busy, message);
        match &self.quorum {
            Some((true, _)) if self.expelled.is_none() => Ok(()),
            Some((false, reason)) => Err(busy(format!("this node is inquorate: {reason}"))),
            Some(_) | None => Err(busy("this node is not a cluster member".to_owned())),
        }
    }

    /// Checks a newer file, except for what needs its agents. Returns its configuration, or this
    /// node's objection.
    fn look_at(&self, text: &str) -> Result<Config, String> {
        let (config, new) = (&self.setup.config, parse(text)?);
        let (version, present) = (new.cluster.config_version, config.cluster.config_version);
        if version <= present {
            return Err(format!(
                "config_version is {version}, but must be higher than the active version {present}"
            ));
        }
        self.check_applicable(text, new)
    }

    /// The same for a file that may be older.
    pub(super) fn look_at_any_version(&self, text: &str) -> Result<Config, String> {
        self.check_applicable(text, parse(text)?)
    }

    fn check_applicable(&self, text: &str, new: Config) -> Result<Config, String> {
        let (config, node) = (&self.setup.config, &self.setup.node);
        let mut changes = config::changes(config, &new).into_iter();
        let obstacle = changes.find_map(|change| Some((change.what, change.obstacle?)));
        if let Some((what, obstacle)) = obstacle {
            return Err(format!(
                "{what} cannot change while the cluster is running: {obstacle}"
            ));
        }
        let port = config.cluster.port;
        let own = new.node(node.id);
        let own = own.ok_or_else(|| {
            let name = &node.name;
            format!("cannot remove {name} while it is a member: stop cmand on {name} first")
        })?;
        if own.address != node.address {
            return Err(cmand_core::member_cannot_move(&node.name));
        }
        let own = convert::endpoints(own, port);
        address::check(&own, &convert::endpoints(node, port))?;
        // After such complaints, fenced would keep its old devices. Only the service that owns a
        // credential knows its content.
        if !config::differ_only_in_votes(config, &new)
            && let Some(complaint) = Plan::of_checker(&new).errors().next()
        {
            return Err(complaint.to_string());
        }
        let path = &self.setup.args.config;
        let file = std::fs::read_to_string(path).unwrap_or_default();
        if file != self.setup.text && file != text {
            let path = path.display();
            return Err(format!(
                "{path} has local changes that are not active: push that file, or restore the \
                 active configuration"
            ));
        }
        Ok(new)
    }

    /// The new file until it is taken.
    fn next_file(&self) -> PathBuf {
        let mut name = self.setup.args.config.as_os_str().to_owned();
        name.push(".next");
        PathBuf::from(name)
    }

    /// Writes a new file, as the present one may be read.
    pub(super) fn write(&self, path: &Path, text: &str, new: &Config) -> Result<(), String> {
        let mode = std::fs::metadata(&self.setup.args.config).map(|file| file.mode() & 0o777);
        let mode = mode.unwrap_or(files::PRIVATE_FILE);
        let mode = if new.has_secrets() {
            mode & !OTHERS
        } else {
            mode
        };
        let written = files::replace(path, text.as_bytes(), mode);
        written.map_err(|error| format!("cannot write {}: {error}", path.display()))
    }

    pub(super) fn handle_told(&mut self, from: NodeId, payload: &[u8]) -> Result<(), Error> {
        match serde_json::from_slice(payload) {
            Ok(Said::Present { present }) => self.handle_presentation(from, present),
            Ok(Said::Config(word)) => {
                let steps = self.agreement.handle_word(from, word);
                self.carry_out(steps)?;
                self.pursue_dispute()
            }
            Ok(Said::Key { key }) => self.handle_key_word(from, key),
            Err(error) => {
                tracing::warn!(%from, %error, "cannot decode a message from a member");
                Ok(())
            }
        }
    }

    fn handle_presentation(&mut self, from: NodeId, file: Presentation) -> Result<(), Error> {
        let word = Word::Present { text: file.text };
        for step in self.agreement.handle_word(from, word) {
            if let Step::Compare { from, text } = step {
                self.compare(from, text, file.tentative)?;
            }
        }
        self.pursue_dispute()
    }

    pub(super) fn agree_on_view(&mut self, view: &View) -> Result<(), Error> {
        let members: Vec<NodeId> = view.members.iter().map(|member| member.node).collect();
        let id = (view.number, view.tag);
        let steps = self.agreement.handle_view(id, &members, &view.joined);
        self.precedence.handle_view(&members, &view.joined);
        // A view that ends the vote on this node's file is no objection to that file.
        let is_answered = steps.iter().any(|step| matches!(step, Step::Answer(_)));
        if is_answered && self.motive == Some(Motive::Dispute) {
            self.precedence.interrupt();
        }
        self.carry_out(steps)
    }

    /// This node is in no view any more.
    pub(super) fn end_agreement(&mut self) -> Result<(), Error> {
        let steps = self
            .agreement
            .end("this node is no longer a cluster member");
        if self.motive.take() == Some(Motive::Dispute) {
            self.precedence.interrupt();
        }
        self.refuse_push(RefusalKind::Busy, "this node is no longer a cluster member");
        self.carry_out(steps)
    }

    fn carry_out(&mut self, steps: impl IntoIterator<Item = Step>) -> Result<(), Error> {
        for step in steps {
            // No operator proposed this file, so the status reports why it was refused.
            let is_own = matches!(step, Step::Answer(_) | Step::Busy { .. });
            if let Some(motive) = self.motive.take_if(|_| is_own) {
                if motive == Motive::Dispute {
                    self.end_dispute_vote(&step)?;
                } else if let Step::Answer(Err(reason)) = step {
                    self.complain(format!(
                        "cannot adjust the expected votes for a node that left or rejoined: \
                         {reason}"
                    ));
                }
                continue;
            }
            match step {
                Step::Look { of, text } => self.judge(of, text)?,
                Step::Take { by, text } => {
                    let by = self.name(by);
                    self.take_config(by, text)?;
                }
                Step::Answer(Ok(())) => {
                    if let Some(caller) = self.push.take() {
                        self.reply(caller, Ok(Reply::Done));
                    }
                }
                Step::Answer(Err(reason)) => self.refuse_push(RefusalKind::Invalid, &reason),
                Step::Forget { by, reason } => {
                    tracing::warn!(by = self.name(by), reason, "new configuration rejected");
                    self.awaited = None;
                    self.engine.command(Command::ForgetConfig)?;
                    // There is none where this node objected.
                    let _ = std::fs::remove_file(self.next_file());
                }
                Step::Busy { with } => {
                    let reason =
                        format!("a push from {} is in progress; try again", self.name(with));
                    self.refuse_push(RefusalKind::Busy, &reason);
                }
                Step::Present => self.present()?,
                Step::Compare { from, text } => self.compare(from, text, false)?,
            }
        }
        Ok(())
    }

    pub(super) fn tell(&self, word: &Word) -> Result<(), Error> {
        let (caller, payload) = (None, encode(word));
        self.engine.command(Command::Tell { caller, payload })
    }

    /// The file that this node gives to others: its own, unless that is disputed.
    pub(super) fn shared_text(&self) -> &str {
        let older = self.precedence.older();
        older.map_or(&self.setup.text, |older| &older.text)
    }

    pub(super) fn present(&mut self) -> Result<(), Error> {
        let text = self.shared_text().to_owned();
        match config::check_length(&text) {
            Ok(()) => {
                let tentative = self.precedence.is_tentative();
                let present = Presentation { text, tentative };
                let (caller, payload) = (None, encode(&Said::Present { present }));
                return self.engine.command(Command::Tell { caller, payload });
            }
            Err(reason) if self.setup.config.cluster.config_version > 0 => self.complain(reason),
            // Without versions nobody counts on it.
            Err(_) => {}
        }
        Ok(())
    }

    fn refuse_push(&mut self, kind: RefusalKind, reason: &str) {
        if let Some(caller) = self.push.take() {
            self.reply(caller, Err(Refusal::new(kind, reason)));
        }
    }

    /// Begins to judge a file that somebody proposed.
    fn judge(&self, of: Proposal, text: String) -> Result<(), Error> {
        let looked = match self.as_own_file(&text) {
            Some(own) => Ok(own),
            None => self.look_at(&text),
        };
        // The active configuration may have errors, and they must not keep its votes from changing.
        let active = config::parse(self.shared_text());
        match looked {
            Err(reason) => self.give_verdict(of, Err(reason)),
            Ok(new) if active.is_ok_and(|old| config::differ_only_in_votes(&old, &new)) => {
                self.prepare(of, &text)
            }
            Ok(_) => {
                self.validator.begin(Purpose::Vote(of), text);
                Ok(())
            }
        }
    }

    /// The configuration of a proposed file, if this node has it already, as its proposer may.
    fn as_own_file(&self, text: &str) -> Option<Config> {
        let own = &self.setup.config;
        config::parse(text).ok().filter(|new| {
            new.cluster.config_version == own.cluster.config_version
                && config::changes(own, new).is_empty()
        })
    }

    /// A file's fencing has been validated. What it was needed for may be over.
    pub(super) fn handle_validated(&mut self, validated: Validated) -> Result<(), Error> {
        let Validated {
            purpose,
            text,
            result,
        } = validated;
        let is_awaited = |of| self.agreement.awaited().is_some_and(|(open, _)| open == of);
        let is_own = text == self.setup.text;
        match (purpose, result) {
            (Purpose::Vote(of), Ok(())) if is_awaited(of) => self.prepare(of, &text),
            (Purpose::Vote(of), Err(reason)) if is_awaited(of) => {
                self.give_verdict(of, Err(reason))
            }
            (Purpose::Start { .. }, result) if is_own => self.end_dispute_alone(result),
            (Purpose::Offer { from, older }, Err(reason)) if is_own => {
                self.accept_older_offer(&reason, (from, older))
            }
            (Purpose::Vote(_) | Purpose::Start { .. } | Purpose::Offer { .. }, _) => Ok(()),
        }
    }

    /// Prepares to take a valid file, and votes on it.
    fn prepare(&self, of: Proposal, text: &str) -> Result<(), Error> {
        if self.as_own_file(text).is_some() {
            return self.give_verdict(of, Ok(()));
        }
        let looked = self.look_at(text);
        let next = self.next_file();
        let kept = looked.and_then(|new| self.write(&next, text, &new).map(|()| new));
        match kept {
            // Others may take it before this node hears that all have agreed.
            Ok(new) => {
                let new = Box::new(self.adopted(&new));
                self.engine.command(Command::ExpectConfig { of, new })
            }
            Err(reason) => self.give_verdict(of, Err(reason)),
        }
    }

    /// The core can take a file, or not. This node's word is good when its memory has it, too.
    pub(super) fn expected(
        &mut self,
        of: Proposal,
        result: Result<(), String>,
    ) -> Result<(), Error> {
        if result.is_err() {
            return self.give_verdict(of, result);
        }
        let sender = self.kept.0.clone();
        self.setup.memory.when_kept(move |written| {
            let result =
                written.map_err(|error| format!("cannot write the state file cmand.view: {error}"));
            // Without a service the daemon is ending.
            let _ = sender.send((of, result));
        });
        Ok(())
    }

    /// Tells all what this node has against a file, if anything.
    pub(super) fn give_verdict(
        &self,
        of: Proposal,
        result: Result<(), String>,
    ) -> Result<(), Error> {
        let name = &self.setup.node.name;
        let objection = result.err().map(|reason| format!("{name}: {reason}"));
        self.tell(&Word::Verdict { of, objection })
    }

    /// Compares another member's file with this node's.
    fn compare(&mut self, from: NodeId, text: String, is_tentative: bool) -> Result<(), Error> {
        let Some(new) = self.understand(from, &text) else {
            return Ok(());
        };
        let (present, name) = (&self.setup.config, self.name(from));
        let version = present.cluster.config_version;
        let other = Presented {
            from,
            version: new.cluster.config_version,
            text,
            is_tentative,
        };
        if other.version == version && version > 0 && !config::changes(present, &new).is_empty() {
            self.complain(format!(
                "this node's configuration differs from that of {name}, but both have \
                 config_version {version}: increase it in the correct file, and run \
                 `cman_tool config push`"
            ));
        }
        match self.precedence.handle_presented(version, &other) {
            Response::Present if self.agreement.has_newer() => self.present(),
            Response::Present | Response::Nothing => Ok(()),
            Response::Take => {
                let looked = self.look_at(&other.text);
                let looked = looked.and_then(|new| self.check_without_vote(new));
                let take = |new| Command::TakeConfig(Box::new(new));
                if self.replace_file(&name, other.text, looked, take)? && !is_tentative {
                    self.precedence.confirm();
                }
                Ok(())
            }
        }
    }

    /// Checks a file that this member is to take by itself.
    pub(super) fn check_without_vote(&self, new: Config) -> Result<Config, String> {
        let present = &self.setup.config;
        // Nobody joins with other nodes or votes, so this is a file that is being left.
        if !convert::live_config(&new).counts_as(&convert::live_config(present)) {
            return Err("its nodes or votes differ from the active ones".to_owned());
        }
        // The nodes may be up, and the kernel refuses an address that is another's.
        if hands_on_an_address(present, &new) {
            return Err("it gives a node the previous address of another node".to_owned());
        }
        self.check_moves(&new)?;
        Ok(new)
    }

    /// A file that a member only presents was not judged by the core, as a pushed one is. It may
    /// have been edited by hand, so it moves neither a member nor a victim.
    fn check_moves(&self, new: &Config) -> Result<(), String> {
        let is_in_use = |node: NodeId| {
            let view = self.view.as_ref();
            view.is_some_and(|view| view.member(node).is_some()) || self.victims.contains(&node)
        };
        for old in &self.setup.config.nodes {
            let moves = new
                .node(old.id)
                .is_some_and(|new| new.address != old.address);
            if moves && is_in_use(NodeId(old.id)) {
                let name = &old.name;
                return Err(format!(
                    "it changes the address of {name}, which is a member or must be fenced"
                ));
            }
        }
        Ok(())
    }

    /// Takes the newer file of another node. Returns whether this one could.
    fn replace_file(
        &mut self,
        of: &str,
        text: String,
        looked: Result<Config, String>,
        command: impl FnOnce(Adopted) -> Command,
    ) -> Result<bool, Error> {
        // Not where a file lies that all may be about to take.
        let path = self.setup.args.config.clone();
        let written = looked.and_then(|new| self.write(&path, &text, &new).map(|()| new));
        let is_taken = written.is_ok();
        match written {
            Ok(new) => {
                self.engine.command(command(self.adopted(&new)))?;
                self.go_by(of, new, text);
            }
            Err(reason) => self.complain(format!(
                "this node's configuration is older than the cluster's, and cannot be replaced: \
                 {reason}. Copy the file from {of}, and restart the daemons"
            )),
        }
        Ok(is_taken)
    }

    /// The part of a new configuration that the membership thread needs.
    pub(super) fn adopted(&self, new: &Config) -> Adopted {
        let own = new.node(self.setup.node.id).unwrap_or(&self.setup.node);
        Adopted {
            live: convert::live_config(new),
            own: convert::endpoints(own, new.cluster.port),
            configured: known::configured(new),
        }
    }

    /// A node that cannot join has another file.
    pub(super) fn offer_file(&self, node: NodeId, at: Endpoint) -> Result<(), Error> {
        let text = self.shared_text().to_owned();
        let offer = Command::OfferConfig { node, at, text };
        self.engine.command(offer)
    }

    /// Another node offers its file to this one, which is in no view. `is_active`: it is quorate.
    pub(super) fn handle_offer(
        &mut self,
        from: NodeId,
        text: String,
        is_active: bool,
    ) -> Result<(), Error> {
        let Some(offered) = self.understand(from, &text) else {
            return Ok(());
        };
        let own = &self.setup.config;
        let (version, own_version) = (offered.cluster.config_version, own.cluster.config_version);
        if version > own_version {
            let (name, looked) = (self.name(from), self.look_at(&text));
            let adopt = |new| Command::AdoptConfig(Box::new(new));
            self.replace_file(&name, text, looked, adopt)?;
        } else if version < own_version && is_active && !config::differ_only_in_votes(&offered, own)
        {
            let purpose = Purpose::Offer { from, older: text };
            self.validator.begin(purpose, self.setup.text.clone());
        }
        Ok(())
    }

    /// Reads the file of another node. It may have a key or a host name that is unknown here.
    fn understand(&mut self, from: NodeId, text: &str) -> Option<Config> {
        let parsed = config::parse(text);
        if let Some(mistake) = parsed.as_ref().err().and_then(|mistakes| mistakes.first()) {
            // Every user can read the status, and a message may quote the file.
            let (name, line) = (self.name(from), mistake.line);
            self.complain(format!(
                "cannot parse the configuration of {name}: error in line {line}; for details, run \
                 `cman_tool config check` on a copy of it on this node"
            ));
        }
        parsed.ok()
    }

    pub(super) fn complain(&mut self, text: String) {
        tracing::warn!("{text}");
        self.config_trouble = Some(text);
    }

    /// All agreed to a file that lies beside the present one.
    fn take_config(&mut self, by: String, text: String) -> Result<(), Error> {
        if self.as_own_file(&text).is_some() {
            // There is one if this node was presented the file after it had voted.
            let _ = std::fs::remove_file(self.next_file());
            self.precedence.confirm();
            self.config_trouble = None;
            let answer = self.agreement.handle_taken();
            return self.carry_out(answer);
        }
        let Ok(new) = config::parse(&text) else {
            // The file was checked earlier.
            return Ok(());
        };
        let live = convert::live_config(&new);
        self.awaited = Some((by, text));
        if !live.counts_as(&convert::live_config(&self.setup.config)) {
            return self.engine.command(Command::AwaitConfig(Box::new(live)));
        }
        let new = Box::new(self.adopted(&new));
        self.engine.command(Command::TakeConfig(new))?;
        self.reconfigured()
    }

    /// The file that all agreed to is in force in the core.
    pub(super) fn reconfigured(&mut self) -> Result<(), Error> {
        let Some((by, text)) = self.awaited.take() else {
            return Ok(());
        };
        let path = &self.setup.args.config;
        if let Err(error) = files::rename(&self.next_file(), path) {
            let path = path.display();
            let text = "the new configuration is active, but may not have been saved";
            tracing::error!(%error, %path, "{text}: check the file with `cman_tool config diff`");
        }
        if let Ok(new) = config::parse(&text) {
            self.go_by(&by, new, text);
            self.precedence.confirm();
        }
        let answer = self.agreement.handle_taken();
        self.carry_out(answer)
    }

    /// The file is another one now.
    pub(super) fn go_by(&mut self, by: &str, new: Config, text: String) {
        let version = new.cluster.config_version;
        tracing::info!(version, by, "new configuration is active");
        self.setup.node = new
            .node(self.setup.node.id)
            .unwrap_or(&self.setup.node)
            .clone();
        (self.setup.config, self.setup.text) = (new, text);
        self.precedence.replace();
        self.config_trouble = None;
        let config = &self.setup.config;
        self.answers.set_limit(config.cluster.answer_ms);
        self.tell_all(&Event::Config { version });
    }

    pub(super) fn name(&self, node: NodeId) -> String {
        let known = self.setup.config.node(node.0);
        known.map_or_else(|| format!("node {node}"), |node| node.name.clone())
    }
}

/// Whether a node moves to an address that another node has in the old configuration.
fn hands_on_an_address(old: &Config, new: &Config) -> bool {
    new.nodes.iter().any(|node| {
        let others = old.nodes.iter().filter(|other| other.id != node.id);
        let mut addresses = others.flat_map(config::Node::addresses);
        addresses.any(|(_, address)| address == node.address)
    })
}

/// Reads a file, or gives its first mistake.
fn parse(text: &str) -> Result<Config, String> {
    config::parse(text).map_err(|mistakes| {
        let first = mistakes.first().map(ToString::to_string);
        first.unwrap_or_default()
    })
}

fn encode(word: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(word).expect("strings and numbers can be written as JSON")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_presentation_is_understood_across_releases() {
        let text = "file".to_owned();
        let old = Word::Present { text: text.clone() };
        let Ok(Said::Present { present }) = serde_json::from_slice(&encode(&old)) else {
            panic!("no presentation")
        };
        assert!(!present.tentative && present.text == text);
        let present = Presentation {
            text,
            tentative: true,
        };
        let new = encode(&Said::Present { present });
        assert_eq!(serde_json::from_slice::<Word>(&new).unwrap(), old);
    }
}

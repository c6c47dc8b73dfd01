// SPDX-License-Identifier: GPL-2.0-only
//! Another key for the cluster while it runs: hands it over, puts it beside the present one and in
//! its place, and tells the operator when all members use it. Whether it is taken is agreed on in
//! [`cmand_core::rotation`].
//!
//! A node seals with a key only when that is in its key file: so when all members are heard with
//! the new one, no file has the old one any more, and only then the operator is told that it is
//! done.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::io::Read;
use std::path::PathBuf;
use std::time::Duration;

use cluster_rt::key;
use cmand_client::Refusal;
use cmand_client::RefusalKind;
use cmand_client::Reply;
use cmand_core::KeyNews;
use cmand_core::NodeId;
use cmand_core::PAYLOAD_LIMIT;
use cmand_core::View;
use cmand_core::agreement;
use cmand_core::agreement::Proposal;
use cmand_core::handover;
use cmand_core::handover::Parcel;
use cmand_core::handover::Private;
use cmand_core::handover::Public;
use cmand_core::rotation::Rotation;
use cmand_core::rotation::Step;
use cmand_core::rotation::Word;
use cmand_core::seal::Fingerprint;
use cmand_core::seal::Secret;
use tokio::time::Instant;

use super::Service;
use super::Setup;
use super::configuration::Said;
use crate::Error;
use crate::engine::Caller;
use crate::engine::Command;

/// How long members may take: a few writes to their disks. Nobody joins meanwhile.
const LIMIT_S: u64 = 3;

/// How long it may take until they have heard that it took too long. With the time before it is
/// less than a tool waits for an answer.
const LATE: Duration = Duration::from_secs(1);

/// The key file is tried again after this time.
const AGAIN: Duration = Duration::from_secs(5);

/// This node's state in a key rotation.
pub(super) struct KeyChange {
    /// The key file.
    path: PathBuf,
    /// The key in the key file.
    present: Secret,
    /// The next key, stored beside the key file.
    next: Option<Secret>,
    rotation: Rotation,
    /// This node's private halves, kept until a key arrives, indexed by the node that hands it
    /// over.
    halves: BTreeMap<NodeId, Private>,
    wish: Option<Wish>,
    /// The key file cannot be given the key that is in force.
    trouble: Option<String>,
    /// When that is tried again.
    again_at: Option<Instant>,
}

/// An operator waits here for another key.
struct Wish {
    caller: Caller,
    key: Secret,
    former: Fingerprint,
    until: Instant,
    /// The members were told that it took too long.
    is_late: bool,
}

impl KeyChange {
    pub(super) fn new(setup: &Setup<'_>) -> Self {
        Self {
            path: setup.config.cluster.key_file.clone(),
            present: setup.key.clone(),
            next: setup.next_key.clone(),
            rotation: Rotation::new(NodeId(setup.node.id)),
            halves: BTreeMap::new(),
            wish: None,
            trouble: None,
            again_at: None,
        }
    }

    /// When the operator has waited long enough, or the key file is to be tried again.
    pub(super) async fn due(&self) {
        let until = self.wish.as_ref().map(|wish| wish.until);
        match until.into_iter().chain(self.again_at).min() {
            Some(at) => tokio::time::sleep_until(at).await,
            None => std::future::pending().await,
        }
    }

    /// The core has refused a request, perhaps that for another key.
    pub(super) fn refused(&mut self, caller: Caller) {
        self.wish.take_if(|wish| wish.caller == caller);
    }

    pub(super) fn trouble(&self) -> Option<&String> {
        self.trouble.as_ref()
    }

    /// Has a key lie beside the present one, unless somebody works on the file.
    fn put_beside(&mut self, key: &Secret) -> Result<(), String> {
        let file = key::read(&self.path).map_err(|error| error.to_string())?;
        if file != self.present.0 && file != key.0 {
            let path = self.path.display();
            return Err(format!(
                "{path} does not contain the active key: restore the cluster's key file"
            ));
        }
        let written = key::write_next(&self.path, &key.0);
        written.map_err(|error| {
            let path = key::next(&self.path);
            format!("cannot write {}: {error}", path.display())
        })?;
        self.next = Some(key.clone());
        Ok(())
    }

    /// Removes what lies beside the present key.
    fn drop_next(&mut self) {
        if self.next.take().is_some() {
            // The file may be gone already if somebody has tidied up.
            let _ = std::fs::remove_file(key::next(&self.path));
        }
    }
}

/// Bytes that nobody can guess.
fn draw() -> io::Result<[u8; 32]> {
    let mut bytes = [0; 32];
    File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(bytes)
}

impl Service<'_> {
    /// An operator wants another key for the cluster. The answer comes when all members use it.
    pub(super) fn rotate_key(&mut self, caller: Caller, key: Secret) -> Result<Command, Refusal> {
        let refusal = |kind, message: &str| Refusal::new(kind, message);
        self.check_majority()?;
        if self.keys.wish.is_some() {
            let message = "another key rotation from this node is in progress";
            return Err(refusal(RefusalKind::Busy, message));
        }
        if !key::has_right_length(&key.0) {
            let message = "a key must have 32 to 4096 bytes; create one with `cman_tool keygen`";
            return Err(refusal(RefusalKind::Invalid, message));
        }
        let former = Fingerprint::of(&self.keys.present.0);
        if key == self.keys.present {
            let message = format!("the cluster already uses this key ({former})");
            return Err(refusal(RefusalKind::Invalid, &message));
        }
        self.keys.wish = Some(Wish {
            caller,
            key,
            former,
            until: Instant::now() + Duration::from_secs(LIMIT_S),
            is_late: false,
        });
        let payload = encode(self.keys.rotation.begin());
        let caller = Some(caller);
        Ok(Command::Tell { caller, payload })
    }

    pub(super) fn handle_key_word(&mut self, from: NodeId, word: Word) -> Result<(), Error> {
        let steps = self.keys.rotation.handle_word(from, word);
        self.change_key(steps)
    }

    pub(super) fn agree_on_key_in(&mut self, view: &View) -> Result<(), Error> {
        let members: Vec<NodeId> = view.members.iter().map(|member| member.node).collect();
        // A key that was sealed for the members of before is for them only.
        self.keys.halves.clear();
        let id = (view.number, view.tag);
        let steps = self.keys.rotation.handle_view(id, &members);
        self.change_key(steps)
    }

    /// This node is in no view any more. The others may take the key that it agreed to: it stays
    /// beside the present one until that is known.
    pub(super) fn end_key_change(&mut self) -> Result<(), Error> {
        self.keys.halves.clear();
        let step = self.keys.rotation.leave();
        self.change_key([step])?;
        // The core may have been told of it after it began another incarnation.
        match &self.keys.next {
            Some(next) => self.engine.command(Command::DoubtKey(next.clone())),
            None => Ok(()),
        }
    }

    fn change_key(&mut self, steps: impl IntoIterator<Item = Step>) -> Result<(), Error> {
        for step in steps {
            match step {
                Step::Introduce { to } => self.introduce(to)?,
                Step::HandOver { to } => self.hand_over(&to)?,
                Step::Look { of, by, text } => match self.look_at_key(by, &text) {
                    Ok(key) => self.engine.command(Command::ExpectKey { of, key })?,
                    Err(reason) => self.judge_key(of, Err(reason))?,
                },
                Step::Take { by } => {
                    let by = self.name(by);
                    tracing::info!(by, "all members have agreed to the new key");
                    self.take_key()?;
                }
                Step::Forget { by, reason } => {
                    let by = self.name(by);
                    tracing::warn!(by, reason, "new key rejected");
                    self.keys.drop_next();
                    self.engine.command(Command::ForgetKey)?;
                }
                Step::Refuse { reason } => self.refuse_key(RefusalKind::Busy, &reason),
                Step::Tell(word) => self.tell_key(word)?,
            }
        }
        Ok(())
    }

    fn tell_key(&self, word: Word) -> Result<(), Error> {
        let (caller, payload) = (None, encode(word));
        self.engine.command(Command::Tell { caller, payload })
    }

    fn refuse_key(&mut self, kind: RefusalKind, reason: &str) {
        if let Some(wish) = self.keys.wish.take() {
            self.reply(wish.caller, Err(Refusal::new(kind, reason)));
        }
    }

    /// Tells all what a key can be sealed with for this node.
    fn introduce(&mut self, to: NodeId) -> Result<(), Error> {
        let private = match draw() {
            Ok(private) => private,
            // The asking node finds that this node does not answer.
            Err(error) => {
                tracing::error!(
                    %error,
                    "cannot read /dev/urandom; this node cannot receive the new key"
                );
                return Ok(());
            }
        };
        self.keys.halves.insert(to, private);
        let public = handover::public(&private);
        self.tell_key(Word::Ready { to, public })
    }

    /// Seals the operator's key for all members, and proposes it.
    fn hand_over(&mut self, to: &[(NodeId, Public)]) -> Result<(), Error> {
        let Some(wish) = &self.keys.wish else {
            return Ok(());
        };
        let drawn = draw().and_then(|private| Ok((private, draw()?)));
        let (private, wrap) = match drawn {
            Ok(drawn) => drawn,
            Err(error) => {
                let reason = format!("cannot read /dev/urandom: {error}");
                self.refuse_key(RefusalKind::Busy, &reason);
                return Ok(());
            }
        };
        let parcel = handover::pack(&wish.key.0, &private, &wrap, to);
        let text = serde_json::to_string(&parcel).expect("numbers can be written as JSON");
        let payload = encode(Word::Agree(agreement::Word::Propose { text }));
        if payload.len() > PAYLOAD_LIMIT {
            let reason = "the key is too long for this number of nodes; use a key of 64 bytes";
            self.refuse_key(RefusalKind::Invalid, reason);
            return Ok(());
        }
        let caller = None;
        self.engine.command(Command::Tell { caller, payload })
    }

    /// Takes a proposed key out of its parcel, and puts it beside the present one.
    fn look_at_key(&mut self, by: NodeId, text: &str) -> Result<Secret, String> {
        let half = self.keys.halves.remove(&by);
        let parcel: Option<Parcel> = serde_json::from_str(text).ok();
        let me = NodeId(self.setup.node.id);
        let key = half.and_then(|half| parcel?.open(me, &half));
        let key = key.filter(|key| key::has_right_length(key));
        let key = Secret(key.ok_or("cannot decrypt the new key; try again")?);
        self.keys.put_beside(&key)?;
        Ok(key)
    }

    /// Tells all what this node has against a key, if anything.
    pub(super) fn judge_key(
        &mut self,
        of: Proposal,
        result: Result<(), String>,
    ) -> Result<(), Error> {
        let name = &self.setup.node.name;
        let objection = result.err().map(|reason| format!("{name}: {reason}"));
        let verdict = agreement::Word::Verdict { of, objection };
        self.tell_key(Word::Agree(verdict))
    }

    /// The key that lies beside the present one is the cluster's. This node seals with it when it
    /// is in the key file; until then it is one that has not taken it, which all can see.
    fn take_key(&mut self) -> Result<(), Error> {
        self.keys.again_at = None;
        let Some(key) = self.keys.next.clone() else {
            return Ok(());
        };
        if let Err(error) = key::take_next(&self.keys.path, &key.0) {
            let (name, path) = (Fingerprint::of(&key.0), self.keys.path.display());
            let text =
                format!("cannot write the cluster's new key {name} to {path}: {error}; retrying");
            if self.keys.trouble.as_ref() != Some(&text) {
                tracing::error!("{text}");
            }
            self.keys.trouble = Some(text);
            self.keys.again_at = Some(Instant::now() + AGAIN);
            return Ok(());
        }
        (self.keys.trouble, self.keys.next) = (None, None);
        self.keys.present = key.clone();
        self.engine.command(Command::TakeKey(key))
    }

    /// Handles the timeout that [`KeyChange::due`] waited for.
    pub(super) fn handle_key_timeout(&mut self) -> Result<(), Error> {
        if self.keys.again_at.is_some_and(|at| at <= Instant::now()) {
            return self.take_key();
        }
        self.give_up_key()
    }

    pub(super) fn handle_key_news(&mut self, news: KeyNews) -> Result<(), Error> {
        let is = |key: &Secret, name| Fingerprint::of(&key.0) == name;
        match news {
            KeyNews::InForce(name) => {
                if self.keys.next.as_ref().is_some_and(|next| is(next, name)) {
                    self.take_key()?;
                }
            }
            KeyNews::Settled(name) => {
                let wish = self.keys.wish.take_if(|wish| is(&wish.key, name));
                if let Some(wish) = wish {
                    let (key, former) = (name.to_string(), wish.former.to_string());
                    self.reply(wish.caller, Ok(Reply::Rotated { key, former }));
                }
            }
            KeyNews::Dropped(name) => {
                if self.keys.next.as_ref().is_some_and(|next| is(next, name)) {
                    self.keys.drop_next();
                }
            }
        }
        Ok(())
    }

    /// The operator has waited long enough: nobody takes the key, unless all have agreed already.
    fn give_up_key(&mut self) -> Result<(), Error> {
        let config = &self.setup.config;
        let name = |node: NodeId| {
            let known = config.node(node.0);
            known.map_or_else(|| format!("node {node}"), |node| node.name.clone())
        };
        let step = self.keys.rotation.give_up(LIMIT_S, name);
        let wish = self.keys.wish.as_mut().filter(|wish| !wish.is_late);
        if let (Some(wish), Some(Step::Tell(_))) = (wish, &step) {
            wish.until = Instant::now() + LATE;
            wish.is_late = true;
            return self.change_key(step);
        }
        if let Some(Step::Refuse { .. }) = step {
            return self.change_key(step);
        }
        let reason = "not all members use the new key yet; `cman_tool status` shows the active key \
                      and the nodes that have not activated it";
        self.refuse_key(RefusalKind::Busy, reason);
        Ok(())
    }
}

/// A word as it is told.
fn encode(key: Word) -> Vec<u8> {
    serde_json::to_vec(&Said::Key { key }).expect("strings and numbers can be written as JSON")
}

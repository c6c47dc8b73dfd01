// SPDX-License-Identifier: GPL-2.0-only
//! This node has started with a newer file than other members have. Has that file validated, and
//! replaces it with the cluster's if it is refused. The rules are in [`cmand_core::precedence`].
//!
//! A refused file is preserved beside the configuration before it is replaced.

use std::path::PathBuf;

use cluster_rt::config;
use cluster_rt::config::Config;
use cmand_core::NodeId;
use cmand_core::agreement::Step;
use cmand_core::agreement::Word;
use cmand_core::precedence::Judge;

use super::Service;
use super::configuration::Motive;
use super::validator::Purpose;
use crate::Error;
use crate::engine::Adopted;
use crate::engine::Command;

/// Most preserved files. It bounds the search for a free name.
const PRESERVED_LIMIT: u32 = 1000;

impl Service<'_> {
    /// Starts to validate this node's file, if it is disputed and no other proposal is in the way.
    pub(super) fn pursue_dispute(&mut self) -> Result<(), Error> {
        let is_busy = self.push.is_some() || self.motive.is_some() || !self.agreement.is_idle();
        if is_busy || self.view.is_none() || self.expelled.is_some() {
            return Ok(());
        }
        let Some(judge) = self.precedence.begin_judging() else {
            return Ok(());
        };
        if self.needs_restart() {
            // The operator is restarting the nodes one by one. No running member can take this
            // file, and each reports that. Nor can this node go back.
            self.precedence.confirm();
            return self.present();
        }
        let text = self.setup.text.clone();
        if let Err(reason) = config::check_length(&text) {
            return self.lose_dispute(&reason);
        }
        match judge {
            Judge::Members => {
                self.motive = Some(Motive::Dispute);
                self.tell(&Word::Propose { text })
            }
            Judge::Holder => {
                let older = self.shared_text().to_owned();
                self.validator.begin(Purpose::Start { older }, text);
                Ok(())
            }
        }
    }

    /// Whether the two files of the dispute differ in a setting that is read only at a start.
    fn needs_restart(&self) -> bool {
        config::parse(self.shared_text()).is_ok_and(|older| {
            let changes = config::changes(&older, &self.setup.config);
            changes.iter().any(|change| change.obstacle.is_some())
        })
    }

    /// The vote on this node's file has ended with this step.
    pub(super) fn end_dispute_vote(&mut self, step: &Step) -> Result<(), Error> {
        if let Step::Answer(Err(reason)) = step {
            return self.lose_dispute(reason);
        }
        // Another proposal came first, or the file was accepted and the dispute is over.
        self.precedence.interrupt();
        Ok(())
    }

    /// This node has validated its file alone, at the start of the cluster.
    pub(super) fn end_dispute_alone(&mut self, result: Result<(), String>) -> Result<(), Error> {
        match result {
            Ok(()) => {
                self.precedence.confirm();
                self.present()
            }
            Err(reason) => self.lose_dispute(&reason),
        }
    }

    fn lose_dispute(&mut self, reason: &str) -> Result<(), Error> {
        let Some(older) = self.precedence.refuse() else {
            return Ok(());
        };
        let looked = self.look_at_any_version(&older.text);
        let looked = looked.and_then(|new| self.check_without_vote(new));
        let take = |new| Command::TakeConfig(Box::new(new));
        if self.give_up_file(reason, (older.from, older.text), looked, take)? {
            // A node that joined meanwhile may have taken the refused file.
            self.present()?;
        }
        Ok(())
    }

    /// This node cannot join with its newer file, which is invalid, and was offered the cluster's.
    pub(super) fn accept_older_offer(
        &mut self,
        reason: &str,
        (from, older): (NodeId, String),
    ) -> Result<(), Error> {
        if self.view.is_none() {
            let looked = self.look_at_any_version(&older);
            let adopt = |new| Command::AdoptConfig(Box::new(new));
            self.give_up_file(reason, (from, older), looked, adopt)?;
        }
        Ok(())
    }

    /// Replaces this node's refused file with that of another node. Returns whether it could.
    fn give_up_file(
        &mut self,
        reason: &str,
        (from, text): (NodeId, String),
        looked: Result<Config, String>,
        command: impl FnOnce(Adopted) -> Command,
    ) -> Result<bool, Error> {
        let (version, name) = (self.setup.config.cluster.config_version, self.name(from));
        // Only in the log: every user can read the status, and the reason may quote the file.
        tracing::error!(version, reason, "this node's configuration is refused");
        let refused =
            format!("config_version {version} of this node's file was refused (see cmand's log)");
        let replaced = looked.and_then(|new| {
            let copy = self.preserve_file()?;
            self.write(&self.setup.args.config, &text, &new)?;
            Ok((new, copy))
        });
        match replaced {
            Ok((new, copy)) => {
                self.engine.command(command(self.adopted(&new)))?;
                self.go_by(&name, new, text);
                self.complain(format!(
                    "{refused}, so this node uses the file of {name}. The refused file is \
                     preserved as {}: correct it and push it, or delete it",
                    copy.display()
                ));
                Ok(true)
            }
            Err(obstacle) => {
                self.complain(format!(
                    "{refused}, and cannot be replaced with the file of {name}: {obstacle}. Give \
                     all nodes the same file, and restart the daemons where it has changed"
                ));
                Ok(false)
            }
        }
    }

    /// Copies this node's file to a free name, unless there is a copy already.
    fn preserve_file(&self) -> Result<PathBuf, String> {
        let (path, text) = (&self.setup.args.config, &self.setup.text);
        for number in 0..PRESERVED_LIMIT {
            let mut name = path.as_os_str().to_owned();
            name.push(".refused");
            if number > 0 {
                name.push(format!(".{number}"));
            }
            let copy = PathBuf::from(name);
            if copy.symlink_metadata().is_err() {
                return self.write(&copy, text, &self.setup.config).map(|()| copy);
            }
            if std::fs::read(&copy).is_ok_and(|bytes| bytes == text.as_bytes()) {
                return Ok(copy);
            }
        }
        Err(format!(
            "too many files match {}.refused.*; delete some",
            path.display()
        ))
    }
}

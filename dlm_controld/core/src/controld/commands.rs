// SPDX-License-Identifier: GPL-2.0-only
//! Routes requests to run a command between clients, the own group and [`crate::runs`].

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use crate::NodeId;
use crate::OWN_GROUP;
use crate::effect::DropReason;
use crate::effect::Effect;
use crate::runs::Command;
use crate::runs::Progress;
use crate::runs::RunError;
use crate::runs::Targets;
use crate::wire::Message;

use super::Controld;
use super::dropped;

impl Controld {
    /// Asks nodes to run a command line. `id` must be unique in the cluster.
    ///
    /// # Errors
    /// [`RunError`]; nothing changed.
    pub fn start_run(
        &mut self,
        id: &str,
        line: &str,
        targets: Targets,
        fx: &mut Vec<Effect>,
    ) -> Result<(), RunError> {
        Command::parse(line)?;
        if self.own.running().is_none() {
            return Err(RunError::NotJoined);
        }
        let mut nodes = self.own.members().clone();
        if let Some(only) = targets.only {
            nodes = BTreeSet::from([nodes.take(&only).ok_or(RunError::Absent(only))?]);
        }
        if !targets.own {
            nodes.remove(&self.config.node);
        }
        self.runs.start(id, nodes.clone());
        let (id, command) = (id.to_owned(), line.to_owned());
        send(Message::Run { id, nodes, command }, fx);
        Ok(())
    }

    /// The state of a run that this node started; `None` if it is unknown or forgotten.
    #[must_use]
    pub fn run_progress(&self, id: &str) -> Option<&Progress> {
        self.runs.progress(id)
    }

    /// Drops the record of a run. Commands that have started are not stopped.
    pub fn forget_run(&mut self, id: &str) {
        self.runs.forget(id);
    }

    /// The command of an [`Effect::Run`] has ended, or could not be started.
    pub fn handle_ran(&self, id: String, ok: bool, fx: &mut Vec<Effect>) {
        send(Message::Ran { id, ok }, fx);
    }

    /// Takes a request that names this node. The sender's check of the command is not trusted.
    pub(super) fn take_run(&self, from: NodeId, id: String, line: &str, fx: &mut Vec<Effect>) {
        match Command::parse(line) {
            Ok(command) => fx.push(Effect::Run { id, from, command }),
            Err(error) => {
                dropped(OWN_GROUP, from, DropReason::Command(error), fx);
                self.handle_ran(id, false, fx);
            }
        }
    }
}

fn send(message: Message, fx: &mut Vec<Effect>) {
    let group = OWN_GROUP.to_owned();
    fx.push(Effect::Send { group, message });
}

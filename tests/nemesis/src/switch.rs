// SPDX-License-Identifier: GPL-2.0-only
//! The power switch behind `agent.sh`. It carries out each command after a delay.

use std::collections::BTreeMap;
use std::collections::VecDeque;
use std::fs;
use std::path::Path;
use std::path::PathBuf;
use std::time::Duration;
use std::time::Instant;

use fastrand::Rng;

/// The longest delays. Machines take longer to switch on than off.
const OFF_MS_MAX: u64 = 1500;
const ON_MS_MAX: u64 = 4000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Command {
    Off,
    On,
}

pub(crate) struct Switch {
    /// The directory of the agent and its files.
    directory: PathBuf,
    /// The accepted commands of each outlet, in order, and when each is due.
    accepted: BTreeMap<u8, VecDeque<(Command, Instant)>>,
    random: Rng,
}

impl Switch {
    pub(crate) fn new(directory: &Path, seed: u64) -> Self {
        Self {
            directory: directory.to_owned(),
            accepted: BTreeMap::new(),
            random: Rng::with_seed(seed),
        }
    }

    /// The command that an outlet carries out now. Follow it with [`Self::report`].
    pub(crate) fn next_command(&mut self, id: u8) -> Option<Command> {
        let accepted = self.accepted.entry(id).or_default();
        let taken = self.directory.join("taken");
        if fs::rename(self.directory.join(format!("request-{id}")), &taken).is_ok() {
            let (command, longest_ms) = match fs::read(&taken).expect("it exists").trim_ascii() {
                b"off" => (Command::Off, OFF_MS_MAX),
                _ => (Command::On, ON_MS_MAX),
            };
            let delay = Duration::from_millis(self.random.u64(..longest_ms));
            accepted.push_back((command, Instant::now() + delay));
        }
        let (command, due) = *accepted.front()?;
        if due > Instant::now() {
            return None;
        }
        accepted.pop_front();
        Some(command)
    }

    /// Lets the agent's status show that the command was carried out.
    pub(crate) fn report(&self, id: u8, command: Command) {
        match command {
            Command::Off => fs::write(self.off_file(id), "").expect("the directory is ours"),
            Command::On => drop(fs::remove_file(self.off_file(id))),
        }
    }

    pub(crate) fn is_off(&self, id: u8) -> bool {
        self.off_file(id).exists()
    }

    fn off_file(&self, id: u8) -> PathBuf {
        self.directory.join(format!("off-{id}"))
    }
}

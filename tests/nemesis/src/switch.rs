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

use crate::shape::Shape;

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
    /// The outlet whose manager switches it on again after each "off".
    restarting: Option<u8>,
    random: Rng,
}

impl Switch {
    /// Gives one node's first device a slow login, a manager that restarts it, or a false status.
    pub(crate) fn new(directory: &Path, shape: Shape, seed: u64) -> Self {
        let mut random = Rng::with_seed(seed);
        let id = random.u8(shape.ids());
        let mark =
            |name| fs::write(directory.join(format!("{name}-{id}")), "").expect("it is ours");
        let mut restarting = None;
        match random.u8(..4) {
            0 => mark("slow"),
            1 => restarting = Some(id),
            // A daemon that has just started believes the device, and both of a pair would
            // continue.
            2 if !shape.has_fence_race() => mark("moved"),
            _ => {}
        }
        Self {
            restarting,
            directory: directory.to_owned(),
            accepted: BTreeMap::new(),
            random,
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
            Command::Off => {
                if self.restarting != Some(id) {
                    fs::write(self.off_file(id), "").expect("the directory is ours");
                }
                fs::write(self.directory.join(format!("was-off-{id}")), "").expect("it is ours");
            }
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

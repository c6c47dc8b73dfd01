// SPDX-License-Identifier: GPL-2.0-only
//! A job: one command of xtask that a tier runs.

use std::hash::DefaultHasher;
use std::hash::Hash;
use std::hash::Hasher;

/// A test, or a build that tests need.
#[derive(Debug, Clone)]
pub(super) struct Job {
    pub(super) name: String,
    /// The arguments of `cargo xtask`, separated by spaces.
    pub(super) command: String,
    /// The hash of the command and of all inputs, including those of `needs`.
    pub(super) key: u64,
    /// The names of the builds that must succeed first.
    pub(super) needs: Vec<String>,
    /// The processor time to reserve, in percent of a core. A job without one has no timeouts, and
    /// runs at idle priority.
    pub(super) load: Option<u32>,
}

impl Job {
    pub(super) fn new(name: impl Into<String>, command: impl Into<String>) -> Job {
        let command = command.into();
        Job {
            name: name.into(),
            key: hash(&command),
            command,
            needs: Vec::new(),
            load: None,
        }
    }

    pub(super) fn reading(mut self, input: impl Hash) -> Job {
        self.key = hash((self.key, input));
        self
    }

    pub(super) fn after(mut self, build: &Job) -> Job {
        self.needs.push(build.name.clone());
        self.reading(build.key)
    }

    pub(super) fn with_load(mut self, percent: u32) -> Job {
        self.load = Some(percent);
        self
    }

    /// A build runs whenever a test needs it, because its recorded result proves no file.
    pub(super) fn is_build(&self) -> bool {
        self.name.starts_with("build:")
    }

    /// A final `*` in the pattern matches any ending.
    pub(super) fn matches(&self, pattern: &str) -> bool {
        let prefix = pattern.strip_suffix('*');
        prefix.map_or(pattern == self.name, |prefix| self.name.starts_with(prefix))
    }
}

/// Stable for one version of the compiler, which is an input of every job.
pub(super) fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

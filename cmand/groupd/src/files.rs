// SPDX-License-Identifier: GPL-2.0-only
//! corosync's files, changes of the configuration, and the file with groupd's health warnings.
//!
//! `cman_tool` reads `corosync.conf` and makes the changes. Its parsers would otherwise stay in
//! this process's locked memory.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::path::PathBuf;
use std::process::Command;

use cluster_rt::exit;
use cluster_rt::files;
use groupd_core::LocalFiles;

use crate::Options;
use crate::uidgid;
use crate::worker::Work;

/// How long a vote may take. Each member's fenced gets 20 seconds to validate.
const VOTE_TIMEOUT_S: &str = "30";

#[derive(Debug)]
pub(crate) enum Job {
    /// The configuration has changed, and has this key file.
    Follow(PathBuf),
    /// Another node reloads.
    Reread,
    /// A client reloads.
    Reload,
    /// The ring has changed. It may be quorate, and may have a warning.
    Ring(bool, Option<String>),
    Expect(u32),
}

#[derive(Debug)]
pub(crate) enum Done {
    Loaded(LocalFiles),
    Reloaded(LocalFiles),
    Expected(bool),
}

struct Failure {
    message: String,
    /// The members have not voted on the change.
    is_premature: bool,
}

/// The inode, size and time of change of `corosync.conf`, `authkey` and the cluster key.
type Versions = [Option<(u64, u64, i64, i64)>; 3];

pub(crate) struct Files {
    cmand: PathBuf,
    conf: Option<PathBuf>,
    key_file: PathBuf,
    versions: Versions,
    /// corosync would have read the files at its start, but a push needs quorum. A refusal is
    /// final, or a stale file would win as soon as the other members are down.
    owes_reload: bool,
    access: LocalFiles,
    /// Why `corosync.conf` or `authkey` is not in effect.
    conf_error: Option<String>,
    quorum_warning: Option<String>,
}

impl Work for Files {
    type Job = Job;
    type Done = Done;

    fn replaces(new: &Job, waiting: &Job) -> bool {
        std::mem::discriminant(new) == std::mem::discriminant(waiting)
    }

    fn run(&mut self, job: Job) -> Option<Done> {
        match job {
            Job::Follow(key_file) => {
                self.key_file = key_file;
                self.compare("sync");
            }
            Job::Reread => self.access = uidgid::read(uidgid::DIRECTORY.as_ref()),
            Job::Reload => {
                self.access = uidgid::read(uidgid::DIRECTORY.as_ref());
                self.compare("reload");
                return Some(Done::Reloaded(self.publish()));
            }
            Job::Ring(is_quorate, warning) => {
                self.quorum_warning = warning;
                if is_quorate && self.owes_reload {
                    self.compare("reload");
                }
            }
            Job::Expect(votes) => {
                let result = self.tool(&["expected".as_ref(), votes.to_string().as_ref()]);
                let result = result.inspect_err(|error| tracing::warn!("{}", error.message));
                return Some(Done::Expected(result.is_ok()));
            }
        }
        Some(Done::Loaded(self.publish()))
    }

    fn poll(&mut self) -> Option<Done> {
        (self.read_versions() != self.versions).then(|| {
            self.compare("sync");
            Done::Loaded(self.publish())
        })
    }
}

impl Files {
    /// Reads the files, and brings `corosync.conf` up to date.
    pub(crate) fn open(options: &Options, key_file: &Path) -> (Self, LocalFiles) {
        let mut files = Self {
            cmand: options.cmand.clone(),
            conf: options.corosync_conf.clone(),
            key_file: key_file.to_owned(),
            versions: Versions::default(),
            owes_reload: true,
            access: uidgid::read(uidgid::DIRECTORY.as_ref()),
            conf_error: None,
            quorum_warning: None,
        };
        files.compare("sync");
        let content = files.publish();
        (files, content)
    }

    fn read_versions(&self) -> Versions {
        let Some(conf) = &self.conf else {
            return Versions::default();
        };
        [conf, &conf.with_file_name("authkey"), &self.key_file].map(|path| {
            let it = path.metadata().ok()?;
            Some((it.ino(), it.size(), it.ctime(), it.ctime_nsec()))
        })
    }

    /// Runs `cman_tool corosync VERB`.
    fn compare(&mut self, verb: &str) {
        let versions = self.read_versions();
        let is_unchanged = std::mem::replace(&mut self.versions, versions) == versions;
        let Some(conf) = &self.conf else { return };
        let error = self.tool(&["corosync".as_ref(), verb.as_ref(), conf]).err();
        if verb == "reload" {
            self.owes_reload &= error.as_ref().is_some_and(|it| it.is_premature);
        }
        let error = error.map(|it| it.message);
        // The reason for a refusal says more than the difference that remains.
        if verb == "sync" && is_unchanged && error.is_some() && self.conf_error.is_some() {
            return;
        }
        if let Some(error) = error.as_ref().filter(|_| error != self.conf_error) {
            tracing::warn!("{error}");
        }
        self.conf_error = error;
    }

    fn tool(&self, arguments: &[&Path]) -> Result<(), Failure> {
        let tool = cluster_rt::layout::program("cman_tool");
        let mut command = Command::new(&tool);
        command.args(["--timeout", VOTE_TIMEOUT_S, "--socket"]);
        let output = command.arg(&self.cmand).args(arguments).output();
        let output = output.map_err(|error| Failure {
            message: format!("cannot run {}: {error}", tool.display()),
            is_premature: false,
        })?;
        let text = String::from_utf8_lossy(&output.stderr)
            .trim()
            .replace('\n', " ");
        let message = match text.strip_prefix("cman_tool: ") {
            _ if output.status.success() => return Ok(()),
            Some(error) => error.to_owned(),
            None => format!("cman_tool failed ({}): {text}", output.status),
        };
        Err(Failure {
            message,
            is_premature: output.status.code() == Some(exit::NO.into()),
        })
    }

    /// Writes the health warnings, and returns what the core needs.
    fn publish(&self) -> LocalFiles {
        let error = self.conf_error.clone().or(self.access.error.clone());
        let warnings = [
            ("CONFIG_MISMATCH", &error),
            ("INQUORATE", &self.quorum_warning),
        ];
        let lines = warnings.map(|(check, text)| text.as_ref().map(|it| format!("{check} {it}\n")));
        let (text, path) = (
            String::from_iter(lines.into_iter().flatten()),
            warnings_path(&self.cmand),
        );
        if std::fs::read_to_string(&path).unwrap_or_default() != text
            && let Err(error) = files::replace(&path, text.as_bytes(), 0o644)
        {
            tracing::warn!(%error, "cannot write {}", path.display());
        }
        LocalFiles {
            error,
            ..self.access.clone()
        }
    }
}

/// The file that the health checks read. Each line has the name of a check and a message.
pub(crate) fn warnings_path(cmand: &Path) -> PathBuf {
    cmand.with_file_name("groupd.warnings")
}

// SPDX-License-Identifier: GPL-2.0-only
//! One hook program, with the settings of its `.env` file.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use cluster_rt::events::Kind;
use nix::sys::signal::Signal;
use nix::sys::signal::killpg;
use nix::unistd::Pid;
use tokio::process::Command;

/// Pacemaker's default.
const TIMEOUT_S: u64 = 30;

/// The events that Pacemaker's agents know, those that stop the cluster or this node, and the
/// notice that some were lost.
const DEFAULT_KINDS: [Kind; 10] = [
    Kind::QuorumLost,
    Kind::QuorumGained,
    Kind::Expelled,
    Kind::DaemonDown,
    Kind::NodeJoined,
    Kind::NodeLeft,
    Kind::NodeFailed,
    Kind::Fenced,
    Kind::FenceFailed,
    Kind::Gap,
];

/// The endings of settings, and of the copies that editors and package managers leave.
const IGNORED: [&str; 8] = [
    ".env",
    "~",
    ".bak",
    ".dpkg-old",
    ".dpkg-new",
    ".dpkg-dist",
    ".rpmnew",
    ".rpmsave",
];

/// The executable files of a directory, sorted by name.
pub(super) fn list(directory: &Path) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(directory);
    let mut paths = Vec::new();
    for entry in entries.with_context(|| format!("cannot read the hook directory {directory:?}"))? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_ignored = name.starts_with('.') || IGNORED.iter().any(|end| name.ends_with(end));
        let is_program =
            |file: fs::Metadata| file.is_file() && file.permissions().mode() & 0o111 != 0;
        // A dangling link is listed, so that its failure is logged.
        if !is_ignored && path.metadata().map_or(true, is_program) {
            paths.push(path);
        }
    }
    paths.sort();
    Ok(paths)
}

pub(super) struct Hook {
    path: PathBuf,
    /// `None` selects all.
    kinds: Option<Vec<Kind>>,
    timeout_s: u64,
    variables: Vec<(String, String)>,
}

impl Hook {
    pub(super) fn load(path: PathBuf) -> Result<Self> {
        let settings = path.with_added_extension("env");
        let bytes = match fs::read(&settings) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            result => result.with_context(|| format!("cannot read {settings:?}"))?,
        };
        Self::parse(path, &cmand_config::decode(&bytes))
            .with_context(|| format!("skipping the hook of {settings:?}"))
    }

    fn parse(path: PathBuf, settings: &str) -> Result<Self> {
        let mut hook = Self {
            path,
            kinds: Some(DEFAULT_KINDS.to_vec()),
            timeout_s: TIMEOUT_S,
            variables: Vec::new(),
        };
        for (line, number) in settings.lines().map(str::trim).zip(1..) {
            if !line.is_empty() && !line.starts_with('#') {
                hook.set(line).with_context(|| format!("line {number}"))?;
            }
        }
        Ok(hook)
    }

    fn set(&mut self, line: &str) -> Result<()> {
        ensure!(
            !line.contains(char::REPLACEMENT_CHARACTER),
            "save the file as UTF-8"
        );
        let is_name = |name: &str| {
            !name.is_empty()
                && name
                    .chars()
                    .all(|character| character.is_ascii_alphanumeric() || character == '_')
        };
        match line.split_once('=').filter(|(name, _)| is_name(name)) {
            Some(("CONCLAVE_EVENTS", "all")) => self.kinds = None,
            Some(("CONCLAVE_EVENTS", list)) => {
                self.kinds = Some(list.split(',').map(kind).collect::<Result<_>>()?)
            }
            Some(("CONCLAVE_TIMEOUT", value)) => {
                let seconds = value
                    .parse()
                    .ok()
                    .filter(|seconds| (1..=3600).contains(seconds));
                self.timeout_s = seconds.context("the timeout must be 1 to 3600 seconds")?;
            }
            Some((name, _)) if name.starts_with("CONCLAVE_") => bail!("unknown setting {name}"),
            Some((name, value)) => self.variables.push((name.to_owned(), value.to_owned())),
            None => bail!("expected NAME=VALUE"),
        }
        Ok(())
    }

    pub(super) fn has_default_kinds(&self) -> bool {
        self.kinds.as_deref() == Some(&DEFAULT_KINDS)
    }

    pub(super) fn wants(&self, kind: Kind) -> bool {
        self.kinds
            .as_ref()
            .is_none_or(|kinds| kinds.contains(&kind))
    }

    /// Runs the program, and kills its process group after the timeout.
    pub(super) async fn run(self, event: &[(&str, String)]) -> Result<()> {
        let path = self.path;
        let seconds = self.timeout_s;
        let mut command = Command::new(&path);
        command.envs(self.variables).envs(event.iter().cloned());
        let child = command.stdin(Stdio::null()).process_group(0).spawn();
        let mut child = child.with_context(|| format!("cannot start hook {path:?}"))?;
        let group = Pid::from_raw(child.id().expect("it is not reaped yet").cast_signed());
        let Ok(status) = tokio::time::timeout(Duration::from_secs(seconds), child.wait()).await
        else {
            // There is no wait for its end, because it may be blocked on a cluster file system.
            let _ = killpg(group, Signal::SIGKILL);
            bail!("hook {path:?} was killed after {seconds} s");
        };
        let status = status?;
        ensure!(status.success(), "hook {path:?} failed: {status}");
        Ok(())
    }
}

fn kind(name: &str) -> Result<Kind> {
    let kind = serde_json::from_value(name.trim().into())?;
    ensure!(
        kind != Kind::Other,
        "unknown event {name:?}; see `cman_tool schema events`"
    );
    Ok(kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_setting_is_reported_with_its_line() {
        for (line, expected) in [
            ("export a=b", "expected NAME=VALUE"),
            ("CONCLAVE_TIMEOUT=0", "the timeout"),
            ("CONCLAVE_EVENTS=fenced, fencd", "unknown event"),
            ("password=gr\u{fffd}n", "save the file as UTF-8"),
            ("CONCLAVE_EVENT=all", "unknown setting"),
        ] {
            let error = Hook::parse(PathBuf::new(), &format!("# x\n\na=b=c\n{line}")).err();
            let text = format!("{:#}", error.unwrap());
            assert!(text.starts_with(&format!("line 4: {expected}")), "{text}");
        }
    }
}

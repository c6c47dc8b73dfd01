// SPDX-License-Identifier: GPL-2.0-only
//! The results of the full tier's parts, kept for each source tree in `target/full`.
//!
//! A tree's file has one line for each run of a part: its name, `passed` or `failed`, the numbers
//! of passed and failed tests, and the seconds. Lines are only appended, so a part that passes on
//! its second run still shows its first.

use std::fs;
use std::io::ErrorKind;
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use anyhow::Result;

use crate::paths::Layout;
use crate::run;

/// The result of one run of a part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) is_passed: bool,
    pub(super) passed: u64,
    pub(super) failed: u64,
    pub(super) time: Duration,
}

/// The results for one source tree.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Record {
    /// Git's id of the tree, and the kernel series if one was chosen.
    name: String,
    path: PathBuf,
}

impl Record {
    /// The record of the checkout as it is now, with uncommitted changes and new files.
    pub(super) fn of_checkout(layout: &Layout) -> Result<Record> {
        let mut name = tree_id(layout)?;
        if let Some(series) = layout.wanted_series() {
            name += &format!("-linux-{series}");
        }
        let path = layout.full_results().join(&name);
        Ok(Record { name, path })
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// The runs of a part, the oldest first.
    pub(super) fn runs(&self, part: &str) -> Result<Vec<Run>> {
        let text = match fs::read_to_string(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            text => text.with_context(|| format!("reading {}", self.path.display()))?,
        };
        Ok(text.lines().filter_map(|line| parse(line, part)).collect())
    }

    pub(super) fn add(&self, part: &str, run: Run) -> Result<()> {
        let verdict = if run.is_passed { "passed" } else { "failed" };
        let (passed, failed, seconds) = (run.passed, run.failed, run.time.as_secs());
        // The line begins a new one even if a full disk has cut the last one short.
        let line = format!("\n{part} {verdict} {passed} {failed} {seconds}s");
        let file = fs::File::options()
            .append(true)
            .create(true)
            .open(&self.path);
        file.and_then(|mut file| file.write_all(line.as_bytes()))
            .with_context(|| format!("writing {}", self.path.display()))
    }
}

/// A damaged line counts as no run.
fn parse(line: &str, part: &str) -> Option<Run> {
    let words: Vec<&str> = line.split(' ').collect();
    let [name, verdict, passed, failed, seconds] = words[..] else {
        return None;
    };
    let run = Run {
        is_passed: verdict == "passed",
        passed: passed.parse().ok()?,
        failed: failed.parse().ok()?,
        time: Duration::from_secs(seconds.strip_suffix('s')?.parse().ok()?),
    };
    (name == part).then_some(run)
}

/// The id that the checkout's tree would have after `git add --all`. The index and the objects
/// are temporary, so the repository does not change.
fn tree_id(layout: &Layout) -> Result<String> {
    let scratch = format!("git-{}", std::process::id());
    let scratch = layout.full_results().join(scratch);
    fs::create_dir_all(&scratch).with_context(|| format!("creating {}", scratch.display()))?;
    let git = |args: &[&str]| {
        let mut command = Command::new("git");
        command.current_dir(layout.workspace()).args(args);
        command.env("GIT_INDEX_FILE", scratch.join("index"));
        run::output("git", command.env("GIT_OBJECT_DIRECTORY", &scratch))
    };
    let id = git(&["add", "--all"]).and_then(|_| git(&["write-tree"]));
    fs::remove_dir_all(&scratch).with_context(|| format!("removing {}", scratch.display()))?;
    Ok(id?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_belong_to_the_contents_of_a_tree() {
        let dir = std::env::temp_dir().join(format!("xtask-record-{}", std::process::id()));
        let shell = |script: &str| {
            fs::create_dir_all(&dir).unwrap();
            let mut command = Command::new("sh");
            run::output("sh", command.current_dir(&dir).args(["-ec", script])).unwrap()
        };
        let record = || Record::of_checkout(&Layout::below(&dir)).unwrap();
        let commit = "git add .; git -c user.name=t -c user.email=t@t.invalid commit -qm t";
        shell("git init -q; echo /target >.gitignore; echo 1 >source");
        let failed = Run {
            is_passed: false,
            passed: 3,
            failed: 1,
            time: Duration::from_secs(70),
        };
        let passed = Run {
            is_passed: true,
            ..failed
        };
        record().add("rig", failed).unwrap();
        shell(&format!(
            "printf '\\nrig passed 3 0 7' >>target/full/{}",
            record().name()
        ));
        record().add("rig", passed).unwrap();
        assert_eq!(record().runs("deb").unwrap(), []);

        shell(commit);
        assert_eq!(record().name(), shell("git rev-parse HEAD^{tree}").trim());
        for (change, undo) in [("echo 2 >source", "git checkout -q ."), (">new", "rm new")] {
            shell(change);
            assert_eq!(record().runs("rig").unwrap(), []);
            shell(undo);
            assert_eq!(record().runs("rig").unwrap(), [failed, passed]);
        }
        fs::remove_dir_all(&dir).unwrap();
    }
}

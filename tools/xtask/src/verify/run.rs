// SPDX-License-Identifier: GPL-2.0-only
//! Runs jobs as child processes, and prints and records each result as soon as it is known.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::fs;
use std::fs::File;
use std::num::NonZeroU32;
use std::path::Path;
use std::path::PathBuf;
use std::process::Command;
use std::process::Stdio;
use std::time::Instant;

use anyhow::Context;
use anyhow::Result;
use nix::sys::resource::UsageWho;
use nix::sys::resource::getrusage;
use nix::sys::time::TimeValLike;
use nix::sys::wait::WaitStatus;
use nix::sys::wait::wait;

use super::job::Job;
use super::queue::Queue;
use super::record::Outcome;
use super::record::Record;
use super::sources::Watch;
use crate::paths::Layout;
use crate::report::Tally;
use crate::run;

/// Lines of a failed job's log that are printed.
const TAIL_LINES: usize = 150;

/// Lines of a scenario's verdict that the summary repeats, because CI may keep only the end.
const CAUSE_LINES: usize = 8;

/// Variables that would make a job test something else than its key says.
const OVERRIDES: &str = "SEED SEEDS CORE_TEST_SEED CORE_TEST_SEEDS COMPAT_TREE FUZZ_PLANT";

/// One run of a tier.
#[derive(Debug)]
pub(super) struct Run {
    begin: Instant,
    logs: PathBuf,
    processors: u32,
    record: Record,
    watch: Watch,
    total: Tally,
    failures: Vec<String>,
}

impl Run {
    pub(super) fn new(
        layout: &Layout,
        results: &Path,
        processors: Option<NonZeroU32>,
    ) -> Result<Run> {
        let logs = layout.own_logs().join("jobs");
        for dir in results.parent().into_iter().chain([&*logs]) {
            fs::create_dir_all(dir).with_context(|| format!("creating {}", dir.display()))?;
        }
        println!("logs: {}\n           wall    CPU  job", logs.display());
        Ok(Run {
            begin: Instant::now(),
            logs,
            processors: match processors {
                Some(count) => count.get(),
                None => std::thread::available_parallelism()?.get().try_into()?,
            },
            record: Record::open(results)
                .with_context(|| format!("reading {}", results.display()))?,
            watch: Watch::new(layout)?,
            total: Tally::default(),
            failures: Vec::new(),
        })
    }

    /// Treats a later change of this file like an edit of the source.
    pub(super) fn watch(&mut self, path: PathBuf) {
        self.watch.add(path);
    }

    /// Runs the tests that have not passed with their present inputs, and counts the others.
    pub(super) fn missing(&mut self, jobs: &[Job]) -> Result<bool> {
        let (mut names, mut kept) = (Vec::new(), 0);
        for job in jobs.iter().filter(|job| !job.is_build()) {
            match self.record.runs(job).pop().filter(|last| last.is_passed()) {
                Some(last) => {
                    self.total.add(last.tally);
                    kept += 1;
                }
                None => names.push(&job.name),
            }
        }
        println!(
            "{} jobs to run; {kept} have passed with the same inputs",
            names.len()
        );
        self.jobs(jobs, |job| names.contains(&&job.name))
    }

    /// Runs the wanted jobs and their builds. True if no job has failed so far.
    pub(super) fn jobs(&mut self, jobs: &[Job], is_wanted: impl Fn(&Job) -> bool) -> Result<bool> {
        let mut queue = Queue::new(jobs, self.processors, is_wanted, |job| {
            self.record.has_failed(job)
        });
        let mut children = BTreeMap::new();
        loop {
            while let Some(job) = queue.start() {
                children.insert(self.spawn(job)?, (job, Instant::now()));
            }
            if children.is_empty() {
                break;
            }
            let (cpu_before, status) = (cpu_seconds()?, wait()?);
            let Some((job, begin)) = status.pid().and_then(|it| children.remove(&it.as_raw()))
            else {
                continue;
            };
            let text = String::from_utf8_lossy(&fs::read(self.log(job))?).into_owned();
            let outcome = Outcome {
                tally: Tally::of_output(&text, matches!(status, WaitStatus::Exited(_, 0))),
                wall_s: begin.elapsed().as_secs(),
                cpu_s: cpu_seconds()? - cpu_before,
            };
            queue.end(job, outcome.is_passed());
            self.report(job, outcome, &text)?;
        }
        for job in queue.waiting() {
            self.total.failed += 1;
            self.failures
                .push(format!("not run, because a build failed: {}", job.name));
        }
        Ok(self.failures.is_empty())
    }

    fn log(&self, job: &Job) -> PathBuf {
        self.logs
            .join(format!("{}.log", job.name.replace(':', "-")))
    }

    fn spawn(&self, job: &Job) -> Result<i32> {
        let log = File::create(self.log(job)).context("creating a job's log")?;
        // This path stays valid when cargo replaces the running program.
        let mut command = Command::new("/proc/self/exe");
        command
            .args(["task", "supervise"])
            .args(job.load.is_none().then_some("--idle"));
        command.arg("--").args(job.command.split_whitespace());
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        for name in OVERRIDES.split(' ') {
            command.env_remove(name);
        }
        Ok(command.spawn()?.id().cast_signed())
    }

    fn report(&mut self, job: &Job, outcome: Outcome, text: &str) -> Result<()> {
        println!("{}", describe(job, outcome, &self.record.runs(job)));
        let skipped = BTreeSet::from_iter(text.lines().filter(|line| line.contains("SKIPPED")));
        skipped.iter().for_each(|line| println!("    {line}"));
        if !outcome.is_passed() {
            let verdict = from_verdict(text);
            println!(
                "{}",
                run::tail(verdict.as_deref().unwrap_or(text), TAIL_LINES)
            );
            self.failures.push(format!(
                "FAILED: {0}; see {1}; to repeat it, add --job {0}",
                job.name,
                self.log(job).display()
            ));
            let cause = verdict.iter().flat_map(|it| it.lines()).take(CAUSE_LINES);
            self.failures
                .extend(cause.map(|line| format!("    {line}")));
        }
        if !(job.is_build() && outcome.is_passed()) {
            self.total.add(outcome.tally);
        }
        if outcome.is_passed() && !skipped.is_empty() {
            println!("    not recorded: a part of the job did not run");
            return Ok(());
        }
        if self.watch.has_changed() {
            println!("    not recorded: the source has changed during the run");
            return Ok(());
        }
        self.record.add(job, outcome).context("recording a result")
    }

    /// Prints a job's last result with its present inputs.
    pub(super) fn show(&self, job: &Job) {
        match self.record.runs(job).split_last() {
            Some((last, earlier)) => println!("{}", describe(job, *last, earlier)),
            None => println!("{:24}{}", "not run", job.name),
        }
    }

    /// Prints the total time, the failed jobs and the last line.
    pub(super) fn close(self) -> Result<()> {
        println!(
            "total    {} {}",
            clock(self.begin.elapsed().as_secs()),
            clock(cpu_seconds()?)
        );
        self.failures.iter().for_each(|line| println!("{line}"));
        self.total.close()
    }
}

fn describe(job: &Job, last: Outcome, earlier: &[Outcome]) -> String {
    let verdict = if last.is_passed() { "passed" } else { "FAILED" };
    let line = format!(
        "{verdict}   {} {}  {}",
        clock(last.wall_s),
        clock(last.cpu_s),
        job.name
    );
    match earlier.iter().filter(|run| !run.is_passed()).count() {
        0 => line,
        count => format!("{line} (earlier failures with the same inputs: {count})"),
    }
}

/// A scenario prints the cause of a failure first, followed by the logs of all nodes.
fn from_verdict(log: &str) -> Option<String> {
    let start = log.find("\nFAIL ")? + 1;
    Some(Vec::from_iter(log[start..].lines().take(TAIL_LINES)).join("\n"))
}

fn clock(seconds: u64) -> String {
    format!("{:>3}:{:02}", seconds / 60, seconds % 60)
}

/// The CPU time of all children that have been waited for.
fn cpu_seconds() -> Result<u64> {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    Ok((usage.user_time() + usage.system_time())
        .num_seconds()
        .try_into()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_logs_do_not_displace_the_verdict() {
        let log = format!("# command\nFAIL boot: cause\n{}", "n1: line\n".repeat(500));
        assert!(run::tail(&from_verdict(&log).unwrap(), TAIL_LINES).starts_with("    FAIL boot"));
        assert_eq!(from_verdict("# command\nerror\n"), None);
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! The results of jobs, each under the hash of its inputs.
//!
//! The file has one line for each run of a job: its name, its key, the numbers of passed and failed
//! tests, and the wall and CPU seconds. Lines are only appended, so a job that passes on its second
//! run still shows its first, and the files of two machines can be concatenated.

use std::fs::File;
use std::io::Read;
use std::io::Write;
use std::path::Path;

use anyhow::Result;

use super::job::Job;
use crate::report::Tally;

/// The result of one run of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Outcome {
    pub(super) tally: Tally,
    pub(super) wall_s: u64,
    pub(super) cpu_s: u64,
}

impl Outcome {
    pub(super) fn is_passed(self) -> bool {
        self.tally.failed == 0
    }
}

/// All recorded results.
#[derive(Debug)]
pub(super) struct Record {
    file: File,
    lines: Vec<(String, u64, Outcome)>,
}

impl Record {
    pub(super) fn open(path: &Path) -> Result<Record> {
        let mut file = File::options()
            .read(true)
            .append(true)
            .create(true)
            .open(path)?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let lines = String::from_utf8_lossy(&bytes)
            .lines()
            .filter_map(parse)
            .collect();
        Ok(Record { file, lines })
    }

    /// The runs of a job with its present inputs, the oldest first.
    pub(super) fn runs(&self, job: &Job) -> Vec<Outcome> {
        let lines = self
            .lines
            .iter()
            .filter(|(name, key, _)| *name == job.name && *key == job.key);
        lines.map(|(.., outcome)| *outcome).collect()
    }

    /// Whether the job's last run failed, whatever its inputs were.
    pub(super) fn has_failed(&self, job: &Job) -> bool {
        let last = self.lines.iter().rfind(|(name, ..)| *name == job.name);
        last.is_some_and(|(.., outcome)| !outcome.is_passed())
    }

    pub(super) fn add(&mut self, job: &Job, outcome: Outcome) -> Result<()> {
        let (Job { name, key, .. }, Tally { passed, failed }) = (job, outcome.tally);
        let Outcome { wall_s, cpu_s, .. } = outcome;
        // The line begins a new one even if a full disk has cut the last one short.
        let line = format!("\n{name} {key:016x} {passed} {failed} {wall_s}s {cpu_s}s");
        self.lines.push((name.clone(), *key, outcome));
        Ok(self.file.write_all(line.as_bytes())?)
    }
}

/// A damaged line counts as no run.
fn parse(line: &str) -> Option<(String, u64, Outcome)> {
    let [name, key, passed, failed, wall, cpu] = Vec::from_iter(line.split(' '))[..] else {
        return None;
    };
    let (passed, failed) = (passed.parse().ok()?, failed.parse().ok()?);
    let outcome = Outcome {
        tally: Tally { passed, failed },
        wall_s: wall.strip_suffix('s')?.parse().ok()?,
        cpu_s: cpu.strip_suffix('s')?.parse().ok()?,
    };
    Some((name.to_owned(), u64::from_str_radix(key, 16).ok()?, outcome))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_belongs_to_the_inputs_of_a_job_and_of_its_builds() {
        let path = std::env::temp_dir().join(format!("xtask-record-{}", std::process::id()));
        let job = |source| Job::new("gfs2", "run").after(&Job::new("build:a", "").reading(source));
        let [failed, passed] = [false, true].map(|is_passed| Outcome {
            tally: Tally::of_output("", is_passed),
            wall_s: 70,
            cpu_s: 30,
        });
        let record = || Record::open(&path).unwrap();
        record().add(&job("old"), failed).unwrap();
        write!(record().file, "\ngfs2 {:016x} 1 0 70s 3", job("old").key).unwrap();
        assert!(record().has_failed(&job("new")));
        record().add(&job("old"), passed).unwrap();
        assert_eq!(record().runs(&job("old")), [failed, passed]);
        assert_eq!(record().runs(&job("new")), []);
        assert!(!record().has_failed(&job("new")));
        std::fs::remove_file(&path).unwrap();
    }
}

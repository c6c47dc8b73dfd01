// SPDX-License-Identifier: GPL-2.0-only
//! Decides which job starts next.
//!
//! Jobs with a load share the processors as far as their loads fit. Beside them, one job for each
//! processor runs at idle priority, and uses the time in which they wait.

use std::collections::BTreeSet;

use super::job::Job;

/// The jobs of a run that have not ended.
#[derive(Debug)]
pub(super) struct Queue<'a> {
    processors: u32,
    waiting: Vec<&'a Job>,
    running: Vec<&'a Job>,
    urgent: BTreeSet<&'a str>,
    passed: BTreeSet<&'a str>,
}

impl<'a> Queue<'a> {
    /// Queues the wanted jobs with the builds that they need. Urgent ones start first, then builds.
    pub(super) fn new(
        jobs: &'a [Job],
        processors: u32,
        is_wanted: impl Fn(&Job) -> bool,
        is_urgent: impl Fn(&Job) -> bool,
    ) -> Self {
        let (wanted, urgent) = (with_needs(jobs, is_wanted), with_needs(jobs, is_urgent));
        let mut waiting = Vec::from_iter(jobs.iter().filter(|job| wanted.contains(&*job.name)));
        waiting.sort_by_key(|job| (!urgent.contains(&*job.name), !job.is_build()));
        Queue {
            processors,
            waiting,
            running: Vec::new(),
            urgent,
            passed: BTreeSet::new(),
        }
    }

    /// Takes a job that can start now.
    pub(super) fn start(&mut self) -> Option<&'a Job> {
        let capacity = 100 * self.processors;
        let used: u32 = self.running.iter().filter_map(|job| job.load).sum();
        let mut free = capacity.saturating_sub(used);
        let idle = self.running.iter().filter(|job| job.load.is_none()).count();
        let index = self.waiting.iter().position(|job| match job.load {
            _ if job
                .needs
                .iter()
                .any(|it| !self.passed.contains(it.as_str())) =>
            {
                false
            }
            None => idle < self.processors as usize,
            Some(load) if load.min(capacity) <= free => true,
            Some(_) => {
                // Smaller jobs must not starve an urgent one.
                if self.urgent.contains(&*job.name) {
                    free = 0;
                }
                false
            }
        })?;
        let job = self.waiting.remove(index);
        self.running.push(job);
        Some(job)
    }

    pub(super) fn end(&mut self, job: &'a Job, is_passed: bool) {
        self.running.retain(|it| it.name != job.name);
        self.passed.extend(is_passed.then_some(&*job.name));
    }

    /// The jobs that have not started. Once nothing runs, each of them needs a failed build.
    pub(super) fn waiting(&self) -> &[&'a Job] {
        &self.waiting
    }
}

/// The names of the chosen jobs and of all that they need. A job comes after its needs in `jobs`.
fn with_needs(jobs: &[Job], is_chosen: impl Fn(&Job) -> bool) -> BTreeSet<&str> {
    let mut names = BTreeSet::new();
    for job in jobs.iter().rev() {
        if is_chosen(job) || names.contains(&*job.name) {
            names.extend(job.needs.iter().chain([&job.name]).map(String::as_str));
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    fn started<'a>(queue: &mut Queue<'a>) -> Vec<&'a str> {
        std::iter::from_fn(|| queue.start())
            .map(|job| &*job.name)
            .collect()
    }

    #[test]
    fn loads_share_the_processors_and_idle_jobs_run_beside_them() {
        let loaded = [("a", 150), ("alone", 400), ("b", 100), ("c", 50)];
        let mut jobs = loaded
            .map(|(name, load)| Job::new(name, "").with_load(load))
            .to_vec();
        jobs.extend(["x", "y", "z"].map(|name| Job::new(name, "")));
        let mut queue = Queue::new(&jobs, 2, |_| true, |_| false);
        assert_eq!(started(&mut queue), ["a", "c", "x", "y"]);
        queue.end(&jobs[0], false);
        queue.end(&jobs[3], true);
        assert_eq!(started(&mut queue), ["alone"]);

        let mut queue = Queue::new(
            &jobs,
            2,
            |_| true,
            |job| job.matches("a*") || job.matches("z"),
        );
        assert_eq!(started(&mut queue), ["a", "z", "x"]);
    }

    #[test]
    fn only_needed_builds_run_and_a_failed_one_blocks_its_tests() {
        let module = Job::new("build:module", "");
        let payload = Job::new("build:payload", "").after(&module);
        let test = Job::new("test", "").after(&payload);
        let jobs = [module, payload, test, Job::new("build:other", "")];
        let mut queue = Queue::new(&jobs, 2, |job| !job.is_build(), |_| false);
        assert_eq!(started(&mut queue), ["build:module"]);
        queue.end(&jobs[0], true);
        assert_eq!(started(&mut queue), ["build:payload"]);
        queue.end(&jobs[1], false);
        assert!(started(&mut queue).is_empty());
        assert_eq!(queue.waiting()[0].name, "test");
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! A thread of normal priority for work that can block: files, user lookups and calls to fenced.

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::MutexGuard;
use std::sync::PoisonError;
use std::thread::Thread;

use cmand_client::Member;
use groupd_core::Cluster;
use groupd_core::LocalFiles;

use crate::Options;
use crate::corosync_conf;
use crate::uidgid;

/// All memory is locked, so the default of 2 MiB would stay resident.
pub(crate) const STACK_BYTES: usize = 512 * 1024;

#[derive(Debug)]
pub(crate) enum Job {
    Generate(Cluster),
    Load(Cluster),
    Fence(Member, String),
}

#[derive(Debug)]
pub(crate) enum Done {
    Loaded(LocalFiles),
    Fenced(bool),
}

/// Not channels: their receiver spins during a send, which starves the sender of a real-time
/// thread on one processor.
#[derive(Debug, Default)]
struct Queues {
    jobs: VecDeque<Job>,
    results: Vec<Done>,
}

fn locked(queues: &Mutex<Queues>) -> MutexGuard<'_, Queues> {
    queues.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Debug)]
pub(crate) struct Worker {
    queues: Arc<Mutex<Queues>>,
    thread: Thread,
}

impl Worker {
    pub(crate) fn start(options: Options) -> io::Result<Self> {
        let queues = Arc::default();
        let shared = Arc::clone(&queues);
        let builder = std::thread::Builder::new()
            .name("worker".to_owned())
            .stack_size(STACK_BYTES);
        let thread = builder
            .spawn(move || work(&options, &shared))?
            .thread()
            .clone();
        Ok(Self { queues, thread })
    }

    /// Queues a job, in place of a waiting job of the same kind.
    pub(crate) fn submit(&self, job: Job) {
        let jobs = &mut locked(&self.queues).jobs;
        jobs.retain(|other| std::mem::discriminant(other) != std::mem::discriminant(&job));
        jobs.push_back(job);
        self.thread.unpark();
    }

    /// The results so far. They wake nobody; the event loop runs several times a second anyway.
    pub(crate) fn results(&self) -> Vec<Done> {
        std::mem::take(&mut locked(&self.queues).results)
    }
}

fn work(options: &Options, queues: &Mutex<Queues>) {
    let finish = |done| locked(queues).results.push(done);
    loop {
        let job = locked(queues).jobs.pop_front();
        match job {
            None => std::thread::park(),
            Some(Job::Generate(cluster)) => generate(options, &cluster),
            Some(Job::Load(cluster)) => finish(Done::Loaded(load(options, &cluster))),
            Some(Job::Fence(member, reason)) => {
                finish(Done::Fenced(fence(options, member, &reason)))
            }
        }
    }
}

pub(crate) fn generate(options: &Options, cluster: &Cluster) {
    if let Some(path) = &options.corosync_conf
        && let Err(error) = corosync_conf::write(path, cluster)
    {
        tracing::warn!(%error, "cannot write {}; pcs and crm may show old nodes", path.display());
    }
}

pub(crate) fn load(options: &Options, cluster: &Cluster) -> LocalFiles {
    let mut files = uidgid::read(Path::new(uidgid::DIRECTORY));
    if let Some(path) = &options.corosync_conf
        && !corosync_conf::is_current(path, cluster)
    {
        let path = path.display();
        files.error = Some(format!(
            "changes to {path} have no effect; use `cman_tool config push`"
        ));
    }
    if let Some(error) = &files.error {
        tracing::warn!("{error}");
    }
    files
}

fn fence(options: &Options, member: Member, reason: &str) -> bool {
    let (node, boot_id) = (member.node, Some(member.boot));
    let reason: String = reason.escape_default().take(100).collect();
    let reason = format!("killed through libcfg: {reason}");
    tracing::info!(%node, reason, "asking fenced to fence a node");
    let request = fenced_client::Request::Fence {
        node,
        boot_id,
        reason,
    };
    let result = fenced_client::call(&options.fenced, &request);
    result
        .inspect_err(|error| tracing::warn!(%node, %error, "cannot kill a node"))
        .is_ok()
}

// SPDX-License-Identifier: GPL-2.0-only
//! The daemon's side of the storage helper. The process starts with the first job that needs it.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::path::PathBuf;
use std::process::ExitCode;
use std::process::Stdio;
use std::time::Duration;

use storage_core::Input;
use storage_core::Key;
use storage_core::Scheme;
use storage_core::disk::Answer;
use storage_core::disk::Command;
use storage_core::disk::Error;
use storage_core::disk::Job;
use storage_core::disk::Survey;
use storage_io::helper::Reply;
use storage_io::helper::Request;
use tokio::io::AsyncBufReadExt;
use tokio::io::AsyncWriteExt;
use tokio::io::BufReader;
use tokio::sync::mpsc;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::mpsc::UnboundedSender;

/// The first argument of the helper. The second is its lock file.
const ARGUMENT: &str = "--storage-helper";

/// The first argument of a process that checks LUNs once. The second is the scheme that lists them.
const CHECK_ARGUMENT: &str = "--storage-check";

/// A slower check has no result, so that a hung disk does not block a change of the configuration.
const CHECK_LIMIT: Duration = Duration::from_secs(5);

/// This is the running release, even after a package upgrade.
const PROGRAM: &str = "/proc/self/exe";

/// The pause before a failed helper is replaced.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// Runs the helper, if this process was started as one.
pub(crate) fn serve_if_asked() -> Option<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    let (mode, value) = (arguments.next()?, arguments.next()?);
    let result = match mode.to_str()? {
        ARGUMENT => storage_io::helper::serve(value.as_ref()).map_err(|it| it.to_string()),
        CHECK_ARGUMENT => storage_io::admin::check(&serde_json::from_str(value.to_str()?).ok()?),
        _ => return None,
    };
    Some(u8::from(result.inspect_err(|it| eprintln!("{it}")).is_err()).into())
}

/// Why the cluster could not use one of the listed LUNs.
pub(crate) async fn objection(scheme: &Scheme) -> Option<String> {
    let mut command = tokio::process::Command::new(PROGRAM);
    command
        .arg(CHECK_ARGUMENT)
        .arg(serde_json::to_string(scheme).ok()?)
        .kill_on_drop(true);
    let output = tokio::time::timeout(CHECK_LIMIT, command.output())
        .await
        .ok()?
        .ok()?;
    (output.status.code() == Some(1)).then(|| String::from_utf8_lossy(&output.stderr).trim().into())
}

/// The core has at most two jobs for each path, which bounds the queues.
#[derive(Debug)]
pub(crate) struct Helper {
    lock: PathBuf,
    requests: Option<UnboundedSender<Request>>,
    replies: (UnboundedSender<Reply>, UnboundedReceiver<Reply>),
    has_changed: bool,
}

impl Helper {
    pub(crate) fn new(lock: PathBuf) -> Self {
        Self {
            lock,
            requests: None,
            replies: mpsc::unbounded_channel(),
            has_changed: false,
        }
    }

    pub(crate) fn start(&mut self, id: u64, job: Job, decided_at: fenced_core::Instant) {
        match &job {
            Job::Survey(scope) if scope.listed.is_none() && !storage_io::has_users() => {
                return drop(
                    self.replies
                        .0
                        .send(Reply::Done(id, Ok(Answer::Survey(Survey::default())))),
                );
            }
            Job::Command(path, Command::Register(key)) => {
                tracing::info!(path = path.name, %key, "registering")
            }
            Job::Command(path, Command::Reserve(..)) => {
                tracing::info!(path = path.name, "reserving")
            }
            Job::Command(path, Command::Preempt(_, key, _)) if *key != Key::UNUSED => {
                tracing::info!(path = path.name, %key, "preempting")
            }
            Job::Survey(_) | Job::Command(..) | Job::Multipath(..) => {}
        }
        let requests = self.requests.get_or_insert_with(|| {
            let (sender, requests) = mpsc::unbounded_channel();
            tokio::spawn(supervise(
                self.lock.clone(),
                requests,
                self.replies.0.clone(),
            ));
            sender
        });
        drop(requests.send(Request {
            id,
            job,
            decided_at: Duration::from_millis(decided_at.0),
        }));
    }

    /// Waits for results, and returns all that have arrived. Safe to cancel.
    pub(crate) async fn next(&mut self) -> Input {
        if std::mem::take(&mut self.has_changed) {
            return Input::Changed;
        }
        let (mut replies, mut done) = (Vec::new(), Vec::new());
        self.replies.1.recv_many(&mut replies, usize::MAX).await;
        for reply in replies {
            match reply {
                Reply::Done(id, outcome) => done.push((id, outcome)),
                Reply::Changed => self.has_changed = true,
            }
        }
        Input::Done(done)
    }
}

async fn supervise(
    lock: PathBuf,
    mut requests: UnboundedReceiver<Request>,
    replies: UnboundedSender<Reply>,
) {
    let mut open = BTreeSet::new();
    while let Err(error) = converse(&lock, &mut requests, &replies, &mut open).await {
        tracing::error!(%error, "the storage helper has failed; restarting it");
        tokio::time::sleep(RESTART_PAUSE).await;
    }
}

/// Runs one helper until it fails or the daemon exits. `open` has the unanswered jobs.
async fn converse(
    lock: &Path,
    requests: &mut UnboundedReceiver<Request>,
    replies: &UnboundedSender<Reply>,
    open: &mut BTreeSet<u64>,
) -> io::Result<()> {
    let mut command = tokio::process::Command::new(PROGRAM);
    command
        .arg0("fenced-storage")
        .arg(ARGUMENT)
        .arg(lock)
        .env("PATH", fence_agent::search_path());
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let (mut input, output) = child
        .stdin
        .take()
        .zip(child.stdout.take())
        .expect("both are piped");
    let (mut lines, ended) = (BufReader::new(output).lines(), io::ErrorKind::UnexpectedEof);
    // The first line shows that no registration of an earlier helper is still running.
    lines.next_line().await?.ok_or(ended)?;
    for id in std::mem::take(open) {
        drop(replies.send(Reply::Done(
            id,
            Err(Error::Failed("the storage helper has failed".to_owned())),
        )));
    }
    loop {
        tokio::select! {
            request = requests.recv() => {
                let Some(request) = request else { return Ok(()) };
                open.insert(request.id);
                input.write_all((serde_json::to_string(&request)? + "\n").as_bytes()).await?;
            }
            line = lines.next_line() => {
                let reply = serde_json::from_str(&line?.ok_or(ended)?)?;
                if let Reply::Done(id, _) = &reply {
                    open.remove(id);
                }
                drop(replies.send(reply));
            }
        }
    }
}

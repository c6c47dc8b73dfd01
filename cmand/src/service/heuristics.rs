// SPDX-License-Identifier: GPL-2.0-only
//! Runs the operator's program that delays a request to the witness.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::process::ExitStatus;
use std::process::Stdio;
use std::time::Duration;
use std::time::Instant;

use cluster_rt::log;
use cluster_rt::realtime;
use nix::sys::signal::Signal;
use nix::sys::signal::killpg;
use nix::unistd::Pid;
use tokio::sync::oneshot;

/// The pause after a failed run.
const RETRY: Duration = Duration::from_millis(500);

/// How often a running program is checked.
const POLL: Duration = Duration::from_millis(5);

/// Repeats a program until it succeeds. Dropping this kills the program.
pub(super) struct Heuristics {
    passed: oneshot::Receiver<()>,
    deadline: Instant,
}

impl Heuristics {
    /// `None` if there is no program.
    pub(super) fn start(words: &[String], timeout: Duration) -> Option<Self> {
        let (program, arguments) = words.split_first()?;
        let mut command = Command::new(program);
        command.args(arguments).process_group(0);
        command.env_clear().env("PATH", fence_device::search_path());
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let (sender, passed) = oneshot::channel();
        // The program must not inherit real-time priority, and loading it may block on storage.
        let thread = std::thread::Builder::new().name("heuristics".to_owned());
        if let Err(error) = thread.spawn(move || repeat(command, sender)) {
            tracing::warn!(%error, "cannot start a thread; skipping the heuristics");
        }
        let deadline = Instant::now() + timeout;
        Some(Self { passed, deadline })
    }

    /// Waits for a success or the timeout. Safe to cancel.
    pub(super) async fn wait(&mut self) {
        let passed = tokio::time::timeout_at(self.deadline.into(), &mut self.passed);
        if passed.await.is_err() {
            tracing::warn!("the heuristics did not succeed in time; asking the witness anyway");
        }
    }
}

fn repeat(mut command: Command, passed: oneshot::Sender<()>) {
    realtime::leave();
    while !passed.is_closed() {
        let reason = match run(&mut command, || passed.is_closed()) {
            Ok(status) if status.success() => return passed.send(()).unwrap_or_default(),
            Ok(status) => status.to_string(),
            Err(error) => error.to_string(),
        };
        if log::is_due("failed heuristics", "") {
            tracing::warn!(reason, "the heuristics failed");
        }
        std::thread::sleep(RETRY);
    }
}

fn run(command: &mut Command, is_cancelled: impl Fn() -> bool) -> std::io::Result<ExitStatus> {
    let mut child = command.spawn()?;
    while !is_cancelled() {
        if let Some(status) = child.try_wait()? {
            return Ok(status);
        }
        std::thread::sleep(POLL);
    }
    // This fails only if the program has left its process group.
    let _ = killpg(Pid::from_raw(child.id().cast_signed()), Signal::SIGKILL);
    child.kill()?;
    child.wait()
}

// SPDX-License-Identifier: GPL-2.0-only
//! A child process with captured output.

use std::fs;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::path::PathBuf;
use std::process::Child;
use std::process::Command;
use std::process::ExitStatus;
use std::process::Stdio;

use nix::sys::signal::Signal;
use nix::sys::wait::WaitPidFlag;
use nix::unistd::Pid;
use tempfile::NamedTempFile;
use tempfile::TempPath;

use crate::wait_until;

/// Dropping it kills the process.
#[derive(Debug)]
pub struct Process {
    /// Its standard input is a pipe.
    pub child: Child,
    log: PathBuf,
    temporary: Option<TempPath>,
}

impl Process {
    /// Starts a process, whose output is printed if the test fails.
    pub fn start(command: &mut Command) -> Self {
        let log = NamedTempFile::new()
            .expect("a temporary file")
            .into_temp_path();
        let mut process = Self::logged(command, &log);
        process.temporary = Some(log);
        process
    }

    /// Starts a process that appends its output to a file.
    pub fn logged(command: &mut Command, log: &Path) -> Self {
        let open = || {
            File::options()
                .create(true)
                .append(true)
                .open(log)
                .expect("a writable log")
        };
        let child = command
            .stdin(Stdio::piped())
            .stdout(open())
            .stderr(open())
            .spawn();
        Self {
            child: child.unwrap_or_else(|error| panic!("{command:?}: {error}")),
            log: log.to_owned(),
            temporary: None,
        }
    }

    /// The output so far.
    #[must_use]
    pub fn output(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Waits until the output contains `text`.
    #[track_caller]
    pub fn prints(&self, text: &str) -> &Self {
        wait_until(text, || self.output().contains(text));
        self
    }

    /// Writes a line to its standard input.
    pub fn types(&self, line: &str) -> &Self {
        let mut input = self.child.stdin.as_ref().expect("an open input");
        writeln!(input, "{line}").expect("the process reads its input");
        self
    }

    /// Sends a signal. `SIGSTOP` has taken effect when this returns.
    pub fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.child.id().cast_signed());
        nix::sys::signal::kill(pid, signal).expect("the process is not reaped");
        if signal == Signal::SIGSTOP {
            let flags = WaitPidFlag::WSTOPPED | WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT;
            nix::sys::wait::waitid(nix::sys::wait::Id::Pid(pid), flags).expect("it is a child");
        }
    }

    /// The exit status, if it has exited.
    pub fn status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("it is a child")
    }

    /// Waits for the exit, and returns its code unless a signal has caused it.
    #[track_caller]
    pub fn wait(&mut self) -> Option<i32> {
        wait_until("the exit", || self.status().is_some());
        self.status()?.code()
    }

    /// Waits for this exit code, and returns the output.
    #[track_caller]
    pub fn exits(mut self, code: i32) -> String {
        assert_eq!(self.wait(), Some(code), "{}", self.output());
        self.output()
    }

    /// Kills the process, and waits for it.
    pub fn kill(&mut self) {
        // It may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() && self.temporary.is_some() {
            eprintln!("{}", self.output());
        }
    }
}

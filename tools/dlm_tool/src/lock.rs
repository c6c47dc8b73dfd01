// SPDX-License-Identifier: GPL-2.0-only
//! `dlm_tool lock`: flock(1) for the cluster.
//!
//! As with flock, the command inherits the lock's open file. A separate process watches quorum,
//! so nothing depends on the wrapper's life.

mod processes;
mod relay;
mod watcher;

use std::ffi::OsString;
use std::io::Write;
use std::mem::ManuallyDrop;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;
use std::time::Instant;

use clap::Args;
use conclave::Error;
use conclave::Guard;
use conclave::Lockspace;
use conclave::Mode;
use conclave::Options;
use conclave::Token;
use nix::fcntl::FcntlArg;

use self::watcher::Watcher;

// Exit statuses from sysexits.h, as flock uses them.
pub(crate) const USAGE: u8 = 64;
const NO_INPUT: u8 = 66;
const UNAVAILABLE: u8 = 69;
const OS_ERROR: u8 = 71;
const TEMPORARY: u8 = 75;

const TOKEN_VARIABLE: &str = "CONCLAVE_TOKEN";
/// How long `--nonblock` waits for the cluster's answers.
const ANSWER_TIME: Duration = Duration::from_secs(5);
/// The least time for the token, so that a grant just before the timeout is not wasted.
const TOKEN_TIME: Duration = Duration::from_secs(1);
const QUORUM_RETRY: Duration = Duration::from_millis(100);
/// Shell scripts redirect, and so close, the descriptors below this one.
const INHERITED_FD_MIN: i32 = 10;

#[derive(Debug, Args)]
#[command(
    args_override_self = true,
    next_display_order = 10,
    after_help = "With an exclusive lock, the command finds its fencing token in \
                  CONCLAVE_TOKEN.\n\n\
                  Exit status: that of the command; 1 lock in use; 64 usage error; 66 cannot open \
                  the lockspace; 69 cannot run the command; 71 system error; 75 no quorum, no \
                  token, or lock lost."
)]
pub(crate) struct Lock {
    /// Take a shared lock (PR)
    #[arg(short, long, overrides_with = "exclusive")]
    shared: bool,
    /// Take an exclusive lock (EX); this is the default
    #[arg(short = 'x', long, visible_short_alias = 'e')]
    exclusive: bool,
    /// Fail if the lock is in use
    #[arg(short, long, aliases = ["nb", "nonblocking"])]
    nonblock: bool,
    /// Wait at most this long; 0 means --nonblock
    // As a primary name, -w would also take a value in `dlm_tool -w lockdebug`.
    #[arg(long, visible_short_alias = 'w', visible_alias = "wait", value_name = "SECONDS",
          value_parser = parse_seconds)]
    timeout: Option<Duration>,
    /// Exit status if the lock is in use
    #[arg(short = 'E', long, value_name = "NUMBER", default_value_t = 1)]
    conflict_exit_code: u8,
    /// Do not let the command and its children inherit the lock
    #[arg(short = 'o', long)]
    close: bool,
    /// Replace this process with the command, and do not watch quorum
    #[arg(short = 'F', long, conflicts_with_all = ["close", "grace", "signal", "kill_after"])]
    no_fork: bool,
    /// Run this string with the shell
    #[arg(
        short = 'c',
        long = "command",
        value_name = "STRING",
        conflicts_with = "command"
    )]
    script: Option<OsString>,
    /// Report the waiting time, or why the lock was not taken
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    policy: watcher::Policy,
    #[arg(short, long, alias = "fcntl", hide = true, num_args = 0, default_missing_value = "",
          value_parser = refuse)]
    unlock: Option<String>,
    /// Lockspace name
    lockspace: String,
    /// Lock name, of at most 64 bytes
    name: OsString,
    /// The command and its arguments
    #[arg(trailing_var_arg = true, required_unless_present = "script")]
    command: Vec<OsString>,
}

fn refuse(_: &str) -> Result<String, &'static str> {
    Err("--unlock and --fcntl apply only to files; a cluster lock ends with its command")
}

fn parse_seconds(text: &str) -> Result<Duration, &'static str> {
    let seconds = text.parse().ok();
    let duration = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    duration.ok_or("not a number of seconds, such as 10 or 0.5")
}

fn say(message: impl std::fmt::Display) {
    cluster_cli::tell(&format!("dlm_tool: {message}\n"));
}

/// Prints a message, and returns the exit status.
fn fail(status: u8, message: impl std::fmt::Display) -> u8 {
    say(message);
    status
}

fn unsupervised(error: std::io::Error) -> u8 {
    fail(OS_ERROR, format!("cannot supervise the command: {error}"))
}

/// Returns only if the command cannot be run.
fn exec(mut command: Command) -> u8 {
    let error = command.exec();
    let program = command.get_program().display();
    fail(UNAVAILABLE, format!("cannot run {program}: {error}"))
}

fn with_token(mut command: Command, token: Option<Token>) -> Command {
    // An outer `dlm_tool lock` may have set the variable for another lock.
    command.env_remove(TOKEN_VARIABLE);
    command.envs(token.map(|token| (TOKEN_VARIABLE, token.to_string())));
    command
}

impl Lock {
    /// Returns the exit status.
    pub(crate) fn run(&self) -> u8 {
        let name = std::env::args_os().next().unwrap_or_default();
        if name == watcher::NAME {
            return watcher::run(&self.lockspace, &self.policy);
        } else if name == watcher::STARTER {
            let mut command = self.command();
            return watcher::register(&mut command).map_or_else(unsupervised, |()| exec(command));
        }
        let start = Instant::now();
        match self.acquire(start) {
            Ok((guard, token)) => {
                let seconds = start.elapsed().as_secs_f64();
                self.report(&format!("getting the lock took {seconds:.6} seconds"));
                // Never unlocked: the lock ends with the last process that has its file open.
                let status = self.execute(&ManuallyDrop::new(guard), token);
                status.unwrap_or_else(unsupervised)
            }
            Err(error) => self.explain(&error),
        }
    }

    fn is_nonblocking(&self) -> bool {
        self.nonblock || self.timeout == Some(Duration::ZERO)
    }

    fn acquire(&self, start: Instant) -> conclave::Result<(Guard, Option<Token>)> {
        // On the in-tree module, closing a stopped lockspace would delay the error message.
        let lockspace = ManuallyDrop::new(Lockspace::open(&self.lockspace)?);
        let mode = if self.shared {
            Mode::ProtectedRead
        } else {
            Mode::Exclusive
        };
        let (options, limit) = match self.is_nonblocking() {
            true => (Options::new(mode).no_queue(), Some(ANSWER_TIME)),
            false => (Options::new(mode), self.timeout),
        };
        let left = || limit.map(|limit| limit.saturating_sub(start.elapsed()));
        let attempt = || {
            let guard = lockspace.lock(self.name.as_bytes(), options, left());
            lockspace.check()?;
            let guard = guard?;
            let token = token(&guard, left().map(|left| left.max(TOKEN_TIME)))?;
            Ok((guard, token))
        };
        let may_retry = || !self.is_nonblocking() && left() != Some(Duration::ZERO);
        let notice = std::sync::Once::new();
        loop {
            match attempt() {
                Err(Error::NoQuorum) if may_retry() => {
                    notice.call_once(|| say("waiting for quorum"));
                    std::thread::sleep(QUORUM_RETRY);
                }
                result => return result,
            }
        }
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the enum is not exhaustive")]
    fn explain(&self, error: &Error) -> u8 {
        match error {
            Error::Timeout if self.is_nonblocking() => fail(
                TEMPORARY,
                "the lockspace does not answer; `dlm_tool ls` shows what it waits for",
            ),
            Error::Timeout | Error::WouldBlock => {
                if self.verbose {
                    say(error);
                }
                self.conflict_exit_code
            }
            Error::InvalidName { .. } => fail(USAGE, error),
            Error::NoLockspace { .. } | Error::Permission { .. } => fail(NO_INPUT, error),
            Error::System { .. } | Error::TooManyLocks => fail(OS_ERROR, error),
            _ => fail(TEMPORARY, error),
        }
    }

    fn report(&self, message: &str) {
        if self.verbose {
            let _ = writeln!(std::io::stdout(), "dlm_tool: {message}");
        }
    }

    fn command(&self) -> Command {
        let shell = std::env::var_os("SHELL").filter(|shell| !shell.is_empty());
        let words = match &self.script {
            Some(script) => &vec![
                shell.unwrap_or("/bin/sh".into()),
                "-c".into(),
                script.clone(),
            ],
            None => &self.command,
        };
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]);
        command
    }

    fn execute(&self, guard: &Guard, token: Option<Token>) -> std::io::Result<u8> {
        let command = self.command();
        self.report(&format!("executing {}", command.get_program().display()));
        if !self.close {
            nix::fcntl::fcntl(guard, FcntlArg::F_DUPFD(INHERITED_FD_MIN))?;
        }
        if self.no_fork {
            return Ok(exec(with_token(command, token)));
        }
        Watcher::start(guard)?.run_command(token, &self.policy)
    }
}

/// The token, or `None` for a shared lock or in a cluster without cmand.
fn token(guard: &Guard, timeout: Option<Duration>) -> conclave::Result<Option<Token>> {
    if guard.mode() != Mode::Exclusive {
        return Ok(None);
    }
    match guard.token(timeout) {
        Err(Error::NoDaemon { .. }) => guard.check().map(|()| None),
        Err(Error::Timeout) => Err(Error::NoToken {
            reason: "cmand did not answer in time; check `cman_tool status`".into(),
        }),
        result => result.map(Some),
    }
}

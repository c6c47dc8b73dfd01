// SPDX-License-Identifier: GPL-2.0-only
//! `dlm_tool lock`: flock(1) for the cluster.
//!
//! The process that the caller starts is the `wrapper`. It starts the `watcher`, which takes the
//! lock, runs the command and supervises it, so nothing depends on the wrapper's life. As with
//! flock, the command inherits the lock's open file.

mod acquisition;
mod channel;
mod descendants;
mod nesting;
mod relay;
mod watcher;
mod wrapper;

use std::ffi::OsString;
use std::io::Write;
use std::mem::ManuallyDrop;
use std::os::fd::AsFd;
use std::os::fd::RawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;
use std::time::Instant;

use clap::Args;
use conclave::Error;
use conclave::Guard;
use conclave::Mode;
use nix::fcntl::FcntlArg;

use self::acquisition::Acquisition;
use self::descendants::Policy;
use self::nesting::Nesting;

// Exit statuses from sysexits.h, as flock uses them.
pub(crate) const USAGE: u8 = 64;
const NO_INPUT: u8 = 66;
const UNAVAILABLE: u8 = 69;
const OS_ERROR: u8 = 71;
const TEMPORARY: u8 = 75;

const TOKEN_VARIABLE: &str = "CONCLAVE_TOKEN";
/// The first argument of the watcher, and of the process that becomes the command.
const WATCHER: &str = "dlm_tool-watcher";
const STARTER: &str = "dlm_tool-starter";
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
                  answer, no token, deadlock, or lock lost."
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
    /// Longest wait for other holders; 0 means -n
    // As a primary name, -w would also take a value in `dlm_tool -w lockdebug`.
    #[arg(long, visible_short_alias = 'w', visible_alias = "wait", value_name = "SECONDS",
          value_parser = parse_seconds)]
    timeout: Option<Duration>,
    /// With -n or -w, wait this long for a recovery or for quorum [default: 50, for a recovery]
    #[arg(long, value_name = "SECONDS", value_parser = parse_seconds)]
    settle: Option<Duration>,
    /// Do not run the command without a fencing token
    #[arg(long, conflicts_with = "shared")]
    require_token: bool,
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
    policy: Policy,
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

fn this_program_as(name: &str) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0(name).args(std::env::args_os().skip(1));
    command
}

/// A copy of a descriptor that the command inherits.
fn inheritable(fd: impl AsFd) -> nix::Result<RawFd> {
    nix::fcntl::fcntl(fd, FcntlArg::F_DUPFD(INHERITED_FD_MIN))
}

/// A granted lock, and the command's environment. `None` removes a variable.
struct Held {
    /// Never unlocked: the lock ends with the last process that has its file open.
    guard: ManuallyDrop<Guard>,
    /// The command's descriptor of the lock.
    copy: Option<RawFd>,
    variables: Vec<(&'static str, Option<String>)>,
}

impl Held {
    fn prepare(&self, mut command: Command) -> Command {
        for (name, value) in &self.variables {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command
    }
}

impl Lock {
    /// Returns the exit status.
    pub(crate) fn run(&self) -> u8 {
        let name = std::env::args_os().next().unwrap_or_default();
        let status = if name == WATCHER {
            watcher::run(&self.policy, || self.acquire())
        } else if name == STARTER {
            watcher::release(self.command()).map(exec)
        } else if self.no_fork {
            let run = |held: Held| exec(held.prepare(self.command()));
            Ok(self.acquire().map_or_else(|status| status, run))
        } else {
            wrapper::run(&self.policy)
        };
        status.unwrap_or_else(unsupervised)
    }

    /// Takes the lock, or explains the failure and returns the exit status.
    fn acquire(&self) -> Result<Held, u8> {
        let acquisition = Acquisition {
            name: self.name.as_bytes(),
            mode: match self.shared {
                true => Mode::ProtectedRead,
                false => Mode::Exclusive,
            },
            busy_after: self.nonblock.then_some(Duration::ZERO).or(self.timeout),
            settle: self.settle,
            needs_token: self.require_token,
            nesting: Nesting::inherited(),
            start: Instant::now(),
        };
        let acquired = acquisition.run(&self.lockspace);
        let (guard, token) = acquired.map_err(|error| self.explain(&error))?;
        let seconds = acquisition.start.elapsed().as_secs_f64();
        self.report(&format!("getting the lock took {seconds:.6} seconds"));
        self.report(&format!(
            "executing {}",
            self.command().get_program().display()
        ));
        // An outer `dlm_tool lock` may have set the token for another lock.
        let mut variables = vec![(TOKEN_VARIABLE, token.map(|token| token.to_string()))];
        // With --close, a nested request need not delay the release of this lock.
        let copy = (!self.close).then(|| inheritable(&guard)).transpose();
        let copy = copy.map_err(|errno| unsupervised(errno.into()))?;
        let owners = copy.map(|fd| acquisition.nesting.for_command(fd));
        variables.extend(owners.map(|owners| (nesting::VARIABLE, Some(owners))));
        Ok(Held {
            guard: ManuallyDrop::new(guard),
            copy,
            variables,
        })
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the enum is not exhaustive")]
    fn explain(&self, error: &Error) -> u8 {
        match error {
            Error::Timeout => fail(
                TEMPORARY,
                "the lockspace does not answer; `dlm_tool ls` shows what it waits for",
            ),
            Error::WouldBlock => {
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
}

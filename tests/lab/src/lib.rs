// SPDX-License-Identifier: GPL-2.0-only
//! Runs the real programs for tests. Every function panics if the lab itself fails.

mod home;
mod process;
mod programs;

use std::io::Write;
use std::process::Command;
use std::time::Duration;
use std::time::Instant;

pub use home::Home;
pub use home::command;
pub use process::Process;
pub use programs::built;
pub use programs::built_in_workspace;

/// A wait that takes longer has hung, even on a loaded host.
pub const LIMIT: Duration = Duration::from_secs(60);

const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// Polls a condition for up to [`LIMIT`].
///
/// Most checks start a tool, so a long wait at a fixed short interval would occupy a processor. The
/// pauses add at most a quarter to such a wait.
#[track_caller]
pub fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let start = Instant::now();
    while !holds() {
        assert!(start.elapsed() < LIMIT, "timeout waiting for {what}");
        std::thread::sleep((start.elapsed() / 4).clamp(PAUSE_MIN, PAUSE_MAX));
    }
}

/// `unshare` with these flags, and with a user namespace unless this is root.
#[must_use]
pub fn unshare(flags: &str) -> Command {
    let mut command = Command::new("unshare");
    command.args(flags.split(' '));
    command.args((!nix::unistd::geteuid().is_root()).then_some("-r"));
    command
}

/// Whether this user may create network namespaces. If not, reports that a test is skipped.
#[must_use]
pub fn has_namespaces() -> bool {
    let works = nix::unistd::geteuid().is_root()
        || unshare("-n")
            .arg("true")
            .status()
            .is_ok_and(|it| it.success());
    if !works {
        // Unlike `eprintln!`, this is not captured by the test harness.
        let _ = writeln!(std::io::stderr(), "SKIPPED: a test needs user namespaces");
    }
    works
}

/// Makes `wrapper`, such as `nsenter`, run `command`.
#[must_use]
pub fn wrap(mut wrapper: Command, command: &Command) -> Command {
    wrapper.arg(command.get_program()).args(command.get_args());
    wrapper.current_dir(command.get_current_dir().unwrap_or(".".as_ref()));
    wrapper
}

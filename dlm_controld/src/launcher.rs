// SPDX-License-Identifier: GPL-2.0-only
//! Starts the daemon for callers that expect the stock one, which detaches.
//!
//! `ocf:pacemaker:controld` runs `dlm_controld -s 0`, and then waits for the daemon itself. Under
//! systemd, the unit is started, so that the daemon has its watchdog, its sandbox and fenced.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::process::ExitCode;
use std::process::Stdio;

use cluster_rt::config;
use cluster_rt::config::stock_dlm;
use cluster_rt::exit;

const PROGRAM: &str = "dlm_controld";

/// Pacemaker sets this variable for an agent, whose `args` may be empty.
const AGENT: &str = "OCF_RESOURCE_INSTANCE";

/// Returns `None` if the command line is not one of the stock daemon.
pub(crate) fn run() -> Option<ExitCode> {
    let arguments = std::env::args_os().skip(1);
    let arguments = Vec::from_iter(arguments.map(|it| it.to_string_lossy().into_owned()));
    let is_stock = match arguments.first() {
        Some(first) => stock_dlm::is_option(first),
        None => std::env::var_os(AGENT).is_some(),
    };
    is_stock.then(|| launch(&Vec::from_iter(arguments.iter().map(String::as_str))))
}

fn launch(arguments: &[&str]) -> ExitCode {
    let config = match config::load(Path::new(config::PATH)) {
        Ok(config) => config,
        Err(error) => return exit::report(PROGRAM, &error, exit::CONFIG),
    };
    let invocation = match stock_dlm::check_arguments(arguments, &config) {
        Ok(invocation) => invocation,
        Err(error) => return exit::report(PROGRAM, &std::io::Error::other(error), exit::USAGE),
    };
    for warning in invocation.warnings {
        exit::report(PROGRAM, &std::io::Error::other(warning), exit::OK);
    }
    match start(invocation.is_foreground) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let error = std::io::Error::other(format!("cannot start the daemon: {error}"));
            exit::report(PROGRAM, &error, exit::FAILED)
        }
    }
}

fn start(is_foreground: bool) -> std::io::Result<()> {
    let mut daemon = Command::new(std::env::current_exe()?);
    daemon.env_remove(AGENT);
    if is_foreground {
        return Err(daemon.exec());
    }
    if Path::new("/run/systemd/system").is_dir() {
        let start = ["start", "dlm_controld.service"];
        return Err(Command::new("systemctl").args(start).exec());
    }
    // Pacemaker waits until the agent's output is closed.
    daemon
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    daemon.current_dir("/").process_group(0).spawn().map(drop)
}

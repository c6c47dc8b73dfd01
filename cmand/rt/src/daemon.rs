// SPDX-License-Identifier: GPL-2.0-only
//! Startup and exit of a daemon that runs on a single-threaded tokio runtime.

use std::error::Error;
use std::process::ExitCode;

use tracing::Level;

use crate::exit;
use crate::log;
use crate::log::Log;
use crate::notify::Manager;
use crate::signals;
use crate::signals::Signals;

/// An exit status, and the error to print.
pub type Failure = (u8, Box<dyn Error>);

/// Sets up signals, the log and systemd notification, and runs `serve`. Call this before any
/// thread starts, so that all threads inherit the signal mask.
pub fn run(
    program: &str,
    debug: bool,
    serve: impl AsyncFnOnce(Log, Signals, Manager) -> Result<(), Failure>,
) -> ExitCode {
    let end = signals::block().and_then(|blocked| {
        let log = log::init(if debug { Level::DEBUG } else { Level::INFO });
        let manager = Manager::of_this_process()?;
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().build()?;
        let signals = runtime.block_on(async { blocked.listen() })?;
        let end = runtime.block_on(serve(log.clone(), signals, manager));
        // A blocked task must not delay the exit.
        runtime.shutdown_background();
        log.flush();
        Ok(end)
    });
    match end {
        Ok(Ok(())) => ExitCode::SUCCESS,
        Ok(Err((status, error))) => exit::report(program, &*error, status),
        Err(error) => exit::report(program, &error, exit::FAILED),
    }
}

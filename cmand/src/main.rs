// SPDX-License-Identifier: GPL-2.0-only
//! Entry point of cmand, the membership daemon: parses the command line, sets up signals and
//! logging, calls [`cmand::run`] and maps its result to an exit status. The same program also runs
//! as the helper process that sends death notices ([`last_words`]).

use std::process::ExitCode;

use clap::Parser;
use cluster_rt::exit;
use cluster_rt::log;
use cluster_rt::signals;
use cmand::last_words;

fn main() -> ExitCode {
    if last_words::are_wanted() {
        return last_words::run();
    }
    let args = cmand::Args::parse();
    if let Err(error) = args.check() {
        error.exit();
    }
    let blocked = match signals::block() {
        Ok(blocked) => blocked,
        Err(error) => return exit::report("cmand", &error, exit::FAILED),
    };
    let level = if args.debug {
        tracing::Level::DEBUG
    } else {
        tracing::Level::INFO
    };
    let log = log::init(level);
    log::abort_on_panic(&log);
    let result = cmand::run(&args, &log, blocked);
    log.flush();
    match result {
        Ok(()) => ExitCode::from(exit::OK),
        Err(error) => exit::report("cmand", &error, error.status()),
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool agent`: serves one request of another cman_tool, as root on a node.

mod checks;
mod daemons;
pub(crate) mod facts;
mod fencing;
pub(crate) mod files;
mod interfaces;
mod links;
mod obstacles;
mod secrets;
mod units;
mod volumes;

use std::io::BufRead;
use std::io::Write;
use std::sync::mpsc;
use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use cluster_admin::Held;
use cluster_admin::request::FAILURE;
use cluster_admin::request::REPLY;
use cluster_admin::request::Request;
use cluster_cli::Advise;
use cluster_cli::Failure;
use cluster_rt::exit;
use cluster_rt::files::open_lock;
use cluster_rt::stand_in;
use cluster_rt::text::printable_source;
use serde::Deserialize;
use serde_json::Value;
use serde_json::to_value;

use crate::corosync::start;
use crate::corosync::with_write_back;
use crate::options::Options;

/// An agent releases what it holds when its caller has been silent for this long. sshd may take
/// hours to notice that the caller's machine has failed.
pub(crate) const HOLD_LIMIT: Duration = Duration::from_secs(60);

const COMMAND_LOCK: &str = "/run/cman_tool.lock";
const FILES_LOCK: &str = "/run/cman_tool.files.lock";

pub(crate) fn run(options: &Options, out: &mut impl Write) -> Result<u8> {
    stand_in::refuse("the node's files and units")?;
    let mut held = None;
    let reply = serve(options, &mut held).map_err(|error| Failure::of(&error));
    if let Err(failure) = &reply {
        let json = serde_json::to_string(failure)?;
        writeln!(out, "\n{FAILURE}{}", printable_source(&json))?;
    }
    let reply = reply.map_err(|failure| failure.to_string());
    let json = serde_json::to_string(&reply)?;
    writeln!(out, "\n{REPLY}{}", printable_source(&json))?;
    if held.is_some() {
        wait_for_caller();
    }
    Ok(exit::OK)
}

/// Returns when the caller has closed the input, or has stopped sending lines.
fn wait_for_caller() {
    let (sender, lines) = mpsc::channel();
    std::thread::spawn(move || {
        let mut input = std::io::stdin().lock().lines().map_while(Result::ok);
        input.try_for_each(|line| sender.send(line))
    });
    while lines.recv_timeout(HOLD_LIMIT).is_ok() {}
}

fn serve(options: &Options, held: &mut Option<Held>) -> Result<Value> {
    let mut input = serde_json::Deserializer::from_reader(std::io::stdin().lock());
    // The parser's message could quote a secret.
    let request = Request::deserialize(&mut input)
        .ok()
        .context("unknown request")
        .advise("install the same release on all nodes")?;
    ensure!(nix::unistd::geteuid().is_root(), "run this command as root");
    Ok(match request {
        Request::Inspect => to_value(facts::gather(options)?),
        Request::Obstacles => to_value(obstacles::find()),
        Request::Lock => {
            let lock = open_lock(COMMAND_LOCK.as_ref())?;
            if lock.try_lock().is_ok() {
                *held = Some(Box::new(lock));
            }
            to_value(held.is_some())
        }
        Request::Fetch(paths) => to_value(files::fetch(&paths)?),
        Request::Install { files, .. } => {
            let lock = open_lock(FILES_LOCK.as_ref()).context(FILES_LOCK)?;
            lock.lock().context(FILES_LOCK)?;
            to_value(with_write_back(options, || files::install(&files))?)
        }
        Request::Forget => {
            start::forget_state()?;
            to_value(secrets::delete(
                cmand_config::PATH.as_ref(),
                cmand_config::KEY_FILE.as_ref(),
            )?)
        }
        Request::Units { verb, units } => to_value(units::control(&verb, &units)?),
        Request::Wait {
            members,
            fencing,
            limit_s,
        } => to_value(daemons::wait(options, &members, &fencing, limit_s)?),
        Request::Push { base, steps } => to_value(with_write_back(options, || {
            daemons::push(options, &base, &steps)
        })?),
        Request::DropVotes => to_value(crate::expected::remove(options, false)?),
        Request::Fence { node } => to_value(daemons::fence(options, node)?),
        Request::StartWithout { peer } => to_value(daemons::start_without(options, peer)?),
        Request::PillDisk {
            path,
            nodes,
            create_s,
        } => to_value(files::prepare_disk(&path, &nodes, create_s)?),
        Request::Check {
            text,
            running,
            tests_hooks,
        } => to_value(checks::check(options, &text, &running, tests_hooks)?),
        Request::CheckStart { text } => to_value(checks::check_start(&text)?),
        Request::TrySecrets {
            text,
            file,
            targets,
        } => to_value(fencing::try_secrets(options, text, &file, &targets)?),
        Request::Probe { text, peers } => to_value(links::probe(&text, &peers)?),
        Request::TestDlmPort {
            text,
            peers,
            listen,
        } => to_value(links::test_dlm_ports(&text, &peers, listen)?),
        Request::Listen { text } => {
            *held = Some(Box::new(links::listen(&text)?));
            Ok(Value::Null)
        }
    }?)
}

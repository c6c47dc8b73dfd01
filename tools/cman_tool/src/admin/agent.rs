// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool agent`: serves one request of another cman_tool, as root on a node.

use std::io::Write;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use cluster_rt::exit;
use serde_json::Value;
use serde_json::to_value;

use super::apply;
use super::facts::Facts;
use super::files;
use super::request::REPLY;
use super::request::Request;
use super::units;
use crate::Options;
use crate::corosync::start;
use crate::verify::links;
use crate::verify::node;

pub(crate) fn run(options: &Options, out: &mut impl Write) -> Result<u8> {
    let reply = serve(options).map_err(|error| format!("{error:#}"));
    writeln!(out, "\n{REPLY}{}", serde_json::to_string(&reply)?)?;
    Ok(exit::OK)
}

fn serve(options: &Options) -> Result<Value> {
    // The parser's message could quote a secret.
    let request = serde_json::from_reader(std::io::stdin().lock()).ok();
    let request = request.context("unknown request; install the same release on all nodes")?;
    ensure!(nix::unistd::geteuid().is_root(), "run this command as root");
    Ok(match request {
        Request::Inspect => to_value(Facts::gather(options)?),
        Request::Fetch(paths) => to_value(files::fetch(&paths)?),
        Request::Install { files, may_replace } => to_value(files::install(&files, may_replace)?),
        Request::Forget => to_value(start::forget()?),
        Request::Units { verb, units } => to_value(units::control(&verb, &units)?),
        Request::Wait { members, fencing } => to_value(apply::wait(options, &members, &fencing)?),
        Request::Push { base, steps } => to_value(apply::push(options, &base, steps)?),
        Request::DropVotes => to_value(crate::expected::remove(options, false)?),
        Request::PillDisk {
            path,
            nodes,
            create_s,
        } => to_value(files::prepare_disk(&path, &nodes, create_s)?),
        Request::Check {
            text,
            running,
            tests_hooks,
        } => to_value(node::check(options, &text, &running, tests_hooks)?),
        Request::CheckStart { text } => to_value(node::check_start(&text)?),
        Request::Probe { text, peers } => to_value(links::probe(&text, &peers)?),
        Request::Knock { text, peers } => to_value(links::knock(&text, &peers)?),
    }?)
}

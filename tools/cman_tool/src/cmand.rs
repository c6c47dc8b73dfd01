// SPDX-License-Identifier: GPL-2.0-only
//! Requests to this node's cmand, through its control socket.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::bail;
use cluster_cli::Failure;
use cluster_observe::Setup;
use cluster_rt::client::CallError;
use cluster_rt::daemons::Daemon;
use cmand_client::Node;
use cmand_client::Reply;
use cmand_client::Request;
use cmand_client::Status;
use cmand_client::health::Health;

use crate::options::Options;

/// Sends a request whose reply has no data.
pub(crate) fn execute(options: &Options, request: &Request) -> anyhow::Result<()> {
    let Reply::Done = ask(options, request)? else {
        return wrong_answer();
    };
    Ok(())
}

pub(crate) fn ask(options: &Options, request: &Request) -> anyhow::Result<Reply> {
    let limit = Duration::from_secs(options.timeout);
    let is_vote = matches!(
        request,
        Request::PushConfig { .. } | Request::RotateKey { .. }
    );
    match cmand_client::call_within(&options.socket, limit, request) {
        Err(CallError::NoAnswer { .. }) if is_vote => bail!(
            "the members did not finish voting within {} s, so the change is withdrawn. It had \
             begun, and takes effect if every member had already voted for it: `cman_tool status` \
             shows the result. To wait longer, repeat the command with --timeout",
            options.timeout
        ),
        reply => Ok(reply?),
    }
}

pub(crate) fn status(options: &Options) -> anyhow::Result<Status> {
    let Reply::Status(status) = ask(options, &Request::Status)? else {
        return wrong_answer();
    };
    Ok(*status)
}

pub(crate) fn nodes(options: &Options) -> anyhow::Result<Vec<Node>> {
    let Reply::Nodes(nodes) = ask(options, &Request::Nodes)? else {
        return wrong_answer();
    };
    Ok(nodes)
}

pub(crate) fn health(options: &Options) -> anyhow::Result<Health> {
    let Reply::Health(health) = ask(options, &Request::Health)? else {
        return wrong_answer();
    };
    Ok(*health)
}

/// Replaces the general advice to start cmand with the command that works on this machine.
pub(crate) fn advise_start(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref() {
        Some(CallError::NotRunning { path, .. }) if path == cmand_client::SOCKET => {
            let advice = Setup::of_machine().how_to_start(Daemon::Cmand);
            Failure::new("cmand is not running").next(advice).into()
        }
        Some(_) | None => error,
    }
}

/// The socket of another daemon: those of a node are in one directory.
pub(crate) fn beside(options: &Options, daemon: &str) -> PathBuf {
    options.socket.with_file_name(format!("{daemon}.sock"))
}

pub(crate) fn wrong_answer<T>() -> anyhow::Result<T> {
    bail!("the reply of cmand does not fit the request; finish this node's upgrade")
}

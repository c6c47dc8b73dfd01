// SPDX-License-Identifier: GPL-2.0-only
//! libdlmcontrol's second socket, as far as `dlmc_run_start` and `dlmc_run_check` use it.
//!
//! | Call | Request | Answer |
//! |---|---|---|
//! | start | header (`data`: node or 0), command line | header (`data`: 0 or -errno, `name`: id) |
//! | check | header (`name`: id) | header, status word |
//!
//! A task for each connection parses the requests, and the daemon's loop decides them. A client
//! that is not root is disconnected at once.

use std::io;

use cluster_rt::listener::Socket;
use dlm_controld_core::Node;
use dlm_controld_core::NodeId;
use dlm_controld_core::node::Output;
use dlm_controld_core::runs::RunError;
use dlm_controld_core::runs::Targets;
use nix::errno::Errno;
use tokio::io::AsyncReadExt;
use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use tokio::sync::oneshot;

use super::HEADER_LEN;
use super::Question;
use super::answer;
use super::refused;

/// Name of the socket, in the abstract space.
pub(crate) const NAME: &str = "dlmc_sock";

const RUN_START: u32 = 15;
const RUN_CHECK: u32 = 16;
const RELOAD_CONFIG: u32 = 18;
const SET_CONFIG: u32 = 19;

/// Bytes of the command line, with its padding.
const COMMAND_LEN: usize = 1024;

/// Flag of a start: the asking node does not run the command.
const START_NODE_NONE: u32 = 1;

/// Flag of a check: forget the run if it has ended.
const CHECK_CLEAR: u32 = 1;
/// Flag of a check: forget the run in any case.
const CHECK_CANCEL: u32 = 2;

const STATUS_WAITING: u32 = 1;
const STATUS_DONE: u32 = 2;
const STATUS_FAILED: u32 = 4;

/// The kernel makes a new UUID for each read of this file.
const UUID: &str = "/proc/sys/kernel/random/uuid";

#[derive(Debug)]
enum Asked {
    Start { line: String, targets: Targets },
    Check { flags: u32 },
}

/// A client's request, and the way back to it.
#[derive(Debug)]
pub(crate) struct Request {
    id: String,
    asked: Asked,
    reply: oneshot::Sender<Vec<u8>>,
}

impl Request {
    /// Lets the core decide, and answers the client.
    pub(crate) fn serve(self, core: &mut Node, fx: &mut Vec<Output>) {
        let id = &self.id;
        let bytes = match self.asked {
            Asked::Start { line, targets } => {
                let result = start(core, id, &line, targets, fx);
                answer(RUN_START, 0, id, result, &[])
            }
            Asked::Check { flags } => {
                let status = check(core, id, flags);
                answer(RUN_CHECK, 0, id, 0, &status.to_ne_bytes())
            }
        };
        // The client may have gone.
        let _ = self.reply.send(bytes);
    }
}

fn start(core: &mut Node, id: &str, line: &str, targets: Targets, fx: &mut Vec<Output>) -> i32 {
    let Err(error) = core.start_run(id, line, targets, fx) else {
        tracing::info!(run = id, command = line, "asking nodes to run a command");
        return 0;
    };
    tracing::warn!(command = line, %error, "cannot run a command on other nodes");
    refused(match error {
        RunError::Command(_) => Errno::EINVAL,
        RunError::NotJoined => Errno::EOPNOTSUPP,
        RunError::Absent(_) => Errno::EHOSTDOWN,
    })
}

fn check(core: &mut Node, id: &str, flags: u32) -> u32 {
    // The library ignores an errno here, and lvmlockd asks again until it sees STATUS_DONE.
    let Some(progress) = core.lockspaces().run_progress(id) else {
        return STATUS_DONE | STATUS_FAILED;
    };
    let (is_done, has_failed) = (progress.waiting.is_empty(), !progress.failed.is_empty());
    if is_done && has_failed {
        let nodes: Vec<u32> = progress.failed.iter().map(|node| node.0).collect();
        tracing::error!(
            run = id,
            ?nodes,
            "a command failed; see the logs of those nodes"
        );
    }
    if flags & CHECK_CANCEL != 0 || is_done && flags & CHECK_CLEAR != 0 {
        core.forget_run(id);
    }
    let state = if is_done { STATUS_DONE } else { STATUS_WAITING };
    state | if has_failed { STATUS_FAILED } else { 0 }
}

/// Reads a request and the id of its run. `None`: the request is not supported.
async fn read(client: &mut UnixStream) -> io::Result<Option<(String, Asked)>> {
    let mut header = [0; HEADER_LEN];
    client.read_exact(&mut header).await?;
    let Some(question) = Question::read(&header) else {
        return Ok(None);
    };
    let flags = question.flags;
    match question.command {
        RUN_START => {
            let mut line = [0; COMMAND_LEN];
            client.read_exact(&mut line).await?;
            let line = line.split(|byte| *byte == 0).next().unwrap_or_default();
            let line = String::from_utf8_lossy(line).into_owned();
            let targets = Targets {
                only: (question.data != 0).then_some(NodeId(question.data.cast_unsigned())),
                own: flags & START_NODE_NONE == 0,
            };
            let id = std::fs::read_to_string(UUID)?.trim().to_owned();
            Ok(Some((id, Asked::Start { line, targets })))
        }
        RUN_CHECK => Ok(Some((question.name, Asked::Check { flags }))),
        // The library reads no answer to these, so only the log can refuse them.
        RELOAD_CONFIG | SET_CONFIG => {
            if question.command == SET_CONFIG {
                // Otherwise the client would get SIGPIPE.
                client.read_exact(&mut [0; COMMAND_LEN]).await?;
            }
            tracing::warn!(
                "ignoring a libdlmcontrol request to change settings; edit [dlm] in cluster.toml, \
                 and run `cman_tool config push`"
            );
            Ok(None)
        }
        command => {
            tracing::warn!(
                command,
                "ignoring an unsupported libdlmcontrol request; if it was to confirm that a node \
                 is off, run `fence_tool ack`"
            );
            Ok(None)
        }
    }
}

/// Serves a connection until it ends: a check that waits is repeated on the same connection.
async fn serve(mut client: UnixStream, daemon: mpsc::Sender<Request>) -> io::Result<()> {
    while let Some((id, asked)) = read(&mut client).await? {
        let (reply, answer) = oneshot::channel();
        // If the daemon is exiting, the request is dropped and there is no answer.
        let _ = daemon.send(Request { id, asked, reply }).await;
        client
            .write_all(&answer.await.map_err(io::Error::other)?)
            .await?;
    }
    Ok(())
}

/// Passes the requests that the user `uid` makes on the abstract socket `name` to the daemon.
pub(crate) fn listen(name: &str, uid: u32, daemon: mpsc::Sender<Request>) {
    let runtime = tokio::runtime::Handle::current();
    let handle = move |client: Socket| {
        if client.peer().uid == uid
            && let Some(client) = client.into_privileged()
        {
            let daemon = daemon.clone();
            runtime.spawn(async move { serve(UnixStream::from_std(client)?, daemon).await });
        }
    };
    if let Err(error) = super::listen(name, handle) {
        let text = "cannot listen; lvmlockd cannot refresh volumes on other nodes";
        tracing::warn!(%error, socket = name, "{text}");
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Has this node's fenced validate the fencing of a candidate configuration, in the background.
//!
//! cmand runs no agent itself: it has real-time priority and a sandbox that agents are not made
//! for. Without a fenced that knows the request, it checks only that the agents are installed and
//! that their files of secrets can be read.

use std::path::Path;
use std::path::PathBuf;
use std::time::Duration;

use cluster_rt::client::CallError;
use cluster_rt::client::ServerFrame;
use cluster_rt::config;
use cmand_core::NodeId;
use cmand_core::agreement::Proposal;
use fence_agent::Plan;
use fenced_client::Finding;
use fenced_client::Reply;
use fenced_client::Request;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// How long fenced may take to answer. An agent has 15 seconds to print its metadata.
const ANSWER_LIMIT: Duration = Duration::from_secs(20);

/// When a cluster starts, how long to wait for a fenced that is started after cmand.
const START_LIMIT: Duration = Duration::from_secs(5);

/// How often to look for its socket meanwhile.
const START_INTERVAL: Duration = Duration::from_millis(100);

/// Why a file is validated.
#[derive(Debug)]
pub(super) enum Purpose {
    /// This node has to vote on it.
    Vote(Proposal),
    /// It is this node's file, and the cluster is starting with this older one on another node.
    /// Errors that both files have do not count.
    Start { older: String },
    /// It is this node's file, and a quorate member has offered its older one.
    Offer { from: NodeId, older: String },
}

/// The result of a validation.
#[derive(Debug)]
pub(super) struct Validated {
    pub(super) purpose: Purpose,
    /// The file that was validated.
    pub(super) text: String,
    /// The reason to refuse it.
    pub(super) result: Result<(), String>,
}

/// The validations under way.
#[derive(Debug)]
pub(super) struct Validator {
    fenced: PathBuf,
    sender: mpsc::UnboundedSender<Validated>,
    receiver: mpsc::UnboundedReceiver<Validated>,
}

impl Validator {
    /// `socket`: cmand's control socket. That of fenced is in the same directory.
    pub(super) fn new(socket: &Path) -> Self {
        let name = Path::new(fenced_client::SOCKET).file_name();
        let (sender, receiver) = mpsc::unbounded_channel();
        Self {
            fenced: socket.with_file_name(name.unwrap_or_default()),
            sender,
            receiver,
        }
    }

    /// Starts a validation. [`Self::next`] gives its result.
    pub(super) fn begin(&self, purpose: Purpose, text: String) {
        let (fenced, sender) = (self.fenced.clone(), self.sender.clone());
        tokio::spawn(async move {
            let errors = match &purpose {
                Purpose::Start { older } => new_errors(&fenced, &text, older).await,
                Purpose::Vote(_) | Purpose::Offer { .. } => errors(&fenced, &text).await,
            };
            let result = summary(&errors).map_or(Ok(()), Err);
            // Without a service the daemon is ending.
            let _ = sender.send(Validated {
                purpose,
                text,
                result,
            });
        });
    }

    /// Waits for the next result. Safe to cancel.
    pub(super) async fn next(&mut self) -> Option<Validated> {
        self.receiver.recv().await
    }
}

/// The errors of a file that an older file does not have.
async fn new_errors(fenced: &Path, text: &str, older: &str) -> Vec<Finding> {
    let has_fenced = config::parse(text)
        .is_ok_and(|config| config.fence.enabled && !config.fence_devices.is_empty());
    let deadline = Instant::now() + START_LIMIT;
    while has_fenced && Instant::now() < deadline && fenced_client::connect(fenced).await.is_err() {
        tokio::time::sleep(START_INTERVAL).await;
    }
    let (mut new, old) = tokio::join!(errors(fenced, text), errors(fenced, older));
    for old in old {
        if let Some(at) = new.iter().position(|new| new.message == old.message) {
            new.remove(at);
        }
    }
    new
}

async fn errors(fenced: &Path, text: &str) -> Vec<Finding> {
    match tokio::time::timeout(ANSWER_LIMIT, ask(fenced, text)).await {
        Ok(Ok(Reply::Validated(errors))) => errors,
        Ok(other) => {
            tracing::debug!(error = ?other.err(), "validating without fenced");
            errors_without_fenced(text)
        }
        Err(_) => {
            let message = "fenced does not answer; see `systemctl status fenced`".to_owned();
            vec![Finding { line: 0, message }]
        }
    }
}

async fn ask(fenced: &Path, text: &str) -> Result<Reply, CallError> {
    let (mut sender, mut receiver) = fenced_client::connect(fenced).await?;
    let text = text.to_owned();
    sender.send(&Request::Validate { text }).await?;
    loop {
        if let ServerFrame::Reply { reply, .. } = receiver.next().await? {
            return Ok(reply?);
        }
    }
}

fn errors_without_fenced(text: &str) -> Vec<Finding> {
    let finding = |line, message: &String| Finding {
        line,
        message: message.clone(),
    };
    match config::parse(text) {
        Ok(config) => {
            let mut plan = Plan::of_checker(&config);
            plan.find_agents();
            plan.errors()
                .map(|it| finding(it.line, &it.message))
                .collect()
        }
        Err(mistakes) => mistakes
            .iter()
            .map(|it| finding(it.line, &it.message))
            .collect(),
    }
}

/// The first error, and how many follow.
fn summary(errors: &[Finding]) -> Option<String> {
    let (Finding { line, message }, rest) = errors.split_first()?;
    let first = match line {
        0 => message.clone(),
        line => format!("line {line}: {message}"),
    };
    Some(match rest.len() {
        0 => first,
        more => format!("{first} (and {more} more)"),
    })
}

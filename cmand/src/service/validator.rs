// SPDX-License-Identifier: GPL-2.0-only
//! Has this node's fenced validate the fencing of a candidate configuration.
//!
//! cmand runs no agent itself: it has real-time priority and a sandbox that agents are not made
//! for. Without a fenced that knows the request, it checks only that the agents are installed and
//! that their files of secrets can be read.

use std::path::Path;
use std::path::PathBuf;
use std::time::Duration;

use cluster_rt::client::CallError;
use cluster_rt::client::ServerFrame;
use cluster_rt::config::Config;
use cmand_core::changes::File;
use cmand_core::changes::Validation;
use fenced_client::Finding;
use fenced_client::Reply;
use fenced_client::Request;
use tokio::time::Instant;

/// How long fenced may take to answer. An agent has 15 seconds to print its metadata.
const ANSWER_LIMIT: Duration = Duration::from_secs(20);

/// When a cluster starts, how long to wait for a fenced that is started after cmand.
const START_LIMIT: Duration = Duration::from_secs(5);

/// How often to look for its socket meanwhile.
const START_INTERVAL: Duration = Duration::from_millis(100);

/// fenced's socket, which is in the same directory as cmand's.
pub(super) fn socket_beside(cmand: &Path) -> PathBuf {
    let name = Path::new(fenced_client::SOCKET).file_name();
    cmand.with_file_name(name.unwrap_or_default())
}

pub(super) async fn validate(fenced: &Path, validation: &Validation<Config>) -> Result<(), String> {
    let errors = match validation.baseline() {
        Some(older) => new_errors(fenced, &validation.file, older).await,
        None => errors(fenced, &validation.file).await,
    };
    summary(&errors).map_or(Ok(()), Err)
}

/// The errors of a file that an older file does not have.
async fn new_errors(fenced: &Path, file: &File<Config>, older: &File<Config>) -> Vec<Finding> {
    let has_fenced = file.settings.fence.enabled && !file.settings.fence_devices.is_empty();
    let deadline = Instant::now() + START_LIMIT;
    while has_fenced && Instant::now() < deadline && fenced_client::connect(fenced).await.is_err() {
        tokio::time::sleep(START_INTERVAL).await;
    }
    let (mut new, old) = tokio::join!(errors(fenced, file), errors(fenced, older));
    for old in old {
        if let Some(at) = new.iter().position(|new| new.message == old.message) {
            new.remove(at);
        }
    }
    new
}

async fn errors(fenced: &Path, file: &File<Config>) -> Vec<Finding> {
    match tokio::time::timeout(ANSWER_LIMIT, ask(fenced, &file.text)).await {
        Ok(Ok(Reply::Validated(errors))) => errors,
        Ok(other) => {
            tracing::debug!(error = ?other.err(), "validating without fenced");
            errors_without_fenced(&file.settings)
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

fn errors_without_fenced(config: &Config) -> Vec<Finding> {
    let secrets = fence_device::unreadable_secrets(config);
    let errors = secrets.chain(fence_device::missing_agents(config));
    let findings = errors.map(|error| Finding {
        line: error.line,
        message: error.message,
    });
    findings.collect()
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

// SPDX-License-Identifier: GPL-2.0-only
//! This node's own way to shared storage, where a fence device opens it when a node joins the
//! cluster: agents say so of their action `on` (`automatic`), as `fence_scsi` does.
//!
//! Rule: once in a boot for the same devices and options, and only while this node is a sound
//! member with a majority. A node that was cut off must never open its way again in the same boot,
//! whatever becomes of its daemons. So each attempt is announced in the fence domain, and begins
//! when this daemon hears that itself: a node that was stopped and fenced meanwhile is not heard by
//! the others, and hears nothing. No daemon can prevent a stop in the middle of the agent's run.
//! With another disk or key it has to be done again: an agent that finds no key of a node on a disk
//! says that the node is off, and it may write on.

use std::io::ErrorKind;
use std::path::Path;
use std::path::PathBuf;
use std::time::Duration;
use std::time::Instant;

use cluster_rt::files;
use fence_agent::Call;
use sha2::Digest;
use sha2::Sha256;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;

use crate::agent::Calls;
use crate::agent::Leave;
use crate::agent::Report;
use crate::agent::switch_on;

/// Pause after a failure, before the next attempt.
const PAUSE: Duration = Duration::from_secs(3);

/// The devices to be asked, and how far that is.
#[derive(Debug)]
pub(crate) struct Storage {
    calls: Vec<Call>,
    digest: Calls,
    /// Holds the digest of what was done in this boot: its directory is gone with the boot.
    mark: PathBuf,
    is_open: bool,
    task: Option<AbortHandle>,
    /// The attempt that was announced, by its number.
    announced: Option<(u64, Leave)>,
}

impl Storage {
    /// `calls`: those that open this node's way. `socket`: the daemon's, beside which the mark is.
    pub(crate) fn new(calls: Vec<Call>, socket: &Path) -> Self {
        let mut storage = Self {
            digest: digest(&[]),
            calls: Vec::new(),
            mark: socket.with_extension("storage"),
            is_open: true,
            task: None,
            announced: None,
        };
        storage.reconfigure(calls);
        storage
    }

    /// These calls open the way from now on.
    pub(crate) fn reconfigure(&mut self, calls: Vec<Call>) {
        let digest = digest(&calls);
        if digest != self.digest {
            self.stop();
            let is_done = || std::fs::read(&self.mark).is_ok_and(|done| done == digest);
            self.is_open = calls.is_empty() || is_done();
        }
        (self.calls, self.digest) = (calls, digest);
    }

    /// Whether there is nothing left to be done.
    pub(crate) fn is_open(&self) -> bool {
        self.is_open
    }

    /// Begins, goes on, or breaks off: `is_sound`: whether this node may have storage now.
    pub(crate) fn see_to(&mut self, is_sound: bool, sender: &mpsc::Sender<Report>) {
        if self.is_open {
            return;
        }
        if !is_sound {
            self.stop();
        } else if self.task.is_none() {
            // An interrupted attempt may undo the earlier unfencing.
            if let Err(error) = std::fs::remove_file(&self.mark)
                && error.kind() != ErrorKind::NotFound
            {
                let path = self.mark.display();
                tracing::warn!(
                    %path, %error,
                    "cannot remove the unfencing record; delete it, or a restarted fenced may \
                     skip unfencing"
                );
            }
            let calls = (self.calls.clone(), self.digest);
            let task = tokio::spawn(open(calls, sender.clone()));
            self.task = Some(task.abort_handle());
        }
    }

    /// Whether a report of these calls counts: what was said before they were broken off does not.
    pub(crate) fn awaits(&self, calls: &Calls) -> bool {
        self.task.is_some() && self.digest == *calls
    }

    /// An attempt waits until all fence daemons know of it, by this number.
    pub(crate) fn announce(&mut self, number: u64, leave: Leave) {
        self.announced = Some((number, leave));
    }

    /// All fence daemons know of attempt `number`: it begins, unless a later one was announced.
    pub(crate) fn let_begin(&mut self, number: u64) {
        let heard = Instant::now();
        if let Some((_, leave)) = self.announced.take_if(|(last, _)| *last == number) {
            leave.give(heard);
        }
    }

    /// All devices have done it.
    pub(crate) fn opened(&mut self) {
        self.task = None;
        self.is_open = true;
        if let Err(error) = files::replace(&self.mark, &self.digest, files::PRIVATE_FILE) {
            let path = self.mark.display();
            tracing::warn!(
                %path, %error,
                "cannot record the unfencing; fenced will repeat it after a restart"
            );
        }
    }

    fn stop(&mut self) {
        self.announced = None;
        if let Some(task) = self.task.take() {
            task.abort();
        }
    }
}

impl Drop for Storage {
    fn drop(&mut self) {
        self.stop();
    }
}

fn digest(calls: &[Call]) -> Calls {
    let mut hash = Sha256::new();
    for call in calls {
        for text in [&call.agent, &call.options.lines()] {
            hash.update(text.len().to_le_bytes());
            hash.update(text);
        }
    }
    hash.finalize().into()
}

async fn open((calls, digest): (Vec<Call>, Calls), sender: mpsc::Sender<Report>) {
    loop {
        let (leave, waiter) = Leave::new();
        let announce = Report::Open {
            calls: digest,
            leave,
        };
        if sender.send(announce).await.is_err() {
            return;
        }
        match waiter.wait().await {
            Some(true) => {}
            Some(false) => continue,
            // The daemon has broken this off.
            None => return,
        }
        let result = switch_on(&calls).await;
        let is_done = result.is_ok();
        // The daemon is gone when nobody receives this.
        let report = Report::Storage {
            calls: digest,
            result,
        };
        if sender.send(report).await.is_err() || is_done {
            return;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

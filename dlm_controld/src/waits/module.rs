// SPDX-License-Identifier: GPL-2.0-only
//! Answers the questions of a deadlock search from either kernel module. All calls block.

use std::error::Error;
use std::fs;
use std::io::Write;
use std::time::Instant;

use cluster_rt::events;
use cluster_rt::events::Event;
use cluster_rt::events::Kind;
use cluster_rt::log;
use dlm_client::Client;
use dlm_client::Lock;
use dlm_client::device;
use dlm_controld_core::deadlock;
use dlm_controld_core::deadlock::Epoch;

use super::local::Local;
use crate::kernel::configfs::has_recovered;

type Outcome<T> = Result<T, Box<dyn Error>>;

/// Answers one step of a search, in JSON.
pub(super) fn answer(local: &Local, question: &deadlock::Question, deadline: Instant) -> Vec<u8> {
    let mut module = Module {
        local,
        name: &question.lockspace,
        deadline,
        listed: None,
    };
    let answer = deadlock::answer(local.node, question, &mut module);
    if answer.as_ref().is_some_and(|answer| answer.truncated) {
        let reason = format!("more than {} locks are involved", deadlock::LOCKS_MAX);
        warn(module.name, &reason);
    }
    serde_json::to_vec(&answer).expect("an answer has no maps")
}

pub(super) fn warn(lockspace: &str, reason: &dyn std::fmt::Display) {
    if log::is_due("deadlock search", lockspace) {
        tracing::warn!(lockspace, %reason, "the deadlock search is incomplete");
    }
}

/// One lockspace of the loaded module, for the duration of one answer.
struct Module<'a> {
    local: &'a Local,
    name: &'a str,
    deadline: Instant,
    /// With the in-tree module: all locks, once they were read.
    listed: Option<Vec<Lock>>,
}

impl deadlock::Kernel for Module<'_> {
    fn epoch(&mut self) -> Option<Epoch> {
        let epoch = self.local.watched.borrow().epochs.get(self.name).cloned();
        epoch.filter(|_| !self.local.is_in_tree || has_recovered(self.name))
    }

    fn contended(&mut self) -> Option<Vec<Lock>> {
        self.logged(|this| match this.local.is_in_tree {
            true => Ok(this.list()?.to_vec()),
            false => {
                let contended = Client::open()?.contended(this.name)?;
                if contended.truncated {
                    warn(
                        this.name,
                        &"too many locks on contended resources to read all",
                    );
                }
                Ok(contended.locks)
            }
        })
    }

    fn locks(&mut self, ids: &[u32]) -> Option<Vec<Lock>> {
        let node = self.local.node.0;
        self.logged(|this| match this.local.is_in_tree {
            _ if ids.is_empty() => Ok(Vec::new()),
            true => {
                let own = this.list()?.iter().filter(|lock| lock.node == node);
                Ok(own
                    .filter(|lock| ids.contains(&lock.id))
                    .filter_map(with_process)
                    .collect())
            }
            false => Ok(Client::open()?.locks(this.name, ids)?),
        })
    }

    fn refuse(&mut self, lock: &Lock) {
        let refused = self.logged(|this| match this.local.is_in_tree {
            true => {
                let mut file = device::open(&this.device(), fs::File::options().write(true))?;
                // The device returns 0 for success, which `write_all` treats as an error.
                let _zero = file.write(&dlm_uapi::device::deadlock_request(lock.id))?;
                Ok(())
            }
            false => Ok(Client::open()?.refuse_deadlocked(this.name, lock.id, lock.stamp)?),
        });
        if refused.is_some() && log::is_due("deadlock victim", lock.pid) {
            tracing::warn!(
                lockspace = self.name,
                resource = %lock.resource.escape_ascii(),
                pid = lock.pid,
                waited_ms = lock.age_ms,
                "deadlock: failing a request with EDEADLK"
            );
            if log::is_due("deadlock event", self.name) {
                let text = format!("broke a deadlock in lockspace {}", self.name);
                events::publish(Event::new(Kind::Warning, text));
            }
        }
    }
}

impl Module<'_> {
    fn logged<T>(&mut self, call: impl FnOnce(&mut Self) -> Outcome<T>) -> Option<T> {
        call(self).inspect_err(|error| warn(self.name, error)).ok()
    }

    fn device(&self) -> String {
        format!("dlm_{}", self.name)
    }

    /// All locks of the in-tree module. It does not show which belong to programs, but only a
    /// program's lockspace has a device.
    fn list(&mut self) -> Outcome<&[Lock]> {
        if self.listed.is_none() && device::minor(&self.device()).is_ok() {
            self.listed = Some(self.local.list(self.name, self.deadline)?);
        }
        Ok(self.listed.as_deref().unwrap_or_default())
    }
}

/// Uses the requesting thread's process as the owner, since the in-tree module does not show the
/// open file. Returns `None` if the thread has exited and the lock has no transaction id.
fn with_process(lock: &Lock) -> Option<Lock> {
    let mut program = lock.program?;
    if program.xid == 0 {
        let status = fs::read(format!("/proc/{}/status", lock.pid)).ok()?;
        let status = String::from_utf8_lossy(&status);
        let process = status.lines().find_map(|line| line.strip_prefix("Tgid:"))?;
        program.file = process.trim().parse().ok()?;
    }
    Some(Lock {
        program: Some(program),
        ..*lock
    })
}

// SPDX-License-Identifier: GPL-2.0-only
//! The surroundings of one command: the machines, the operator and the common options.

use std::any::Any;
use std::net::IpAddr;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use serde::de::DeserializeOwned;
use serde_json::Value;
use witness_core::Enrolment;

use crate::request::Request;

/// Two commands meet at one of their locks even if a machine fails or is unreachable for one.
const LOCKS: usize = 2;

/// Enough for the same `init` on all nodes of a large cluster, one after the other.
const LOCK_LIMIT_S: u64 = 3600;

/// A machine to reach.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Host {
    /// The node's name.
    pub name: String,
    /// For a name that leads nowhere.
    pub address: Option<IpAddr>,
}

/// Keeps an agent running until it is dropped, or until this process ends.
pub type Held = Box<dyn Any>;

/// All that the commands need from outside. Errors do not name the host.
pub trait Machines {
    /// This machine's host name, and its active configuration or else its file.
    fn home(&self) -> Result<(String, String)>;
    /// Has a machine's agent serve a request.
    fn call(&self, host: &Host, request: &Request) -> Result<Value>;
    /// The same on several machines at once.
    fn call_each(&self, hosts: &[&Host], request: &Request) -> Vec<Result<Value>>;
    /// The same for a request whose effect lasts only while the agent runs.
    fn hold(&self, host: &Host, request: &Request) -> Result<(Value, Held)>;
    /// Enrols a cluster with the witness on a machine.
    fn enrol(&self, host: &Host, cluster: &str) -> Result<Enrolment>;
    /// The addresses of a name, except loopback ones.
    fn resolve(&self, name: &str) -> Vec<IpAddr>;
    /// A random cluster key.
    fn new_key(&self) -> Result<Vec<u8>>;
    /// Seconds since the epoch.
    fn time_s(&self) -> u64;
    /// Waits between two polls.
    fn pause(&self);
}

/// The person or script that runs the command.
pub trait Operator {
    /// Shows one line. It can quote another machine.
    fn tell(&self, line: &str);
    /// Asks whether to continue; `None` without a terminal.
    fn confirm(&self) -> Option<bool>;
}

/// One run of a command.
#[derive(Clone, Copy)]
pub struct Session<'a> {
    /// The way to the nodes.
    pub machines: &'a dyn Machines,
    /// Receives the progress.
    pub operator: &'a dyn Operator,
    /// Check and list the plan, but do not apply it.
    pub dry_run: bool,
    /// Take unsafe steps too, and do not ask about their cost.
    pub force: bool,
}

pub(crate) fn decode<R: DeserializeOwned>(reply: Result<Value>) -> Result<R> {
    // The parser's message could quote a secret.
    serde_json::from_value(reply?)
        .ok()
        .context("unknown reply; install the same release on all nodes")
}

impl Session<'_> {
    pub(crate) fn call<R: DeserializeOwned>(self, host: &Host, request: &Request) -> Result<R> {
        decode(self.machines.call(host, request)).with_context(|| host.name.clone())
    }

    /// Refuses a step with this danger, unless it is forced.
    pub fn refuse(self, danger: &str) -> Result<()> {
        ensure!(self.force, "{danger} (--force overrides this)");
        self.warn(danger);
        Ok(())
    }

    /// Warns of a step's cost, and on a terminal asks whether to continue.
    pub fn question(self, cost: &str) -> Result<()> {
        self.warn(cost);
        let goes_on = self.force || self.dry_run || self.operator.confirm() != Some(false);
        ensure!(goes_on, "nothing was changed");
        Ok(())
    }

    pub(crate) fn warn(self, text: &str) {
        self.operator.tell(&format!("warning: {text}"));
    }

    /// Excludes other commands, by a lock on the first machines that offer one.
    pub(crate) fn lock(self, mut hosts: Vec<Host>) -> Result<Vec<Held>> {
        hosts.sort();
        hosts.dedup_by(|one, other| one.name == other.name);
        let locks = hosts.iter().filter_map(|it| self.lock_one(it).transpose());
        locks.take(if self.dry_run { 0 } else { LOCKS }).collect()
    }

    /// `None` if the machine is unreachable, or has release 0.3.0.
    fn lock_one(self, host: &Host) -> Result<Option<Held>> {
        let (name, deadline) = (&host.name, self.machines.time_s() + LOCK_LIMIT_S);
        let mut notice = Some(format!(
            "wait for another cman_tool, which has the lock on {name}"
        ));
        while let Ok((is_taken, held)) = self.machines.hold(host, &Request::Lock) {
            if is_taken == true {
                return Ok(Some(held));
            }
            ensure!(
                self.machines.time_s() < deadline,
                "another cman_tool still has the lock on {name}"
            );
            notice.take().inspect(|it| self.operator.tell(it));
            self.machines.pause();
        }
        Ok(None)
    }
}

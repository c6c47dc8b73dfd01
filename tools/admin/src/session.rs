// SPDX-License-Identifier: GPL-2.0-only
//! The surroundings of one command: the machines, the operator and the common options.

use std::any::Any;
use std::net::IpAddr;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use cluster_cli::Advise;
use cluster_cli::Failure;
use cmand_client::NodeId;
use cmand_client::protocols::AGENT;
use cmand_client::protocols::TOO_OLD;
use serde::de::DeserializeOwned;
use serde_json::Value;
use witness_core::Enrolment;

use crate::facts::Facts;
use crate::request::Request;

/// Enough for the same `init` on all nodes of a large cluster, one after the other.
const LOCK_LIMIT_S: u64 = 3600;

/// A machine to reach.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Host {
    /// The node's name.
    pub name: String,
    /// For a name that does not resolve.
    pub address: Option<IpAddr>,
}

/// The machine on which the command runs.
#[derive(Debug)]
pub struct Home {
    /// The kernel's host name.
    pub host_name: String,
    /// The active configuration, or else the stored one.
    pub text: String,
    /// The nodes that cmand cannot reach. It is empty unless this node is quorate, because only
    /// then does cmand know that the fault is theirs.
    pub down: Vec<NodeId>,
}

/// Keeps an agent running until it is dropped, or until this process ends.
pub type Held = Box<dyn Any>;

/// All that the commands need from outside.
///
/// The error of a failed login names the host. The error of a request does not, because it may be
/// about another node.
pub trait Machines {
    /// Describes this machine.
    fn home(&self) -> Result<Home>;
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
    /// Waits between two polls. A login that has failed is not tried again before that.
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
        .context("unknown reply")
        .advise("install the same release on all nodes")
}

/// Refuses an agent below the minimum version, whose other fields need not be readable.
fn decode_facts(reply: Result<Value>) -> Result<Facts> {
    let reply = reply?;
    let version = reply["version"].as_u64().unwrap_or(0);
    ensure!(version >= AGENT.min.into(), "this machine {TOO_OLD}");
    decode(Ok(reply))
}

impl Session<'_> {
    pub(crate) fn call<R: DeserializeOwned>(self, host: &Host, request: &Request) -> Result<R> {
        decode(self.machines.call(host, request)).on_node(&host.name)
    }

    pub(crate) fn inspect_one(self, host: &Host) -> Result<Facts> {
        decode_facts(self.machines.call(host, &Request::Inspect)).on_node(&host.name)
    }

    /// The facts of these machines, in their order.
    pub(crate) fn inspect(self, hosts: &[Host]) -> Vec<Result<Facts>> {
        let replies = self
            .machines
            .call_each(&Vec::from_iter(hosts), &Request::Inspect);
        let replies = hosts.iter().zip(replies);
        replies
            .map(|(host, reply)| decode_facts(reply).on_node(&host.name))
            .collect()
    }

    /// Refuses a step with this danger, unless it is forced.
    pub fn refuse(self, mut danger: Failure) -> Result<()> {
        if self.force {
            self.warn(&danger.located_cause());
            return Ok(());
        }
        danger.next = Some(match danger.next {
            Some(next) => format!("{next} (--force overrides this check)"),
            None => "if you accept that, repeat the command with --force".to_owned(),
        });
        Err(danger.into())
    }

    /// Warns of a step's cost, and on a terminal asks whether to continue.
    pub fn question(self, cost: &str) -> Result<()> {
        self.warn(cost);
        let continues = self.force || self.dry_run || self.operator.confirm() != Some(false);
        ensure!(continues, "nothing was changed");
        Ok(())
    }

    /// Warns of a step's cost, and continues only with the consent of a person or of `--yes`.
    pub(crate) fn require_consent(self, cost: &str, has_consent: bool) -> Result<()> {
        self.warn(cost);
        ensure!(
            self.dry_run || has_consent || self.operator.confirm() == Some(true),
            Failure::new("nothing was changed").next("confirm on a terminal, or add --yes")
        );
        Ok(())
    }

    pub(crate) fn warn(self, text: &str) {
        self.operator.tell(&format!("warning: {text}"));
    }

    /// Excludes other commands from these machines. All commands lock in the order of the names, so
    /// two of them cannot deadlock.
    pub(crate) fn lock(self, mut hosts: Vec<Host>) -> Result<Vec<Held>> {
        if self.dry_run {
            return Ok(Vec::new());
        }
        hosts.sort();
        hosts.dedup_by(|one, other| one.name == other.name);
        let locks = hosts.iter().map(|host| self.lock_one(host));
        locks.filter_map(Result::transpose).collect()
    }

    /// `None` if the machine cannot even be inspected. Commands leave such a machine alone.
    fn lock_one(self, host: &Host) -> Result<Option<Held>> {
        let name = &host.name;
        let deadline = self.machines.time_s() + LOCK_LIMIT_S;
        let mut has_told = false;
        loop {
            let (is_taken, held) = match self.machines.hold(host, &Request::Lock) {
                Ok(reply) => reply,
                Err(_) if !self.can_inspect(host) => return Ok(None),
                Err(error) => return Err(error).on_node(name),
            };
            if is_taken == true {
                return Ok(Some(held));
            }
            ensure!(
                self.machines.time_s() < deadline,
                Failure::new(format!("another cman_tool still has the lock on {name}"))
                    .next("let that command finish, or interrupt it")
            );
            if !has_told {
                has_told = true;
                let notice = format!("waiting for another cman_tool, which has the lock on {name}");
                self.operator.tell(&notice);
            }
            self.machines.pause();
        }
    }

    fn can_inspect(self, host: &Host) -> bool {
        decode_facts(self.machines.call(host, &Request::Inspect)).is_ok()
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! The steps of a command. A dry run lists the same plan that a real run applies.

mod daemons;
mod gates;

use anyhow::Context;
use anyhow::Result;
use cluster_cli::Advise;
use cmand_client::NodeId;
use schemars::JsonSchema;
use serde::Serialize;

use self::daemons::Stopped;
use crate::Host;
use crate::Session;
use crate::cluster::Cluster;
use crate::machine::Machine;
use crate::machine::hosts;
use crate::machine::names;
use crate::request::Content;
use crate::request::File;
use crate::request::Request;
use crate::verify::Verification;

/// What a command did on the nodes.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub struct Progress {
    /// Whether the steps were only shown.
    pub dry_run: bool,
    /// The steps that changed something, in order. There are none if nothing was left to do.
    pub steps: Vec<String>,
    /// What the command chose, such as addresses and fence calls, and what is left to do.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// The configuration that a dry run of `init` would write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub configuration: Option<String>,
    /// The result of `verify` after the last step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verification: Option<Verification>,
    /// The state that the steps have reached, for people.
    #[serde(skip)]
    pub result: Option<String>,
    /// What is left to do. It is the last of the notes too.
    #[serde(skip)]
    pub next: Option<String>,
    /// Whether other nodes were down before the command, so that the verification has to fail.
    #[serde(skip)]
    pub lacks_nodes: bool,
    /// Whether a node was left out, so that the command must be repeated.
    #[serde(skip)]
    pub is_partial: bool,
}

impl Progress {
    /// The verification, if it says anything about the command's success.
    #[must_use]
    pub fn verdict(&self) -> Option<&Verification> {
        self.verification.as_ref().filter(|_| !self.lacks_nodes)
    }
}

enum Kind {
    /// A change, described in the imperative: "start cmand on n1".
    Change(String),
    /// A wait or a test that depends on the changes before it.
    Gate,
    /// A test that a dry run makes too.
    Check,
}

struct Step<'a> {
    kind: Kind,
    action: Box<dyn FnOnce() -> Result<()> + 'a>,
}

pub(crate) struct Plan<'a> {
    session: Session<'a>,
    steps: Vec<Step<'a>>,
    /// The daemons that the steps so far have stopped, although the facts say that they run.
    stopped: Vec<Stopped>,
    /// The nodes that the steps start.
    started: Vec<NodeId>,
    /// These become the fields of the same name in [`Progress`].
    pub(crate) notes: Vec<String>,
    pub(crate) configuration: Option<String>,
    pub(crate) result: Option<String>,
    pub(crate) next: Option<String>,
}

impl<'a> Plan<'a> {
    pub(crate) fn new(session: Session<'a>) -> Self {
        Self {
            session,
            steps: Vec::new(),
            stopped: Vec::new(),
            started: Vec::new(),
            notes: Vec::new(),
            configuration: None,
            result: None,
            next: None,
        }
    }

    fn add(&mut self, kind: Kind, action: impl FnOnce() -> Result<()> + 'a) {
        let action = Box::new(action);
        self.steps.push(Step { kind, action });
    }

    pub(crate) fn change(&mut self, what: String, action: impl FnOnce() -> Result<()> + 'a) {
        self.add(Kind::Change(what), action);
    }

    pub(crate) fn gate(&mut self, action: impl FnOnce() -> Result<()> + 'a) {
        self.add(Kind::Gate, action);
    }

    pub(crate) fn check(&mut self, action: impl FnOnce() -> Result<()> + 'a) {
        self.add(Kind::Check, action);
    }

    /// Adds a change that is one request, to each of these machines.
    pub(crate) fn send(&mut self, what: String, to: &[&Machine], request: Request) {
        let machines = self.session.machines;
        let hosts = hosts(to);
        self.change(what, move || {
            let replies = machines.call_each(&Vec::from_iter(&hosts), &request);
            for (host, reply) in hosts.iter().zip(replies) {
                reply.on_node(&host.name)?;
            }
            Ok(())
        });
    }

    /// Adds a change of the configuration. A refusal names the member that voted no, which need not
    /// be the one that was asked.
    pub(crate) fn push(
        &mut self,
        what: String,
        by: &Machine,
        request: impl FnOnce() -> Result<Request> + 'a,
    ) {
        let machines = self.session.machines;
        let host = by.host.clone();
        self.change(what, move || machines.call(&host, &request()?).map(drop));
    }

    /// Adds a change that writes those of the files that differ from the machine's present ones.
    pub(crate) fn install(&mut self, what: String, on: &Machine, mut files: Vec<File>) {
        files.retain(|file| file.replaces.as_ref() != Some(&file.content));
        if files.is_empty() {
            return;
        }
        let session = self.session;
        let host = on.host.clone();
        self.change(what, move || install(session, &host, files));
    }

    /// Adds a change that replaces the `cluster.toml` that the machine has reported.
    pub(crate) fn configure(&mut self, on: &Machine, text: impl FnOnce() -> Result<String> + 'a) {
        let session = self.session;
        let host = on.host.clone();
        let path = cmand_config::PATH;
        let present = on.reported.as_ref().and_then(|facts| facts.file.clone());
        self.change(format!("write {path} on {}", on.name()), move || {
            let file = File {
                replaces: present.map(Content::new),
                ..File::private(path, text()?)
            };
            install(session, &host, vec![file])
        });
    }

    /// Adds a change that deletes the machine's secrets, and renames its configuration and state.
    pub(crate) fn forget(&mut self, machine: &Machine) {
        let what = format!("set the configuration of {} aside", machine.name());
        self.send(what, &[machine], Request::Forget);
    }

    /// Adds steps whose errors get this context.
    pub(crate) fn with_context(&mut self, context: &str, add_steps: impl FnOnce(&mut Self)) {
        let first = self.steps.len();
        add_steps(self);
        for Step { kind, action } in self.steps.split_off(first) {
            let context = context.to_owned();
            self.add(kind, || action().context(context));
        }
    }

    pub(crate) fn apply(self) -> Result<Progress> {
        let operator = self.session.operator;
        let dry_run = self.session.dry_run;
        for note in &self.notes {
            operator.tell(note);
        }
        let mut steps = Vec::new();
        for Step { kind, action } in self.steps {
            match kind {
                Kind::Change(what) if dry_run => steps.push(what),
                Kind::Change(what) => {
                    operator.tell(&what);
                    action().with_context(|| format!("cannot {what}"))?;
                    steps.push(what);
                }
                Kind::Gate if dry_run => {}
                Kind::Gate | Kind::Check => action()?,
            }
        }
        let mut notes = self.notes;
        notes.extend(self.next.clone());
        Ok(Progress {
            dry_run,
            result: self.result.filter(|_| !dry_run && !steps.is_empty()),
            steps,
            notes,
            configuration: self.configuration.filter(|_| dry_run),
            next: self.next,
            ..Progress::default()
        })
    }

    pub(crate) fn apply_and_verify(mut self, cluster: &Cluster<'_>) -> Result<Progress> {
        let stays_stopped = cluster.is_stopped() && self.started.is_empty();
        let down = cluster.those(|machine| {
            let takes_part = cluster.runs_cmand(machine) || self.started.contains(&machine.id);
            let can_be_checked = stays_stopped && machine.reported.is_some();
            !takes_part && !can_be_checked
        });
        if !down.is_empty() {
            self.next.get_or_insert(format!(
                "bring {} back, and run `cman_tool verify`, which needs all nodes",
                names(&down)
            ));
        }
        let mut progress = self.apply()?;
        if !progress.dry_run {
            progress.verification = Some(Verification::of(&cluster.refresh()?, false));
            progress.lacks_nodes = !down.is_empty();
        }
        Ok(progress)
    }
}

/// Notes in each file what the machine has in its place.
pub(crate) fn compare(
    session: Session<'_>,
    on: &Machine,
    mut files: Vec<File>,
) -> Result<Vec<File>> {
    let paths = files.iter().map(|file| file.path.clone()).collect();
    let present: Vec<File> = session.call(&on.host, &Request::Fetch(paths))?;
    for file in &mut files {
        let old = present.iter().find(|old| old.path == file.path);
        file.replaces = old.map(|old| old.content.clone());
    }
    Ok(files)
}

fn install(session: Session<'_>, host: &Host, files: Vec<File>) -> Result<()> {
    session.call(
        host,
        &Request::Install {
            files,
            may_replace: false,
        },
    )
}

// SPDX-License-Identifier: GPL-2.0-only
//! The steps of a command. A dry run lists the same plan that a real run applies.

use anyhow::Context;
use anyhow::Result;
use cmand_client::NewKey;
use schemars::JsonSchema;
use serde::Serialize;

use crate::Host;
use crate::Session;
use crate::cluster::Cluster;
use crate::cluster::Machine;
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
}

enum Kind {
    /// A change, described in the imperative: "start cmand on n1".
    Change(String),
    /// A wait or a test that depends on the changes before it.
    Gate,
    /// A test that a dry run makes too.
    Check,
}

type Action<'a> = Box<dyn FnOnce() -> Result<()> + 'a>;

pub(crate) struct Plan<'a> {
    session: Session<'a>,
    steps: Vec<(Kind, Action<'a>)>,
    pub(crate) notes: Vec<String>,
    pub(crate) configuration: Option<String>,
}

impl<'a> Plan<'a> {
    pub(crate) fn new(session: Session<'a>) -> Self {
        Self {
            session,
            steps: Vec::new(),
            notes: Vec::new(),
            configuration: None,
        }
    }

    pub(crate) fn change(&mut self, what: String, action: impl FnOnce() -> Result<()> + 'a) {
        self.steps.push((Kind::Change(what), Box::new(action)));
    }

    pub(crate) fn gate(&mut self, action: impl FnOnce() -> Result<()> + 'a) {
        self.steps.push((Kind::Gate, Box::new(action)));
    }

    pub(crate) fn check(&mut self, action: impl FnOnce() -> Result<()> + 'a) {
        self.steps.push((Kind::Check, Box::new(action)));
    }

    /// Adds a change that is one request, to each of these machines.
    pub(crate) fn send(&mut self, what: String, to: &[&Machine], request: Request) {
        let (machines, hosts) = (
            self.session.machines,
            Vec::from_iter(to.iter().map(|it| it.host.clone())),
        );
        self.change(what, move || {
            let mut replies = hosts
                .iter()
                .zip(machines.call_each(&Vec::from_iter(&hosts), &request));
            replies.try_for_each(|(host, reply)| reply.map(drop).with_context(|| host.name.clone()))
        });
    }

    /// Adds a change that writes those of the files that differ from the machine's present ones.
    pub(crate) fn install(&mut self, what: String, on: &Machine, mut files: Vec<File>) {
        files.retain(|it| it.replaces.as_ref() != Some(&it.content));
        let (session, host) = (self.session, on.host.clone());
        if !files.is_empty() {
            self.change(what, move || install(session, &host, files));
        }
    }

    /// Adds a change that replaces the `cluster.toml` that the machine has reported.
    pub(crate) fn configure(&mut self, on: &Machine, text: impl FnOnce() -> Result<String> + 'a) {
        let (session, host, path) = (self.session, on.host.clone(), cmand_config::PATH);
        let replaces = on
            .reported
            .as_ref()
            .and_then(|it| it.file.clone())
            .map(|it| NewKey(it.into()));
        self.change(format!("write {path} on {}", on.name()), move || {
            install(
                session,
                &host,
                vec![File {
                    replaces,
                    ..File::private(path, text()?)
                }],
            )
        });
    }

    /// Adds the steps of `rest`, whose errors get this advice.
    pub(crate) fn append(&mut self, rest: Self, advice: &str) {
        for (kind, action) in rest.steps {
            let advice = advice.to_owned();
            self.steps
                .push((kind, Box::new(|| action().context(advice))));
        }
    }

    pub(crate) fn apply(self) -> Result<Progress> {
        let (
            Session {
                operator, dry_run, ..
            },
            mut steps,
        ) = (self.session, Vec::new());
        self.notes.iter().for_each(|it| operator.tell(it));
        for (kind, action) in self.steps {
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
        Ok(Progress {
            dry_run,
            steps,
            notes: self.notes,
            configuration: self.configuration.filter(|_| dry_run),
            verification: None,
        })
    }

    pub(crate) fn apply_and_verify(self, cluster: &Cluster<'_>) -> Result<Progress> {
        let mut progress = self.apply()?;
        if !progress.dry_run {
            progress.verification = Some(Verification::of(&cluster.refresh()?, false));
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
    let present: Vec<File> = session.call(
        &on.host,
        &Request::Fetch(files.iter().map(|it| it.path.clone()).collect()),
    )?;
    for file in &mut files {
        file.replaces = present
            .iter()
            .find(|it| it.path == file.path)
            .map(|it| it.content.clone());
    }
    Ok(files)
}

/// New files go separately, because version 0 knows only `may_replace`.
pub(crate) fn install(session: Session<'_>, host: &Host, files: Vec<File>) -> Result<()> {
    let (old, new): (Vec<File>, Vec<File>) =
        files.into_iter().partition(|it| it.replaces.is_some());
    for (files, may_replace) in [(new, false), (old, true)] {
        if !files.is_empty() {
            session.call::<()>(host, &Request::Install { files, may_replace })?;
        }
    }
    Ok(())
}

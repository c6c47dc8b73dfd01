// SPDX-License-Identifier: GPL-2.0-only
//! Another configuration is in force: the daemon goes by it, and stays in the fence domain. Were
//! all daemons to leave that at once, nobody would know of nodes that left cleanly, and they would
//! be fenced as nodes that nobody has seen.
//!
//! Victims are no obstacle, since the file may be what mends their fencing. A run that is under way
//! ends as it began, and the next one goes by the new file. A tie is decided first: how long each
//! of two nodes waits must not change meanwhile. So are victims whose own way to storage the file
//! changes: an agent would find no new key of them on the disks, and say that they are cut off. And
//! so are victims that are in the file no more: it does not say how.
//!
//! An id can be another node's in the file after the next. Until this daemon goes by that, it has
//! nobody fenced under that id: the agents of its own file would reach the machine of before.
//!
//! A file that this daemon could not start with is left alone: it goes on with what it has.

use std::collections::BTreeSet;
use std::path::PathBuf;

use cluster_rt::config;
use fenced_core::NodeId;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;

use super::Daemon;
use super::DaemonError;
use super::Places;
use super::Settings;
use crate::agent::Report;
use crate::report;

/// The file, and what is to be taken from it.
#[derive(Debug)]
pub(super) struct Reload {
    file: PathBuf,
    node: Option<String>,
    /// The task that fetches the agents' metadata for the last valid file.
    task: Option<(u32, AbortHandle)>,
    /// They have said so.
    next: Option<(u32, Box<Settings>)>,
    /// Ids that are other nodes' in the file that was read last.
    pub(super) renamed: BTreeSet<NodeId>,
}

impl Reload {
    pub(super) fn new(places: &Places) -> Self {
        Self {
            file: places.config.clone(),
            node: places.node.clone(),
            task: None,
            next: None,
            renamed: BTreeSet::new(),
        }
    }

    fn read(&mut self, now: &Settings) -> Result<Settings, String> {
        let credentials = std::env::var_os("CREDENTIALS_DIRECTORY").map(PathBuf::from);
        let config = config::load(&self.file).map_err(|error| error.to_string())?;
        let settings = Settings::new(&config, self.node.as_deref(), credentials.as_deref())
            .map_err(|error| error.to_string())?;
        self.renamed = settings.renamed(now);
        if settings.is_of_same_cluster(now) {
            return Ok(settings);
        }
        let file = self.file.display();
        Err(format!(
            "{file} changes the cluster name or the name of a node; restart fenced when all \
             nodes have that file"
        ))
    }

    /// The file may have become another one after this daemon had read it, and before cmand could
    /// tell it so.
    pub(super) fn look(&mut self, now: &Settings, sender: &mpsc::Sender<Report>) {
        let config = config::load(&self.file);
        let version = config.map_or(now.version, |config| config.cluster.config_version);
        if version != now.version {
            self.begin(version, now, sender);
        }
    }

    /// The file is another one now.
    pub(super) fn begin(&mut self, version: u32, now: &Settings, sender: &mpsc::Sender<Report>) {
        let mut settings = match self.read(now) {
            Ok(settings) => settings,
            Err(error) => {
                let text = "cannot apply the new configuration; keeping the previous one";
                return tracing::error!(version, error, "{text}");
            }
        };
        let sender = sender.clone();
        let task = tokio::spawn(async move {
            settings.prepare().await;
            let settings = Box::new(settings);
            // The daemon is gone when nobody receives this.
            let _ = sender.send(Report::Settings { version, settings }).await;
        });
        if let Some((_, earlier)) = self.task.replace((version, task.abort_handle())) {
            earlier.abort();
        }
        self.next = None;
    }

    /// Takes settings whose agents have given their metadata, unless a newer file has followed.
    pub(super) fn prepared(&mut self, version: u32, settings: Box<Settings>) {
        if self.task.take_if(|(last, _)| *last == version).is_some() {
            self.next = Some((version, settings));
        }
    }
}

impl Daemon {
    /// The condition that another configuration has to wait for.
    pub(super) fn obstacle(&self) -> Option<&'static str> {
        if self.domain.tie().is_some() {
            return Some("the tie is resolved");
        }
        let (_, next) = self.reload.next.as_ref()?;
        let opens = |settings: &Settings, node| settings.plan.unfencing_at_start(node);
        let mut victims = self.domain.victims();
        let is_changed = victims.any(|(node, _)| {
            // Only a newer file says how a new node is fenced.
            let is_new = self.reload.renamed.contains(&node);
            let is_known = self.settings.names.contains_key(&node) && !is_new;
            let is_gone = !next.names.contains_key(&node);
            is_known && (is_gone || opens(&self.settings, node) != opens(next, node))
        });
        is_changed.then_some(
            "fencing has finished for victims that it removes, or whose unfencing devices or \
             keys it changes",
        )
    }

    /// Goes by another configuration, if there is one and it is time.
    pub(super) async fn reconfigure(&mut self) -> Result<(), DaemonError> {
        if self.obstacle().is_some() {
            return Ok(());
        }
        let Some((version, settings)) = self.reload.next.take() else {
            return Ok(());
        };
        tracing::info!(version, "new configuration applied");
        settings.complain();
        let own = settings.plan.unfencing_at_start(settings.domain.node);
        self.storage.reconfigure(own);
        self.agents.watch(&settings.plan);
        self.devices = report::devices(&settings.plan);
        if settings.two_node && !self.settings.two_node {
            self.cmand.0.send(&cmand_client::Request::WatchTies).await?;
        }
        self.settings = *settings;
        // A file that came meanwhile may have been refused only beside the file before this one, as
        // when an id was given to another node.
        self.reload.look(&self.settings, self.agents.sender());
        let (now, config) = (self.now(), self.settings.domain.clone());
        self.domain_step(|domain, fx| domain.reconfigure(now, config, fx))
            .await
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Reloads the configuration without leaving the fence domain. If all daemons restarted instead,
//! they would forget which nodes left cleanly, and fence them as unseen.
//!
//! A file that fenced could not start with is ignored. The core decides when any other applies.

use std::path::PathBuf;

use cluster_rt::config;
use fence_agent::MetadataError;
use fenced_core::node::Input;
use fenced_core::node::Obstacle;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;

use crate::agent::Report;
use crate::settings::Settings;

/// The configuration file, and a reload in progress.
#[derive(Debug)]
pub(crate) struct Reload {
    file: PathBuf,
    node: Option<String>,
    /// The task that fetches the agents' metadata for the last valid file.
    task: Option<(u32, AbortHandle)>,
    /// The result of that task.
    next: Option<(u32, Box<Settings>)>,
    /// What the core has yet to learn about the file that was read last.
    pub(crate) news: Option<Input>,
}

impl Reload {
    pub(crate) fn new(file: PathBuf, node: Option<String>) -> Self {
        Self {
            file,
            node,
            task: None,
            next: None,
            news: None,
        }
    }

    fn read(&mut self, now: &Settings) -> Result<Settings, String> {
        let credentials = std::env::var_os("CREDENTIALS_DIRECTORY").map(PathBuf::from);
        let config = config::load(&self.file).map_err(|error| error.to_string())?;
        let settings = Settings::new(&config, self.node.as_deref(), credentials.as_deref())
            .map_err(|error| error.to_string())?;
        let (renamed, is_usable) = (settings.renamed(now), settings.is_of_same_cluster(now));
        self.news = Some(Input::ConfigRead { renamed, is_usable });
        if is_usable {
            return Ok(settings);
        }
        let file = self.file.display();
        Err(format!(
            "{file} changes the cluster name or the name of a node; restart fenced when all \
             nodes have that file"
        ))
    }

    /// Reloads if the file changed before cmand could notify this daemon. Also reloads once an
    /// agent whose metadata timed out has answered, since unfencing depends on metadata.
    pub(crate) fn look(&mut self, now: &Settings, sender: &mpsc::Sender<Report>) {
        let config = config::load(&self.file);
        let version = config.map_or(now.version, |config| config.cluster.config_version);
        if version != now.version {
            self.begin(version, now, sender);
        } else if !now.plan.slow_agents.is_empty() && self.task.is_none() && self.next.is_none() {
            let answer = first_answer(now.plan.slow_agents.clone());
            self.begin_after(answer, version, now, sender);
        }
    }

    /// Reads the changed file and starts to prepare its settings.
    pub(crate) fn begin(&mut self, version: u32, now: &Settings, sender: &mpsc::Sender<Report>) {
        self.begin_after(async {}, version, now, sender);
    }

    fn begin_after(
        &mut self,
        condition: impl Future<Output = ()> + Send + 'static,
        version: u32,
        now: &Settings,
        sender: &mpsc::Sender<Report>,
    ) {
        let mut settings = match self.read(now) {
            Ok(settings) => settings,
            Err(error) => {
                let text = "cannot apply the new configuration; keeping the previous one";
                return tracing::error!(version, error, "{text}");
            }
        };
        let sender = sender.clone();
        let task = tokio::spawn(async move {
            condition.await;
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

    /// Keeps settings whose agents have given their metadata, unless a newer file has followed.
    pub(crate) fn prepared(&mut self, version: u32, settings: Box<Settings>) -> Option<Input> {
        self.task.take_if(|(last, _)| *last == version)?;
        let input = Input::ConfigPrepared(Box::new(settings.for_core()));
        self.next = Some((version, settings));
        Some(input)
    }

    pub(crate) fn log_deferral(&self, obstacle: Obstacle) {
        let version = self.next.as_ref().map(|(version, _)| *version);
        let end = match obstacle {
            Obstacle::Tie => "the tie is resolved",
            Obstacle::Victim => {
                "fencing has finished for victims that it removes, or whose unfencing devices or \
                 keys it changes"
            }
        };
        tracing::warn!(version, "the new configuration is deferred until {end}");
    }

    /// Takes the prepared settings and their version.
    pub(crate) fn take(&mut self) -> Option<(u32, Box<Settings>)> {
        self.next.take()
    }
}

/// Asks these agents for their metadata in turn, until one does not time out.
async fn first_answer(agents: Vec<String>) {
    for agent in agents.iter().cycle() {
        let result = fence_agent::metadata(agent).await;
        if !matches!(result, Err(MetadataError::Time(_))) {
            return;
        }
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Compares this node's files with what the daemons run, so that a difference shows before a
//! restart or a failure depends on them.

use std::path::Path;
use std::path::PathBuf;
use std::time::Duration;

use cluster_rt::config;
use cluster_rt::config::Config;
use cmand_client::health::Topic;
use cmand_core::NodeId;
use cmand_core::seal::Fingerprint;
use fence_device::Proof;
use tokio::time::Instant;

use super::file_thread::FileThread;
use crate::args::Args;

const INTERVAL: Duration = Duration::from_secs(2);

type Warnings = Vec<(Topic, String)>;

pub(super) struct FileCheck {
    me: NodeId,
    path: PathBuf,
    /// `/etc/hostname` at the start; `None` if an option has named the node.
    stored_name: Option<String>,
    thread: FileThread<Warnings>,
    due: Instant,
    /// The last two results. A file differs for a moment during each change.
    results: [Warnings; 2],
}

impl FileCheck {
    pub(super) fn new(me: NodeId, args: &Args) -> Self {
        Self {
            me,
            path: args.config.clone(),
            stored_name: args.node.is_none().then(stored_name),
            thread: FileThread::new(),
            due: Instant::now() + INTERVAL,
            results: Default::default(),
        }
    }

    /// Waits until the next check is due. Safe to cancel.
    pub(super) async fn due(&mut self) {
        if self.thread.is_busy() {
            self.results[0] = self.thread.next().await;
            self.results.swap(0, 1);
            self.due = Instant::now() + INTERVAL;
        }
        tokio::time::sleep_until(self.due).await;
    }

    pub(super) fn start(&mut self, active: &Config, text: &str, key: &[u8]) {
        let (path, active, text, key) = (
            self.path.clone(),
            active.clone(),
            text.to_owned(),
            Fingerprint::of(key),
        );
        let (me, stored_name) = (self.me, self.stored_name.clone());
        self.thread.run(move || {
            cluster_rt::realtime::leave();
            let mut all = check(&path, &active, &text, key);
            all.extend(failed_drill(&active, me).map(|it| (Topic::Drill, it)));
            let renamed = stored_name.and_then(|before| wrong_name(&active, me, &before));
            all.extend(renamed.map(|it| (Topic::HostName, it)));
            all
        });
    }

    pub(super) fn warnings(&self) -> impl Iterator<Item = (Topic, String)> {
        self.results[1]
            .iter()
            .filter(|it| self.results[0].contains(it))
            .cloned()
    }
}

/// Anybody can read the warnings, so they quote no file.
fn check(path: &Path, active: &Config, text: &str, key: Fingerprint) -> Warnings {
    let mut all = Vec::new();
    let is_current = std::fs::read_to_string(path).is_ok_and(|stored| {
        stored == text
            || config::parse(&stored).is_ok_and(|it| config::changes(active, &it).is_empty())
    });
    if !is_current {
        all.push((
            Topic::ConfigFile,
            format!("{} differs from the active configuration", path.display()),
        ));
    }
    match cluster_rt::key::read(&active.cluster.key_file) {
        Ok(stored) if Fingerprint::of(&stored) == key => {}
        Ok(_) => all.push((
            Topic::KeyFile,
            format!("the key file does not have the key in use, {key}"),
        )),
        Err(error) => all.push((Topic::KeyFile, error.to_string())),
    }
    if active.fence.enabled {
        all.extend(
            fence_device::unreadable_secrets(active).map(|it| (Topic::SecretsFile, it.message)),
        );
    }
    let program = active
        .quorum
        .witness
        .as_ref()
        .and_then(|it| it.heuristics.first());
    if let Some(program) = program.filter(|it| fence_device::find(it).is_none()) {
        all.push((
            Topic::Heuristics,
            format!("the witness's heuristics program {program:?} is missing"),
        ));
    }
    all
}

/// The host name of the next boot.
fn stored_name() -> String {
    let text = std::fs::read_to_string("/etc/hostname").unwrap_or_default();
    let mut lines = text.lines().map(str::trim);
    let name = lines.find(|line| !line.is_empty() && !line.starts_with('#'));
    name.unwrap_or_default().to_owned()
}

/// A stored name that has not changed has already led to this start, for example through DHCP.
fn wrong_name(active: &Config, me: NodeId, stored_before: &str) -> Option<String> {
    let is_me = |name| active.local_node(name).is_ok_and(|node| node.id == me.0);
    let stored = stored_name();
    let follows_name = !active.groupd.follows_corosync_conf;
    let what = if !is_me(None) {
        "the host name"
    } else if follows_name && ![stored_before, ""].contains(&&*stored) && !is_me(Some(&stored)) {
        "/etc/hostname"
    } else {
        return None;
    };
    let name = &active.node(me.0)?.name;
    Some(format!(
        "{what} is no longer {name}, so cmand could not start again"
    ))
}

fn failed_drill(active: &Config, me: NodeId) -> Option<String> {
    Proof::of(
        active,
        active.node(me.0)?,
        &std::fs::read(Proof::PATH).ok()?,
    )?
    .failure()
}

#[cfg(test)]
mod tests {
    use cluster_rt::files;

    use super::*;

    #[test]
    fn files_are_compared_with_what_runs() {
        let path = std::env::temp_dir().join(format!("file-check-{}", std::process::id()));
        let text = "[cluster]\nname = 'a'\n[[node]]\nid = 1\nname = 'n1'\naddress = '192.0.2.1'\n";
        let mut edit = config::Edit::of(text).unwrap();
        edit.set_any_witness();
        let text = edit.to_string() + "heuristics = ['/bin/true']";
        let mut active = config::parse(&text).unwrap();
        active.cluster.key_file.clone_from(&path);
        let topics = |active: &Config| {
            Vec::from_iter(
                check(&path, active, &text, Fingerprint::of(text.as_bytes()))
                    .into_iter()
                    .map(|it| it.0),
            )
        };
        files::replace(&path, text.as_bytes(), files::PRIVATE_FILE).unwrap();
        assert_eq!(topics(&active), []);
        std::fs::write(&path, [1; 32]).unwrap();
        active.quorum.witness.as_mut().unwrap().heuristics[0] += "-missing";
        assert_eq!(
            topics(&active),
            [Topic::ConfigFile, Topic::KeyFile, Topic::Heuristics]
        );
        std::fs::remove_file(&path).unwrap();
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Names the process behind a lock. For `dlm_tool lock`, that is the command and not its watcher.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::path::Path;

use dlm_users::files::entries;
use dlm_users::files::field;
use dlm_users::files::name;
use dlm_users::files::text;
use dlm_waits::names::WATCHER;

/// The most ancestors of a process that are examined.
const DEPTH_LIMIT: usize = 64;

pub(super) struct Processes<'a> {
    /// Contains `proc`.
    root: &'a Path,
    /// One child of each process, read when it is first needed.
    children: OnceCell<BTreeMap<u32, u32>>,
}

impl<'a> Processes<'a> {
    pub(super) fn new(root: &'a Path) -> Self {
        let children = OnceCell::new();
        Self { root, children }
    }

    /// The id and name of the process that a thread locks for.
    pub(super) fn describe(&self, thread: u32) -> (u32, String) {
        let found = self.number(thread, "Tgid:").and_then(|pid| {
            let pid = self.command_of(pid).unwrap_or(pid);
            Some((pid, self.name(pid)?))
        });
        found.unwrap_or_else(|| (thread, "exited".to_owned()))
    }

    /// The commands of the watchers that a thread descends from.
    pub(super) fn commands_around(&self, thread: u32) -> Vec<u32> {
        let parent = |pid: &u32| self.number(*pid, "PPid:");
        let ancestors = std::iter::successors(parent(&thread), parent).take(DEPTH_LIMIT);
        ancestors.filter_map(|pid| self.command_of(pid)).collect()
    }

    /// For a watcher: its command or a background process, or else the dlm_tool that waits.
    fn command_of(&self, pid: u32) -> Option<u32> {
        self.name(pid).filter(|name| name == WATCHER)?;
        let child = self.children.get_or_init(|| self.read_children()).get(&pid);
        child.copied().or_else(|| self.number(pid, "PPid:"))
    }

    fn read_children(&self) -> BTreeMap<u32, u32> {
        let pids = entries(&self.root.join("proc"));
        let pids = pids.iter().filter_map(|it| name(it).parse::<u32>().ok());
        let mut children = BTreeMap::new();
        for (pid, parent) in pids.filter_map(|pid| Some((pid, self.number(pid, "PPid:")?))) {
            // The command is older than the orphans that its watcher has adopted.
            let oldest = children.entry(parent).or_insert(pid);
            *oldest = pid.min(*oldest);
        }
        children
    }

    fn number(&self, id: u32, key: &str) -> Option<u32> {
        let status = text(&self.root.join(format!("proc/{id}/status")));
        field(&status, key)?.parse().ok()
    }

    fn name(&self, pid: u32) -> Option<String> {
        let path = self.root.join(format!("proc/{pid}/comm"));
        path.exists().then(|| text(&path))
    }
}

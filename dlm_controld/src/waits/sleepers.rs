// SPDX-License-Identifier: GPL-2.0-only
//! Tells cheaply whether any request of a file system may hang.
//!
//! The in-tree module shows its waits only in a listing of all locks, which delays a busy node. But
//! a request that hangs also has a thread that does not wake.

use std::collections::BTreeSet;
use std::path::Path;
use std::path::PathBuf;

use dlm_users::files::entries;
use dlm_users::files::field;
use dlm_users::files::text;

/// Parts of the names of the kernel's functions that wait for a cluster lock.
const WAITS: [&str; 3] = ["gfs2_glock", "ocfs2_cluster_lock", "ocfs2_wait_for_mask"];

/// The threads that waited at the last look, each with the number of its sleeps.
#[derive(Default)]
pub(super) struct Sleepers(BTreeSet<(PathBuf, String)>);

impl Sleepers {
    /// Whether a thread has waited for one lock since the last call.
    pub(super) fn has_lasting(&mut self, root: &Path) -> bool {
        let waiting = |thread: PathBuf| {
            let function = text(&thread.join("wchan"));
            WAITS.iter().find(|part| function.contains(**part))?;
            let status = text(&thread.join("status"));
            let sleeps = field(&status, "voluntary_ctxt_switches:")?.to_owned();
            Some((thread, sleeps))
        };
        let processes = entries(&root.join("proc")).into_iter();
        let threads = processes.flat_map(|process| entries(&process.join("task")));
        let before = std::mem::replace(&mut self.0, threads.filter_map(waiting).collect());
        !self.0.is_disjoint(&before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_that_woke_in_between_does_not_count() {
        let root = tempfile::tempdir().unwrap();
        let thread = root.path().join("proc/7/task/8");
        std::fs::create_dir_all(&thread).unwrap();
        let mut sleepers = Sleepers::default();
        for (function, sleeps, expected) in [
            ("pipe_read", 1, false),
            ("pipe_read", 1, false),
            ("gfs2_glock_wait", 2, false),
            ("gfs2_glock_wait", 3, false),
            ("gfs2_glock_wait", 3, true),
        ] {
            let status = format!("voluntary_ctxt_switches:\t{sleeps}\n");
            std::fs::write(thread.join("status"), status).unwrap();
            std::fs::write(thread.join("wchan"), function).unwrap();
            assert_eq!(sleepers.has_lasting(root.path()), expected);
        }
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Tells cheaply whether a request of a file system may have begun to hang.
//!
//! The in-tree module shows its waits only in a listing of all locks, which delays a busy node. But
//! a request that hangs also has a thread in an uninterruptible sleep that does not end.

use std::collections::BTreeMap;
use std::path::Path;
use std::path::PathBuf;
use std::time::Duration;
use std::time::Instant;

use dlm_users::files::entries;
use dlm_users::files::field;
use dlm_users::files::text;

/// A shorter sleep is usual on a slow disk.
const LONG_SLEEP: Duration = Duration::from_secs(10);

/// The sleeps at the last look, by thread and count of its sleeps. Each has its beginning, until it
/// is reported.
#[derive(Default)]
pub(super) struct Sleepers(BTreeMap<(PathBuf, String), Option<Instant>>);

impl Sleepers {
    /// Whether a sleep has become long since the last call. Some drivers' threads sleep like that
    /// forever, so each is reported only once.
    pub(super) fn has_new(&mut self, root: &Path, now: Instant) -> bool {
        let sleep = |thread: PathBuf| {
            let status = text(&thread.join("status"));
            field(&status, "State:").filter(|state| *state == "D")?;
            let count = field(&status, "voluntary_ctxt_switches:")?.to_owned();
            let key = (thread, count);
            let since = self.0.get(&key).copied().unwrap_or(Some(now));
            Some((key, since))
        };
        let processes = entries(&root.join("proc")).into_iter();
        let threads = processes.flat_map(|process| entries(&process.join("task")));
        self.0 = threads.filter_map(sleep).collect();
        let all = self.0.values_mut();
        let long = all.filter_map(|since| since.take_if(|since| now - *since >= LONG_SLEEP));
        long.count() > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_long_uninterruptible_sleep_is_reported_once() {
        let root = tempfile::tempdir().unwrap();
        let thread = root.path().join("proc/7/task/8");
        std::fs::create_dir_all(&thread).unwrap();
        let (mut sleepers, mut now) = (Sleepers::default(), Instant::now());
        for (state, count, expected) in [
            ("S", 1, false),
            ("S", 1, false),
            ("D", 2, false),
            ("D", 3, false),
            ("D", 3, true),
            ("D", 3, false),
        ] {
            let status = format!("State:\t{state} (x)\nvoluntary_ctxt_switches:\t{count}\n");
            std::fs::write(thread.join("status"), status).unwrap();
            now += LONG_SLEEP;
            assert_eq!(sleepers.has_new(root.path(), now), expected);
        }
    }
}

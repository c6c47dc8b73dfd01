// SPDX-License-Identifier: GPL-2.0-only
//! The lockspaces of this node and their members as directories in configfs, where the
//! distribution's daemon would have them. The cluster's own module needs none of that; lvmlockd
//! does:
//!
//! - It reads its node id from `comms` to purge orphans. Pacemaker's `controld` agent waits for an
//!   entry there, too.
//! - It adopts the lockspaces in `spaces` when it was started again.
//! - It counts the entries of `spaces/LS/nodes` before a volume group is removed or renamed, or
//!   gets another kind of locks. One node stands for itself; with more, others have the group
//!   started, and it refuses. Where it cannot look, it refuses, too. Hence a member that is not
//!   listed is the one mistake that must not be made.
//!
//! So members are listed before the lockspace is started with them: nobody can use a lockspace
//! before all its members have started it. A lockspace whose members cannot all be listed is not
//! listed at all, and while it cannot be taken away either, it is not started. `spaces` is for root
//! alone, because a reader of a directory can block a writer. The directory of the cluster, which
//! everybody may read, is made by a thread of its own; that also lists again what somebody has
//! removed, as the distribution's daemon does when it is started by mistake.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::io;
use std::io::ErrorKind;
use std::path::Path;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::Condvar;
use std::sync::Mutex;
use std::sync::MutexGuard;
use std::sync::PoisonError;
use std::time::Duration;

use super::configfs::CLUSTER;
use super::configfs::CONFIGFS;
use super::files::Files;

/// Pause before a failed listing is tried again.
const AGAIN: Duration = Duration::from_secs(1);

/// Between two looks whether everything is still there.
const LOOK: Duration = Duration::from_secs(10);

/// How long the end of the daemon waits for the directories to go.
const LEAVE_LIMIT: Duration = Duration::from_secs(1);

/// Lockspaces with their members.
type Spaces = BTreeMap<String, BTreeSet<u32>>;

/// Keeps lockspaces and their members listed in configfs.
pub(super) struct Listing<F>(Arc<Shared<F>>);

struct Shared<F> {
    files: F,
    /// A thread must hold this mutex to change directories in `spaces`.
    wanted: Mutex<Wanted>,
    changed: Condvar,
}

#[derive(Default)]
struct Wanted {
    spaces: Spaces,
    /// The members of the cluster.
    nodes: BTreeSet<u32>,
    /// Something is not listed yet: the thread looks at once.
    is_late: bool,
    stage: Stage,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    /// The lockspaces are listed.
    #[default]
    Listed,
    /// Everything is to go.
    Ending,
    /// Everything has gone that could.
    Ended,
}

impl<F: Files + 'static> Listing<F> {
    /// Lists nothing before it is told to begin.
    pub(super) fn new(files: F) -> Self {
        Self(Arc::new(Shared {
            files,
            wanted: Mutex::default(),
            changed: Condvar::new(),
        }))
    }

    /// Makes the directory of the cluster and keeps it there.
    pub(super) fn begin(&self) {
        let shared = Arc::clone(&self.0);
        let thread = std::thread::Builder::new().name("listing".to_owned());
        if let Err(error) = thread.spawn(move || shared.keep()) {
            tracing::warn!(
                %error,
                "cannot start the thread that lists lockspaces in configfs; lvmlockd will not work"
            );
        }
    }

    /// Whether others find the cluster with its name, which cmand tells the module.
    pub(super) fn is_found(&self) -> bool {
        let name = self.0.files.read(&cluster().join("cluster_name"));
        name.is_ok_and(|name| !name.trim().is_empty())
    }

    /// A lockspace is about to be started with these members. Returns when all are listed, or the
    /// lockspace is not; the thread sees to the rest.
    pub(super) fn show(&self, lockspace: &str, members: BTreeSet<u32>) {
        let mut wanted = self.0.wanted();
        wanted.spaces.insert(lockspace.to_owned(), members.clone());
        while let Err(error) = self.0.list_members(lockspace, &members) {
            if !self.0.is_short(lockspace, &members).unwrap_or(true) {
                tracing::warn!(lockspace, %error, "cannot list the members in configfs; retrying");
                wanted.is_late = true;
                self.0.changed.notify_all();
                return;
            }
            tracing::error!(
                lockspace,
                %error,
                "delaying the start of the lockspace: cannot complete or remove its member list in \
                 configfs; retrying"
            );
            drop(wanted);
            std::thread::sleep(AGAIN);
            wanted = self.0.wanted();
        }
    }

    /// Has the thread list these cluster members.
    pub(super) fn show_nodes(&self, nodes: BTreeSet<u32>) {
        let mut wanted = self.0.wanted();
        (wanted.nodes, wanted.is_late) = (nodes, true);
        self.0.changed.notify_all();
    }

    /// This node has left a lockspace, or was never in it.
    pub(super) fn forget(&self, lockspace: &str) {
        let mut wanted = self.0.wanted();
        if wanted.spaces.remove(lockspace).is_some()
            && let Err(error) = self.0.remove_space(lockspace)
        {
            tracing::warn!(lockspace, %error, "cannot remove the lockspace from configfs");
        }
    }

    /// Takes everything away: the module could not be unloaded.
    pub(super) fn end(&self) {
        let mut wanted = self.0.wanted();
        wanted.stage = Stage::Ending;
        self.0.changed.notify_all();
        let is_there = |wanted: &mut Wanted| wanted.stage != Stage::Ended;
        let waited = self
            .0
            .changed
            .wait_timeout_while(wanted, LEAVE_LIMIT, is_there);
        let (_wanted, waited) = waited.unwrap_or_else(PoisonError::into_inner);
        if waited.timed_out() {
            let directory = cluster();
            tracing::warn!(
                ?directory,
                "timed out removing the configfs directory; remove it with rmdir"
            );
        }
    }
}

impl<F: Files> Shared<F> {
    fn wanted(&self) -> MutexGuard<'_, Wanted> {
        // The listing is compared with the wanted state again and again.
        self.wanted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The work of the thread, until everything is to go.
    fn keep(&self) {
        let mut was_listed = true;
        loop {
            let nodes = self.wanted().nodes.clone();
            // Any user can hold these up, hence without the mutex.
            let made = self.make_cluster();
            if let Err(error) = self.list_nodes(&nodes) {
                tracing::debug!(%error, "cannot list the nodes in configfs");
            }
            let mut wanted = self.wanted();
            wanted.is_late = wanted.nodes != nodes;
            let listed = made.and_then(|()| self.list(&wanted.spaces));
            if let Err(error) = &listed
                && was_listed
            {
                tracing::warn!(
                    %error,
                    "cannot list the cluster in configfs, where lvmlockd looks for it; retrying"
                );
            }
            was_listed = listed.is_ok();
            let pause = if was_listed { LOOK } else { AGAIN };
            let rests = |wanted: &mut Wanted| wanted.stage == Stage::Listed && !wanted.is_late;
            let waited = self.changed.wait_timeout_while(wanted, pause, rests);
            let (wanted, _) = waited.unwrap_or_else(PoisonError::into_inner);
            let is_over = wanted.stage != Stage::Listed;
            drop(wanted);
            if is_over {
                return self.end();
            }
        }
    }

    fn end(&self) {
        let removed = self
            .list(&Spaces::new())
            .and(self.list_nodes(&BTreeSet::new()));
        match removed.and_then(|()| self.files.remove_directory(&cluster())) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                tracing::warn!(
                    %error,
                    directory = ?cluster(),
                    "cannot remove the configfs directory; remove it with rmdir"
                );
            }
            Ok(()) | Err(_) => {}
        }
        self.wanted().stage = Stage::Ended;
        self.changed.notify_all();
    }

    fn make_cluster(&self) -> io::Result<()> {
        self.make(&cluster())?;
        self.files.hide_directory(&spaces())
    }

    fn list_nodes(&self, nodes: &BTreeSet<u32>) -> io::Result<()> {
        let comms = cluster().join("comms");
        for node in nodes {
            self.make(&comms.join(node.to_string()))?;
        }
        self.remove_others(&comms, nodes)
    }

    /// Makes the directories those of these lockspaces.
    fn list(&self, wanted: &Spaces) -> io::Result<()> {
        let mut result = Ok(());
        for listed in self.files.directories(&spaces())? {
            if !wanted.contains_key(&listed) {
                result = result.and(self.remove_space(&listed));
            }
        }
        wanted.iter().fold(result, |result, (lockspace, members)| {
            result.and(self.list_members(lockspace, members))
        })
    }

    /// Makes the directories of a lockspace those of its members. New ones come first: for a moment
    /// there may be one too many, and never one too few. If one cannot be made, the lockspace is
    /// taken away: a program that counts its members must not find fewer than there are.
    fn list_members(&self, lockspace: &str, members: &BTreeSet<u32>) -> io::Result<()> {
        let nodes = nodes(lockspace);
        self.make(&spaces().join(lockspace))?;
        for member in members {
            if let Err(error) = self.make(&nodes.join(member.to_string())) {
                self.remove_space(lockspace)?;
                return Err(error);
            }
        }
        self.remove_others(&nodes, members)
    }

    fn remove_others(&self, parent: &Path, members: &BTreeSet<u32>) -> io::Result<()> {
        for listed in self.files.directories(parent)? {
            if !members.iter().any(|member| member.to_string() == listed) {
                self.remove(&parent.join(listed))?;
            }
        }
        Ok(())
    }

    /// Whether a lockspace is listed, but not all its members.
    fn is_short(&self, lockspace: &str, members: &BTreeSet<u32>) -> io::Result<bool> {
        let lockspaces = self.files.directories(&spaces())?;
        let listed = self.files.directories(&nodes(lockspace))?;
        let is_missing = |member: &u32| !listed.contains(&member.to_string());
        Ok(lockspaces.iter().any(|name| name == lockspace) && members.iter().any(is_missing))
    }

    fn remove_space(&self, lockspace: &str) -> io::Result<()> {
        let nodes = nodes(lockspace);
        for node in self.files.directories(&nodes)? {
            self.remove(&nodes.join(node))?;
        }
        self.remove(&spaces().join(lockspace))
    }

    fn make(&self, directory: &Path) -> io::Result<()> {
        match self.files.make_directory(directory) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            result => result,
        }
    }

    fn remove(&self, directory: &Path) -> io::Result<()> {
        match self.files.remove_directory(directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }
}

fn cluster() -> PathBuf {
    Path::new(CONFIGFS).join(CLUSTER)
}

fn spaces() -> PathBuf {
    cluster().join("spaces")
}

fn nodes(lockspace: &str) -> PathBuf {
    spaces().join(lockspace).join("nodes")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kernel::files::fake::FakeFiles;

    fn listing() -> Listing<FakeFiles> {
        let listing = Listing::new(FakeFiles::default());
        listing.0.make_cluster().unwrap();
        listing.0.files.take();
        listing
    }

    #[test]
    fn who_joins_is_listed_before_who_left_goes() {
        let listing = listing();
        listing.show("vg", BTreeSet::from([1, 2]));
        listing.show("vg", BTreeSet::from([1, 12]));
        listing.forget("vg");
        listing.forget("never there");
        let expected = [
            "mkdir C/cluster/spaces/vg",
            "mkdir C/cluster/spaces/vg/nodes/1",
            "mkdir C/cluster/spaces/vg/nodes/2",
            "mkdir C/cluster/spaces/vg/nodes/12",
            "rmdir C/cluster/spaces/vg/nodes/2",
            "rmdir C/cluster/spaces/vg/nodes/1",
            "rmdir C/cluster/spaces/vg/nodes/12",
            "rmdir C/cluster/spaces/vg",
        ];
        assert_eq!(listing.0.files.take(), expected);
    }

    #[test]
    fn what_others_removed_is_listed_again_and_what_they_left_goes() {
        let listing = Listing::new(FakeFiles::default());
        // There is no directory of the cluster yet.
        listing.show("vg", BTreeSet::from([1, 2]));
        assert_eq!(listing.0.files.take(), [""; 0]);
        let shared = &listing.0;
        for left in [
            "cluster",
            "cluster/spaces/old",
            "cluster/spaces/old/nodes/7",
        ] {
            shared.files.add(&Path::new(CONFIGFS).join(left));
        }
        let spaces = shared.wanted().spaces.clone();
        shared
            .make_cluster()
            .and_then(|()| shared.list(&spaces))
            .unwrap();
        let expected = [
            "rmdir C/cluster/spaces/old/nodes/7",
            "rmdir C/cluster/spaces/old",
            "mkdir C/cluster/spaces/vg",
            "mkdir C/cluster/spaces/vg/nodes/1",
            "mkdir C/cluster/spaces/vg/nodes/2",
        ];
        assert_eq!(shared.files.take(), expected);
        shared.list(&spaces).unwrap();
        assert_eq!(shared.files.take(), [""; 0]);
    }

    #[test]
    fn a_lockspace_whose_members_cannot_all_be_listed_is_not_listed() {
        let listing = listing();
        listing.show("vg", BTreeSet::from([1]));
        let files = &listing.0.files;
        files.take();
        // Not even the first attempt to take it away works, so that the start has to wait.
        files.refuse_once("rmdir C/cluster/spaces/vg/nodes/1");
        files.refuse_once("mkdir C/cluster/spaces/vg/nodes/2");
        files.refuse_once("mkdir C/cluster/spaces/vg/nodes/2");
        listing.show("vg", BTreeSet::from([1, 2]));
        let expected = [
            "rmdir C/cluster/spaces/vg/nodes/1",
            "rmdir C/cluster/spaces/vg",
        ];
        assert_eq!(files.take(), expected);
        let wanted = listing.0.wanted();
        assert!(wanted.is_late);
        listing.0.list(&wanted.spaces).unwrap();
        let expected = [
            "mkdir C/cluster/spaces/vg",
            "mkdir C/cluster/spaces/vg/nodes/1",
            "mkdir C/cluster/spaces/vg/nodes/2",
        ];
        assert_eq!(files.take(), expected);
    }

    #[test]
    fn the_cluster_is_found_until_the_end_and_then_nothing_is_left() {
        let listing = Listing::new(FakeFiles::default());
        assert!(!listing.is_found());
        listing.begin();
        while !listing.is_found() {
            std::thread::yield_now();
        }
        listing.show("vg", BTreeSet::from([1]));
        for (nodes, listed) in [([1, 2], ["1", "2"]), ([1, 3], ["1", "3"])] {
            listing.show_nodes(nodes.into());
            let begun = std::time::Instant::now();
            while listing.0.files.children(&cluster().join("comms")) != listed {
                assert!(begun.elapsed() < 3 * LOOK, "{nodes:?} are not listed");
                std::thread::yield_now();
            }
        }
        listing.end();
        assert_eq!(listing.0.files.children(Path::new(CONFIGFS)), [""; 0]);
    }
}

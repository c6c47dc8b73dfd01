// SPDX-License-Identifier: GPL-2.0-only
//! The checks of this node's cluster file systems.

use dlm_controld_client::hang::Cause;
use dlm_controld_client::hang::HANG;
use dlm_controld_client::hang::Hang;
use dlm_users::mounts::shell_word;

use super::Check;
use super::Finding;
use super::Findings;
use super::Subject;
use crate::file_systems::FileSystems;
use crate::file_systems::Mounted;
use crate::snapshot::Snapshot;

/// A mount that takes longer is reported. Replaying large journals takes seconds.
pub(super) const MOUNT_OVERDUE_S: u64 = 30;

/// The mount options that endanger data, as the kernel shows them, and what each does.
const HAZARDS: [(&str, &str); 4] = [
    ("localflocks", "its file locks do not exclude other nodes"),
    (
        "nobarrier",
        "a power cut can lose synced data; GFS2's `barrier` sets it too",
    ),
    ("barrier=0", "a power cut can lose synced data"),
    (
        "coherency=buffered",
        "other nodes can read stale data after a direct write",
    ),
];

impl Findings<'_> {
    pub(super) fn file_systems(&mut self, snapshot: &Snapshot) {
        let all = &snapshot.file_systems;
        self.states(all);
        for point in &all.missing {
            let text = format!("{} is in /etc/fstab, but is not mounted", point.display());
            let word = shell_word(point);
            let remedy = format!("run `systemctl start {word}`; if that fails, read its journal");
            let finding = Check::FS_NOT_MOUNTED.fails(text);
            self.all.push(finding.with_remedy(remedy));
        }
        for point in &all.read_only {
            let text = format!("{} is read-only, unlike in /etc/fstab", point.display());
            let remedy = "look for an error in the kernel log; without one, mount it again";
            let finding = Check::FS_NOT_MOUNTED.fails(text);
            self.all.push(finding.with_remedy(remedy.to_owned()));
        }
        let cluster = snapshot.cmand.as_ref().map_or("", |it| &it.status.cluster);
        all.mounted.iter().for_each(|it| self.options(it, cluster));
        // A recovery or a withdrawal explains the wait, and has its own finding.
        let lockspaces = snapshot.dlm_controld.iter().flat_map(|it| &it.lockspaces);
        for lockspace in lockspaces.filter(|it| !it.is_blocked()) {
            let table = format!("{cluster}:{}", lockspace.name);
            let is_explained = all.recovering.contains(&table) || all.withdrawn.contains(&table);
            if let Some(hang) = lockspace.hang.as_ref().filter(|_| !is_explained) {
                let finding = blocked(snapshot, &lockspace.name, hang);
                let subject = Subject::Lockspace(lockspace.name.clone());
                self.all.push(finding.about(subject));
            }
        }
    }

    fn states(&mut self, all: &FileSystems) {
        for table in &all.withdrawn {
            self.add(Check::FS_WITHDRAWN, format!("GFS2 {table} has withdrawn"));
        }
        // GFS2 also waits while its lockspace does, and then that is the cause to report.
        if self
            .all
            .iter()
            .all(|it| it.check != Check::LOCKSPACE_BLOCKED)
        {
            for table in &all.recovering {
                self.add(
                    Check::FS_RECOVERING,
                    format!("GFS2 {table} waits for journal recovery"),
                );
            }
        }
        for mount in all.mounting.iter().filter(|it| it.age_s >= MOUNT_OVERDUE_S) {
            let text = format!(
                "a mount (pid {}) has waited for {} s",
                mount.pid, mount.age_s
            );
            self.add(Check::MOUNT_WAITING, text);
        }
    }

    fn options(&mut self, mounted: &Mounted, cluster: &str) {
        let mount = &mounted.mount;
        let table = mounted.unlocked_table.as_ref();
        let mut hazards = HAZARDS.to_vec();
        hazards.retain(|(option, ..)| mount.has(option));
        // With another lock table, it is a snapshot or a local file system.
        let is_renamed = mount.options.iter().any(|it| it.starts_with("locktable="));
        let is_of_cluster = |it: &String| it.starts_with(&format!("{cluster}:")) && !is_renamed;
        if table.is_some() {
            let hazard = ("lock_nolock", "it ignores the other nodes");
            hazards = Vec::from_iter(table.is_some_and(is_of_cluster).then_some(hazard));
        }
        for (option, effect) in hazards {
            let point = mount.point.display();
            let text = format!("{point} is mounted with {option}, so {effect}");
            self.add(Check::MOUNT_OPTIONS, text);
        }
    }
}

/// The message is the same for as long as the hang lasts, because each change is multicast.
fn blocked(snapshot: &Snapshot, lockspace: &str, hang: &Hang) -> Finding {
    let name = |id| {
        let mut nodes = snapshot.cmand.iter().flat_map(|cmand| &cmand.nodes);
        let node = nodes.find(|node| node.node == id);
        node.map_or_else(|| format!("node {id}"), |node| node.name.clone())
    };
    let place = hang.mount_point.as_deref().unwrap_or(lockspace);
    let word = shell_word(place.as_ref());
    let general = Check::FS_BLOCKED.remedy;
    let (cause, remedy) = match &hang.cause {
        Cause::Suspended { device } => (
            format!("its device is suspended on {}", snapshot.node_name()),
            format!("run `dmsetup resume {device}` on {}", snapshot.node_name()),
        ),
        Cause::Frozen { node } => (
            format!("{} has frozen it", name(*node)),
            format!("run `fsfreeze --unfreeze {word}` on {}", name(*node)),
        ),
        Cause::Held {
            resource,
            node,
            pid: None,
        } => (
            format!("{} does not release {resource}", name(*node)),
            format!("check the storage and the kernel log of {}", name(*node)),
        ),
        Cause::Held {
            resource,
            node,
            pid: Some(pid),
        } => (
            format!("pid {pid} on {} holds {resource}", name(*node)),
            format!("read /proc/{pid}/stack on {}", name(*node)),
        ),
        Cause::Deadlock => (
            "its users wait for each other".to_owned(),
            general.to_owned(),
        ),
        Cause::Unknown => ("a lock is not granted".to_owned(), general.to_owned()),
    };
    let text = format!("{place} has hung for over {} s: {cause}", HANG.as_secs());
    Check::FS_BLOCKED.fails(text).with_remedy(remedy)
}

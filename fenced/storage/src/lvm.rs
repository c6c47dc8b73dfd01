// SPDX-License-Identifier: GPL-2.0-only
//! Finds the physical volumes of shared volume groups, before a logical volume is active on them.
//!
//! `pvs` opens every disk, so it never runs periodically. It runs when a group's lockspace starts,
//! when the group's backup file changes, when a peer's use of a LUN changes, and when a device
//! appears while a volume is missing. After a local change, it is repeated until it succeeds.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::process::Command;
use std::process::Stdio;
use std::sync::mpsc::Receiver;
use std::time::Duration;
use std::time::Instant;
use std::time::SystemTime;

use storage_core::disk::Path;

use crate::sysfs::Sysfs;
use crate::users::User;

/// The name that stands for all shared groups, whether or not they have a lockspace.
pub(crate) const ALL: &str = "*";

/// After this long, the volumes of the previous lookup are no longer taken to be all.
const LOOKUP_LIMIT: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_secs(4);

#[derive(Default)]
struct Group {
    /// The time of the backup file and the count of peers' changes, at the last lookup.
    version: Option<(Option<SystemTime>, u64)>,
    /// The highest disk sequence number at that time.
    newest: u64,
    /// The running lookup, and when it is overdue.
    lookup: Option<(Receiver<Vec<Path>>, Instant)>,
    /// The devices that were found. Another disk may get the name of one that is removed.
    volumes: Option<Vec<Path>>,
    /// Whether the backup file has changed since the last successful lookup began.
    may_have_grown: bool,
    /// When to repeat the lookup, if it has failed since that change.
    retry_at: Option<Instant>,
}

/// The volume groups that have a lockspace.
#[derive(Default)]
pub(crate) struct Groups(BTreeMap<String, Group>);

impl Groups {
    /// Starts the lookups that are due. Each one calls `notify` when it ends.
    pub(crate) fn update(
        &mut self,
        sysfs: &Sysfs,
        lockspaces: &BTreeSet<String>,
        peer_changes: u64,
        notify: fn(),
    ) {
        let names = lockspaces.iter().filter_map(|it| it.strip_prefix("lvm_"));
        let names = BTreeSet::from_iter(names.filter(|it| *it != "global"));
        self.0.retain(|name, _| names.contains(name.as_str()));
        let newest = std::cell::LazyCell::new(|| {
            let usable = sysfs
                .list("sys/block")
                .into_iter()
                .filter(|it| sysfs.attribute(it, "size") != "0");
            usable.map(|it| sysfs.path(&it).sequence).max().unwrap_or(0)
        });
        for name in names {
            let group = self.0.entry(name.to_owned()).or_default();
            if let Some(volumes) = group.lookup.as_ref().and_then(|it| it.0.try_recv().ok()) {
                group.lookup = None;
                // A group has at least one volume, so an empty result is a failure.
                group.may_have_grown &= volumes.is_empty();
                group.retry_at = group.may_have_grown.then(|| Instant::now() + RETRY_DELAY);
                if !volumes.is_empty() || group.volumes.is_none() {
                    group.volumes = Some(volumes);
                }
            }
            let backup = sysfs.0.join("etc/lvm/backup").join(name).metadata();
            let backup = backup.and_then(|it| it.modified()).ok();
            group.may_have_grown |= group.version.is_some_and(|it| it.0 != backup);
            let version = Some((backup, peer_changes));
            let is_complete = group
                .volumes
                .as_ref()
                .is_some_and(|all| !all.is_empty() && all.iter().all(|it| is_present(sysfs, it)));
            let is_due = group.version != version
                || !is_complete && group.newest < *newest
                || group.retry_at.is_some_and(|it| it <= Instant::now());
            if group.lookup.is_none() && is_due {
                group.newest = *newest;
                let (name, (sender, lookup)) = (name.to_owned(), std::sync::mpsc::channel());
                let deadline = Instant::now() + LOOKUP_LIMIT;
                (group.version, group.lookup) = (version, Some((lookup, deadline)));
                std::thread::spawn(move || sender.send(physical_volumes(&name)).map(|()| notify()));
            }
        }
    }

    /// The lockspaces whose first lookup still runs.
    pub(crate) fn unresolved(&self) -> BTreeSet<String> {
        self.0
            .iter()
            .filter(|it| it.1.volumes.is_none())
            .map(|it| format!("lvm_{}", it.0))
            .collect()
    }

    /// The groups that `pvs` does not show, or for which it hangs. Only one that this node may have
    /// extended counts as active and blocks its fencing, so that a stalled node can be evicted.
    pub(crate) fn unknown(&self) -> impl Iterator<Item = User> {
        let unknown = self.0.iter().filter(|(name, group)| {
            *name != ALL && group.volumes.as_ref().is_some_and(Vec::is_empty)
                || group.retry_at.is_some()
                || group
                    .lookup
                    .as_ref()
                    .is_some_and(|it| it.1 <= Instant::now())
        });
        unknown.map(|(name, group)| User::of_group(name, "", group.may_have_grown))
    }

    pub(crate) fn users(&self, sysfs: &Sysfs) -> impl Iterator<Item = User> {
        self.0.iter().flat_map(move |(name, group)| {
            let present = group
                .volumes
                .iter()
                .flatten()
                .filter(|it| is_present(sysfs, it));
            present.map(|it| User::of_group(name, &it.name, false))
        })
    }
}

fn is_present(sysfs: &Sysfs, volume: &Path) -> bool {
    !volume.name.is_empty() && sysfs.path(&volume.name) == *volume
}

/// The system's devices file comes first, because it chooses between clones and excludes dead
/// disks. A group that it does not show has a devices file of its own.
fn physical_volumes(group: &str) -> Vec<Path> {
    match run_pvs(group, &[]) {
        found if found.is_empty() && group != ALL => {
            run_pvs(group, &["--config", "devices/use_devicesfile=0"])
        }
        found => found,
    }
}

/// A missing volume has an empty name. This takes no lock, because the group's lockspace is waiting
/// for the result.
fn run_pvs(group: &str, options: &[&str]) -> Vec<Path> {
    let arguments = "pvs --readonly --nolocking --shared --noheadings -o vg_shared,vg_name,pv_name";
    let output = Command::new("lvm")
        .args(arguments.split(' '))
        .args(options)
        .stdin(Stdio::null())
        .output();
    let output = output.map(|it| it.stdout).unwrap_or_default();
    let sysfs = Sysfs::local();
    let volume = |line: &str| match Vec::from_iter(line.split_whitespace())[..] {
        ["shared", name, file] if [name, ALL].contains(&group) => {
            Some(sysfs.path(&sysfs.by_file(file).unwrap_or_default()))
        }
        _ => None,
    };
    String::from_utf8_lossy(&output)
        .lines()
        .filter_map(volume)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_lookup_after_a_local_change_blocks_fencing_until_one_succeeds() {
        let (sysfs, lockspaces) = (Sysfs("/none".into()), ["lvm_vg".into()].into());
        let group = Group {
            version: Some((None, 0)),
            volumes: Some(vec![sysfs.path("sda")]),
            may_have_grown: true,
            ..Group::default()
        };
        let mut groups = Groups([("vg".into(), group)].into());
        for (found, blocks) in [(vec![], Some(true)), (vec![sysfs.path("sdb")], None)] {
            let (sender, lookup) = std::sync::mpsc::channel();
            sender.send(found).unwrap();
            groups.0.get_mut("vg").unwrap().lookup = Some((lookup, Instant::now()));
            groups.update(&sysfs, &lockspaces, 0, || {});
            assert_eq!(groups.unknown().next().map(|it| it.is_active), blocks);
        }
    }

    #[test]
    fn hung_lookup_blocks_fencing_only_after_a_local_change() {
        for (backup, is_active) in [(None, false), (Some(SystemTime::UNIX_EPOCH), true)] {
            let group = Group {
                version: Some((backup, 0)),
                lookup: Some((std::sync::mpsc::channel().1, Instant::now())),
                ..Group::default()
            };
            let mut groups = Groups([("vg".into(), group)].into());
            groups.update(&Sysfs("/none".into()), &["lvm_vg".into()].into(), 1, || {});
            assert_eq!(groups.unknown().next().unwrap().is_active, is_active);
        }
    }

    #[test]
    fn group_is_unknown_while_its_lookup_is_overdue() {
        for (left, count) in [(1000 * LOOKUP_LIMIT, 0), (Duration::ZERO, 1)] {
            let group = Group {
                lookup: Some((std::sync::mpsc::channel().1, Instant::now() + left)),
                volumes: Some(vec![Sysfs("/none".into()).path("sda")]),
                ..Group::default()
            };
            assert_eq!(
                Groups([("vg".into(), group)].into()).unknown().count(),
                count
            );
        }
    }
}

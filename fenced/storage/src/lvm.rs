// SPDX-License-Identifier: GPL-2.0-only
//! Asks LVM for the physical volumes of shared volume groups.
//!
//! `pvs` opens every disk and can hang, so no fencing ever waits for it. `cman_tool verify` runs
//! it, and so does a cluster with configured keys, once when a group starts.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::process::Command;
use std::process::Stdio;
use std::sync::mpsc;
use std::sync::mpsc::Receiver;

use storage_core::disk::ALL_GROUPS;
use storage_core::disk::Path;

use crate::sysfs::Sysfs;
use crate::users::User;

/// A physical volume.
pub(crate) struct Volume {
    pub(crate) group: String,
    pub(crate) file: String,
}

enum Lookup {
    Running(Receiver<Vec<Path>>),
    /// The devices that were found. Another disk may get the name of one that is removed.
    Done(Vec<Path>),
}

struct Group {
    lookup: Lookup,
    /// The highest disk sequence number when the lookup began.
    newest_disk: u64,
}

impl Group {
    fn look_up(name: &str, newest_disk: u64, notify: fn()) -> Self {
        let name = name.to_owned();
        let (sender, receiver) = mpsc::channel();
        std::thread::spawn(move || sender.send(devices_of(&name)).map(|()| notify()));
        Self {
            lookup: Lookup::Running(receiver),
            newest_disk,
        }
    }
}

/// The volume groups that the surveys ask for.
#[derive(Default)]
pub(crate) struct Groups(BTreeMap<String, Group>);

impl Groups {
    /// Looks each of these groups up once, and forgets all others. A lookup that has found nothing
    /// is repeated when a disk appears, as after a late login. Each one calls `notify` at its end.
    pub(crate) fn update(&mut self, sysfs: &Sysfs, names: &BTreeSet<String>, notify: fn()) {
        self.0.retain(|name, _| names.contains(name));
        for name in names {
            let newest_disk = newest_disk(sysfs);
            let start = || Group::look_up(name, newest_disk, notify);
            let group = self.0.entry(name.clone()).or_insert_with(start);
            if let Lookup::Running(receiver) = &group.lookup
                && let Ok(devices) = receiver.try_recv()
            {
                group.lookup = Lookup::Done(devices);
            }
            let is_empty = matches!(&group.lookup, Lookup::Done(devices) if devices.is_empty());
            if is_empty && group.newest_disk < newest_disk {
                *group = start();
            }
        }
    }

    /// The lockspaces whose lookup still runs.
    pub(crate) fn unresolved(&self) -> BTreeSet<String> {
        let groups = self.0.iter();
        let running = groups.filter(|(_, group)| matches!(group.lookup, Lookup::Running(_)));
        running.map(|(name, _)| format!("lvm_{name}")).collect()
    }

    pub(crate) fn users(&self, sysfs: &Sysfs) -> Vec<User> {
        let mut users = Vec::new();
        for (name, group) in &self.0 {
            let Lookup::Done(devices) = &group.lookup else {
                continue;
            };
            let present = devices
                .iter()
                .filter(|device| sysfs.path(&device.name) == **device);
            users.extend(present.map(|device| User::of_group(name, &device.name, false)));
        }
        users
    }
}

fn newest_disk(sysfs: &Sysfs) -> u64 {
    let disks = sysfs.list("sys/block").into_iter();
    let usable = disks.filter(|disk| sysfs.attribute(disk, "size") != "0");
    usable
        .map(|disk| sysfs.path(&disk).sequence)
        .max()
        .unwrap_or(0)
}

/// The system's devices file comes first, because it chooses between clones and excludes dead
/// disks. A group that it does not show has a devices file of its own.
fn devices_of(group: &str) -> Vec<Path> {
    let find = |options: &[&str]| {
        let mut volumes = shared_volumes(options);
        volumes.retain(|volume| group == ALL_GROUPS || volume.group == group);
        volumes
    };
    let mut volumes = find(&[]);
    if volumes.is_empty() && group != ALL_GROUPS {
        volumes = find(&["--config", "devices/use_devicesfile=0"]);
    }
    let sysfs = Sysfs::local();
    let devices = volumes
        .iter()
        .filter_map(|volume| sysfs.by_file(&volume.file));
    devices.map(|device| sysfs.path(&device)).collect()
}

/// This takes no lock, because a group's lockspace may be waiting for the result.
pub(crate) fn shared_volumes(options: &[&str]) -> Vec<Volume> {
    let arguments = "pvs --readonly --nolocking --shared --noheadings -o vg_shared,vg_name,pv_name";
    let output = Command::new("lvm")
        .args(arguments.split(' '))
        .args(options)
        .stdin(Stdio::null())
        .output();
    let output = output.map(|output| output.stdout).unwrap_or_default();
    let volume = |line: &str| match Vec::from_iter(line.split_whitespace())[..] {
        ["shared", group, file] if file.starts_with('/') => Some(Volume {
            group: group.to_owned(),
            file: file.to_owned(),
        }),
        _ => None,
    };
    let lines = String::from_utf8_lossy(&output);
    lines.lines().filter_map(volume).collect()
}

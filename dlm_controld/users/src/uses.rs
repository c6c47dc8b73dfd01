// SPDX-License-Identifier: GPL-2.0-only
//! What each lockspace protects.

use std::path::Path;
use std::path::PathBuf;

use crate::Device;
use crate::Kind;
use crate::files::entries;
use crate::files::field;
use crate::files::name;
use crate::files::text;
use crate::mounts::Mount;

/// A lockspace of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Use {
    /// Its name.
    pub lockspace: String,
    /// What it is for.
    pub kind: Kind,
    /// The block device of a file system or an array, the active volumes of a group, or the
    /// character device through which programs lock.
    pub devices: Vec<Device>,
}

/// An active logical volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Volume {
    /// The name of its group.
    pub group: String,
    /// Its name in `/dev/mapper`.
    pub name: String,
    /// Its UUID without hyphens.
    pub uuid: String,
    /// Its device.
    pub device: Device,
}

impl Use {
    /// Those of the mounts that are on its devices.
    pub fn mounts<'a>(&self, all: &'a [Mount]) -> impl Iterator<Item = &'a Mount> {
        let is_block = self.kind != Kind::Programs;
        all.iter()
            .filter(move |mount| is_block && self.devices.contains(&mount.device))
    }

    /// The directory of a GFS2 in sysfs. Its name is the lock table.
    #[must_use]
    pub fn gfs2_directory(&self, root: &Path) -> Option<PathBuf> {
        let mut all = gfs2_directories(root).into_iter();
        let found = all.find(|(_, device)| self.devices.contains(device))?;
        (self.kind == Kind::Gfs2).then_some(found.0)
    }

    /// Whether it is a GFS2 that some node has frozen.
    #[must_use]
    pub fn is_frozen(&self, root: &Path) -> bool {
        let directory = self.gfs2_directory(root);
        directory.is_some_and(|it| text(&it.join("freeze")) == "1")
    }
}

/// The lockspaces, by name. Only root can see which device an OCFS2 has.
#[must_use]
pub fn uses(root: &Path) -> Vec<Use> {
    let mut names = Vec::from_iter(
        entries(&root.join("sys/kernel/dlm"))
            .iter()
            .map(|it| name(it)),
    );
    names.sort();
    let describe = |lockspace: String| {
        let (kind, devices) = classify(root, &lockspace);
        Use {
            lockspace,
            kind,
            devices,
        }
    };
    names.into_iter().map(describe).collect()
}

fn classify(root: &Path, lockspace: &str) -> (Kind, Vec<Device>) {
    if let Some(group) = lockspace.strip_prefix("lvm_") {
        let volumes = volumes(root).into_iter().filter(|it| it.group == group);
        let kind = match group {
            "global" => Kind::Lvm,
            _ => Kind::VolumeGroup,
        };
        return (kind, volumes.map(|volume| volume.device).collect());
    }
    // A snapshot's lock table can differ from the original's in the cluster's name alone.
    let cluster = text(&root.join("sys/kernel/config/dlm/cluster/cluster_name"));
    let mut tables = gfs2_directories(root);
    tables.retain(|(it, _)| name(it).ends_with(&format!(":{lockspace}")));
    tables.sort_by_key(|(it, _)| name(it) != format!("{cluster}:{lockspace}"));
    if let Some((_, device)) = tables.first() {
        return (Kind::Gfs2, vec![*device]);
    }
    let misc = root.join(format!("sys/class/misc/dlm_{lockspace}"));
    if let Some(device) = Device::of_directory(&misc) {
        return (Kind::Programs, vec![device]);
    }
    let state = text(&root.join(format!("sys/kernel/debug/ocfs2/{lockspace}/fs_state")));
    if let Some(device) = field(&state, "    Device => Id:").and_then(Device::parse) {
        return (Kind::Ocfs2, vec![device]);
    }
    let mut blocks = entries(&root.join("sys/block")).into_iter();
    match blocks.find(|block| text(&block.join("md/uuid")) == lockspace) {
        Some(array) => (Kind::Raid, Vec::from_iter(Device::of_directory(&array))),
        None => (Kind::Other, Vec::new()),
    }
}

/// The directory and device of each GFS2, from the start of its mount to the end of its unmount.
#[must_use]
pub fn gfs2_directories(root: &Path) -> Vec<(PathBuf, Device)> {
    let with_device = |directory: PathBuf| {
        let device = Device::parse(&text(&directory.join("id")))?;
        Some((directory, device))
    };
    let all = entries(&root.join("sys/fs/gfs2")).into_iter();
    all.filter_map(with_device).collect()
}

/// The active logical volumes of all groups.
#[must_use]
pub fn volumes(root: &Path) -> Vec<Volume> {
    let volume = |block: &PathBuf| {
        // The group's UUID precedes the volume's.
        let uuid = text(&block.join("dm/uuid"));
        let uuid = uuid.strip_prefix("LVM-")?.get(32..)?.to_owned();
        let name = text(&block.join("dm/name"));
        Some(Volume {
            group: volume_group(&name),
            name,
            uuid,
            device: Device::of_directory(block)?,
        })
    };
    let blocks = entries(&root.join("sys/block"));
    blocks.iter().filter_map(volume).collect()
}

/// LVM joins the names of group and volume with a hyphen, and doubles the hyphens in them.
#[must_use]
pub fn volume_group(mapper_name: &str) -> String {
    let marked = mapper_name.replace("--", "/");
    let group = marked.split('-').next().unwrap_or_default();
    group.replace('/', "-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_lockspace_is_found_with_its_devices() {
        let root = tempfile::tempdir().unwrap();
        let uuid = format!("LVM-{}", "g".repeat(64));
        let names = [
            "C0",
            "a-1",
            "apps",
            "gone",
            "lvm_global",
            "lvm_my-vg",
            "web",
        ];
        let lockspaces = names.map(|name| format!("kernel/dlm/{name}/id"));
        let files = [
            ("kernel/config/dlm/cluster/cluster_name", "beta"),
            ("fs/gfs2/a-copy:web/id", "8:1"),
            ("fs/gfs2/beta:web/id", "8:2"),
            ("fs/gfs2/copy:web/id", "8:3"),
            ("kernel/debug/ocfs2/C0/fs_state", "    Device => Id: 8,4  U"),
            ("class/misc/dlm_apps/dev", "10:5"),
            ("block/md0/md/uuid", "a-1"),
            ("block/md0/dev", "9:0"),
            ("block/dm-0/dm/uuid", &uuid),
            ("block/dm-0/dm/name", "my--vg-a--b"),
            ("block/dm-0/dev", "253:0"),
            ("block/dm-1/dm/uuid", &uuid),
            ("block/dm-1/dm/name", "my--vg--local-a"),
            ("block/dm-1/dev", "253:1"),
        ];
        for (path, text) in lockspaces.iter().map(|it| (&**it, "1")).chain(files) {
            let path = root.path().join("sys").join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, format!("{text}\n")).unwrap();
        }
        let found = uses(root.path()).into_iter();
        let expected = [
            (Kind::Ocfs2, vec![Device(8, 4)]),
            (Kind::Raid, vec![Device(9, 0)]),
            (Kind::Programs, vec![Device(10, 5)]),
            (Kind::Other, vec![]),
            (Kind::Lvm, vec![]),
            (Kind::VolumeGroup, vec![Device(253, 0)]),
            (Kind::Gfs2, vec![Device(8, 2)]),
        ];
        assert_eq!(
            Vec::from_iter(found.map(|it| (it.kind, it.devices))),
            expected
        );
    }
}

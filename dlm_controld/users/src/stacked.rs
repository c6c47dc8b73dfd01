// SPDX-License-Identifier: GPL-2.0-only
//! The block devices that rest on others, such as a guest's partitions or a mounted image.

use std::path::Path;
use std::path::PathBuf;

use crate::Device;
use crate::Kind;
use crate::Use;
use crate::files::entries;
use crate::files::text;
use crate::mounts;

/// A loop device and the file behind it.
struct Loop {
    device: Device,
    file: PathBuf,
}

impl Loop {
    /// The one with this directory in sysfs.
    fn at(directory: &Path) -> Option<Self> {
        let file = PathBuf::from(text(&directory.join("loop/backing_file")));
        let device = Device::of_directory(directory)?;
        file.has_root().then_some(Self { device, file })
    }
}

/// Those on a lockspace's devices, in the order in which they can be removed.
#[must_use]
pub fn on(root: &Path, usage: &Use) -> Vec<Device> {
    match usage.kind {
        Kind::Programs => Vec::new(),
        Kind::Gfs2 | Kind::Ocfs2 | Kind::VolumeGroup | Kind::Raid | Kind::Lvm | Kind::Other => {
            above(root, &usage.devices)
        }
    }
}

/// The same for any devices. A loop device is found by the path of its file.
#[must_use]
pub fn above(root: &Path, bottom: &[Device]) -> Vec<Device> {
    let mounts = mounts::own(root);
    let blocks = entries(&root.join("sys/block"));
    let loops = Vec::from_iter(blocks.iter().filter_map(|block| Loop::at(block)));
    let mut found = bottom.to_vec();
    let mut next = 0;
    while let Some(&device) = found.get(next) {
        let directory = device.directory(root);
        let mut upper = entries(&directory);
        upper.retain(|it| it.join("partition").exists());
        upper.extend(entries(&directory.join("holders")));
        let own = mounts.iter().filter(|mount| mount.device == device);
        let paths = Vec::from_iter(own.map(|it| it.point.clone()).chain(device.file(root)));
        let rests_on_it = |image: &&Loop| paths.iter().any(|path| image.file.starts_with(path));
        let images = loops.iter().filter(rests_on_it).map(|image| image.device);
        let holders = upper.iter().filter_map(|it| Device::of_directory(it));
        for device in holders.chain(images) {
            if !found.contains(&device) {
                found.push(device);
            }
        }
        next += 1;
    }
    found.drain(bottom.len()..).rev().collect()
}

/// The name under which an administrator knows a device.
#[must_use]
pub fn name(root: &Path, device: Device) -> Option<PathBuf> {
    match text(&device.directory(root).join("dm/name")).as_str() {
        "" => device.file(root),
        name => Some(root.join("dev/mapper").join(name)),
    }
}

/// The program and option that remove a device. A partition goes with its disk.
#[must_use]
pub fn removal(root: &Path, device: Device) -> Option<[&'static str; 2]> {
    let commands = [
        ("dm", ["dmsetup", "remove"]),
        ("loop", ["losetup", "--detach"]),
        ("md", ["mdadm", "--stop"]),
    ];
    let directory = device.directory(root);
    commands
        .into_iter()
        .find_map(|(driver, command)| directory.join(driver).exists().then_some(command))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stack_is_listed_from_its_top() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        for (path, text) in [
            ("proc/self/mountinfo", "30 1 253:1 / /guest rw - ext4 a rw"),
            ("sys/dev/block/253:0/holders/dm-1/dev", "253:1"),
            ("sys/dev/block/253:1/dm/name", "vm1p1"),
            ("sys/block/loop0/dev", "7:0"),
            ("sys/block/loop0/loop/backing_file", "/guest/image"),
            ("sys/block/loop1/dev", "7:1"),
            ("sys/block/loop1/loop/backing_file", "/guests/image"),
            ("sys/dev/block/7:0/loop/offset", "0"),
            ("sys/dev/block/7:0/loop0p1/partition", "1"),
            ("sys/dev/block/7:0/loop0p1/dev", "259:0"),
        ] {
            std::fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
            std::fs::write(root.join(path), text).unwrap();
        }
        let found = above(root, &[Device(253, 0)]);
        assert_eq!(found, [Device(259, 0), Device(7, 0), Device(253, 1)]);
        let programs = found.iter().map(|it| removal(root, *it).map(|it| it[0]));
        assert!(programs.eq([None, Some("losetup"), Some("dmsetup")]));
        assert_eq!(name(root, found[2]), Some(root.join("dev/mapper/vm1p1")));
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Finds the block devices whose data a lockspace guards, also while it is still starting.

use std::collections::BTreeSet;

use crate::sysfs::Sysfs;
use crate::sysfs::printable;

/// The use of one block device.
pub(crate) struct User {
    pub(crate) lockspace: String,
    pub(crate) label: String,
    /// Empty if the device has been removed under its user.
    pub(crate) device: String,
    pub(crate) is_active: bool,
}

impl User {
    fn new(lockspace: &str, kind: &str, name: &str, device: &str) -> Self {
        let label = format!("{kind} {}", printable(name));
        Self {
            lockspace: lockspace.to_owned(),
            label,
            device: device.to_owned(),
            is_active: true,
        }
    }

    pub(crate) fn of_group(group: &str, device: &str, is_active: bool) -> Self {
        Self {
            is_active,
            ..Self::new(&format!("lvm_{group}"), "lvm", group, device)
        }
    }
}

pub(crate) fn find(sysfs: &Sysfs, lockspaces: &BTreeSet<String>) -> Vec<User> {
    let mut all = Vec::new();
    for table in sysfs.list("sys/fs/gfs2") {
        let text = |name: &str| sysfs.text(&format!("sys/fs/gfs2/{table}/{name}"));
        // `proto_name` cannot be read safely during a mount, so the lockspace shows the protocol.
        if let (Some((_, lockspace)), id) = (table.split_once(':'), text("id"))
            && !id.is_empty()
        {
            all.push(User::new(
                lockspace,
                "gfs2",
                &table,
                &sysfs.by_number(&id).unwrap_or_default(),
            ));
        }
    }
    for device in sysfs.list("sys/block") {
        let text = |name: &str| sysfs.attribute(&device, name);
        if device.starts_with("md") {
            let uuid = text("md/uuid");
            all.push(User::new(&uuid, "md", &uuid, &device));
        } else if device.starts_with("dm-") && text("dm/uuid").starts_with("LVM-") {
            all.push(User::of_group(&group_of(&text("dm/name")), &device, true));
        }
    }
    for lockspace in lockspaces {
        all.extend(
            ocfs2(sysfs, lockspace)
                .iter()
                .map(|it| User::new(lockspace, "ocfs2", lockspace, it)),
        );
    }
    all.retain(|it| lockspaces.contains(&it.lockspace));
    all
}

/// LVM joins the names of group and volume with a hyphen, and doubles the hyphens in them.
fn group_of(name: &str) -> String {
    name.replace("--", "/")
        .split('-')
        .next()
        .unwrap_or_default()
        .replace('/', "-")
}

/// OCFS2 names its lockspace after its UUID, and shows its device only once it is mounted.
fn ocfs2(sysfs: &Sysfs, lockspace: &str) -> BTreeSet<String> {
    if lockspace.len() != 32
        || !lockspace
            .bytes()
            .all(|it| matches!(it, b'0'..=b'9' | b'A'..=b'F'))
    {
        return BTreeSet::new();
    }
    let uuid = [0..8, 8..12, 12..16, 16..20, 20..32]
        .map(|it| &lockspace[it])
        .join("-");
    if let Some(device) = sysfs.by_file(&format!("dev/disk/by-uuid/{}", uuid.to_lowercase())) {
        return BTreeSet::from([device]);
    }
    &sysfs.list("sys/fs/ocfs2") & &sysfs.list("sys/class/block")
}

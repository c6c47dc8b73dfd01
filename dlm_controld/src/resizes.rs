// SPDX-License-Identifier: GPL-2.0-only
//! Has the other nodes refresh a shared volume that has been resized here.
//!
//! An lvmlockd without libdlmcontrol does not ask for that. A node with the old size would then get
//! I/O errors once the file system has grown.

use std::collections::BTreeSet;

/// The first bytes of a device-mapper device's "change" uevents.
pub(crate) const UEVENTS: &[u8] = b"change@/devices/virtual/block/dm-";

/// The length of the UUID of a volume that users see. LVM's internal layers have a suffix.
const VOLUME_UUID_LEN: usize = "LVM-".len() + 64;

/// The command for the other nodes, if this uevent reports a new size of a shared volume.
///
/// The command takes the group's lock, so it cannot load a size that is out of date. A node that it
/// resizes asks the others in turn, which changes nothing more.
pub(crate) fn refresh(uevent: &[u8], lockspaces: &BTreeSet<String>) -> Option<String> {
    let mut entries = str::from_utf8(uevent).ok()?.split('\0');
    let device = entries.next()?.strip_prefix("change@")?;
    entries.find(|entry| *entry == "RESIZE=1")?;
    let read = |file: &str| std::fs::read_to_string(format!("/sys{device}/dm/{file}")).ok();
    command(read("name")?.trim(), read("uuid")?.trim(), lockspaces)
}

fn command(name: &str, uuid: &str, lockspaces: &BTreeSet<String>) -> Option<String> {
    // One hyphen separates the group from the volume, and those in their names are doubled.
    let is_its_group = |group: &str| {
        let volume = name.strip_prefix(&format!("{}-", group.replace('-', "--")));
        volume.is_some_and(|volume| !volume.starts_with('-'))
    };
    let mut groups = lockspaces.iter().filter_map(|it| it.strip_prefix("lvm_"));
    let is_volume = uuid.starts_with("LVM-") && uuid.len() == VOLUME_UUID_LEN;
    (is_volume && groups.any(is_its_group))
        .then(|| format!("lvm lvchange --refresh /dev/mapper/{name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_volume_of_a_started_group_is_refreshed() {
        let lockspaces = ["lvm_a", "lvm_my-data", "b"].map(String::from).into();
        let uuid = format!("LVM-{}", "0".repeat(64));
        for (name, suffix, is_refreshed) in [
            ("a-web", "", true),
            ("my--data-web--2", "", true),
            ("a--local-root", "", false),
            ("b-web", "", false),
            ("a-pool_tdata", "-tdata", false),
        ] {
            let command = command(name, &format!("{uuid}{suffix}"), &lockspaces);
            assert_eq!(command.is_some(), is_refreshed, "{name}");
        }
    }
}

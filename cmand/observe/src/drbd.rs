// SPDX-License-Identifier: GPL-2.0-only
//! Finds the DRBD devices under a lockspace that lack a fencing policy.

use std::path::Path;

use dlm_users::files::entries;
use dlm_users::files::name;
use dlm_users::files::text;
use dlm_users::volume_group;

/// The most layers of device-mapper that are followed above a DRBD device.
const LAYERS_MAX: u32 = 8;

/// The names of those devices, such as `drbd0`. `drbdsetup` runs only if a lockspace uses DRBD.
pub(crate) fn unfenced_devices() -> Vec<String> {
    let shared = shared_devices(Path::new("/sys"));
    if shared.is_empty() {
        return Vec::new();
    }
    let mut devices = cluster_rt::drbd::unfenced_devices();
    devices.retain(|device| shared.contains(device));
    devices
}

/// The DRBD devices that carry a cluster file system or a volume of a shared group.
fn shared_devices(sys: &Path) -> Vec<String> {
    let devices = entries(&sys.join("class/block"));
    let names = devices.iter().map(|device| name(device));
    names
        .filter(|name| name.starts_with("drbd") && is_under_lockspace(sys, name, LAYERS_MAX))
        .collect()
}

fn is_under_lockspace(sys: &Path, block: &str, layers_left: u32) -> bool {
    let device = sys.join("class/block").join(block);
    let number = text(&device.join("dev"));
    let has_gfs2 = entries(&sys.join("fs/gfs2"))
        .iter()
        .any(|file_system| text(&file_system.join("id")) == number);
    let has_ocfs2 = sys.join("fs/ocfs2").join(block).exists();
    if has_gfs2 || has_ocfs2 || is_shared_volume(sys, &text(&device.join("dm/name"))) {
        return true;
    }
    let holders = entries(&device.join("holders"));
    layers_left > 0
        && holders
            .iter()
            .any(|holder| is_under_lockspace(sys, &name(holder), layers_left - 1))
}

fn is_shared_volume(sys: &Path, mapper_name: &str) -> bool {
    let lockspace = format!("kernel/dlm/lvm_{}", volume_group(mapper_name));
    sys.join(lockspace).exists()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_is_shared_through_its_file_system_or_its_volumes() {
        let sys = tempfile::tempdir().unwrap();
        for (path, content) in [
            ("class/block/drbd0/dev", "147:0"),
            ("fs/gfs2/alpha:web/id", "147:0"),
            ("class/block/drbd1/holders/dm-1", ""),
            ("class/block/dm-1/dm/name", "my--data-web"),
            ("kernel/dlm/lvm_my-data/id", "1"),
            ("class/block/drbd2/holders/dm-2", ""),
            ("class/block/dm-2/dm/name", "my--data--local-web"),
            ("class/block/drbd3/dev", "147:3"),
            ("fs/ocfs2/drbd3/filecheck", ""),
            ("class/block/drbd4/dev", "147:4"),
        ] {
            let path = sys.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, content).unwrap();
        }
        let mut found = shared_devices(sys.path());
        found.sort();
        assert_eq!(found, ["drbd0", "drbd1", "drbd3"]);
    }
}

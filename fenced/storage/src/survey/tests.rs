// SPDX-License-Identifier: GPL-2.0-only
//! Surveys of a sysfs tree in a temporary directory.

use std::fs;

use super::*;

/// Lines of `FILE=TEXT` and `LINK>TARGET`. A relative name is in `/sys/class/block`.
const TREE: &str = "/sys/block>.
sda/device/wwid=naa.1
sda/dev=8:0
sda/holders/dm-0=
sdb/device/wwid=naa.1
sdb/dev=8:16
dm-0/dm/name=mpatha
dm-0/dm/uuid=mpath-31
dm-0/slaves/sda=
dm-0/slaves/sdb=
dm-1/dm/name=my--vg-images
dm-1/dm/uuid=LVM-x
dm-1/slaves/dm-0=
/sys/dev/block/253:1>dm-1
/sys/fs/gfs2/alpha:images/id=253:1
/sys/dev/block/8:32>sdc
/sys/fs/gfs2/backup:images/id=8:32
/sys/kernel/config/dlm/cluster/cluster_name=alpha
/sys/kernel/dlm/images=
/sys/kernel/dlm/lvm_my-vg=
sdc/device/wwid=t10.ATA   disk\x1b
sdc/sdc1/partition=1
sdc1>sdc/sdc1
/dev/part>sdc1
/dev/map>dm-0
/dev/disk/by-uuid/0123abcd-0000-0000-0000-000000000000>nvme0n1
/sys/fs/ocfs2/sdc1=
/sys/fs/ocfs2/dm-1=
/proc/self/mountinfo=9 1 253:1 / /mnt rw - ocfs2 /dev/local rw,heartbeat=none
nvme0n1/wwid=eui.2
nvme0n1/device/nvme0/state=connecting
nvme0n1/device/nvme0/hostid=1234
nvme0c0n1/wwid=eui.2
nvme0c0n1/hidden=1
vda/dev=254:0
md0/md/uuid=u
md0/slaves/nvme0n1=
md0/slaves/vda=
md0/slaves/sdc1=
md0/md/dev-sdc1/state=faulty";

fn machine() -> (tempfile::TempDir, Surveyor) {
    let root = tempfile::tempdir().unwrap();
    let place = |name: &str| match name.strip_prefix('/') {
        Some(name) => root.path().join(name),
        None => root.path().join("sys/class/block").join(name),
    };
    for line in TREE.lines() {
        let (name, value) = line.split_once(['=', '>']).unwrap();
        fs::create_dir_all(place(name).parent().unwrap()).unwrap();
        match line.contains('>') {
            true => std::os::unix::fs::symlink(place(value), place(name)).unwrap(),
            false => fs::write(place(name), value).unwrap(),
        }
    }
    let read_maps =
        || multipath::parse("mpatha: 0 8 multipath 2 0 0 0 1 1 A 0 2 0 8:0 A 0 8:16 F 1");
    let surveyor = Surveyor {
        sysfs: Sysfs(root.path().into()),
        read_maps,
        ..Surveyor::new(None)
    };
    (root, surveyor)
}

fn uses(survey: &Survey) -> Vec<String> {
    survey
        .disks
        .iter()
        .flat_map(|(id, it)| it.users.values().map(move |it| format!("{id} {it}")))
        .collect()
}

#[test]
fn all_kinds_of_users_resolve_to_their_luns() {
    let (_root, mut surveyor) = machine();
    let ocfs2 = format!("{:0<32}", "0123ABCD");
    let survey = surveyor.survey(&Scope {
        starting: ["u".into(), ocfs2].into(),
        ..Scope::default()
    });
    assert_eq!(
        uses(&survey),
        [
            "disk.md_u md u",
            "eui.2 md u",
            "naa.1 gfs2 alpha:images",
            "naa.1 lvm my-vg",
            "t10.ATA_disk ocfs2 volume"
        ]
    );
    let (scsi, nvme) = (&survey.disks["naa.1"], &survey.disks["eui.2"]);
    assert_eq!((scsi.paths.len(), scsi.map.as_deref()), (2, Some("mpatha")));
    assert!(nvme.is_idle_mirror && !scsi.is_idle_mirror);
    assert!(scsi.unused.iter().eq(["sdb"]) && nvme.initiators.iter().eq(["1234"]));
    assert_eq!((nvme.paths.len(), nvme.controllers["nvme0"]), (1, false));
}

#[test]
fn lun_keeps_its_id_when_its_last_path_is_removed() {
    let (root, mut surveyor) = machine();
    let before = uses(&surveyor.survey(&Scope::default()));
    for name in ["sda", "sdb", "dm-0/slaves"] {
        fs::remove_dir_all(root.path().join("sys/block").join(name)).unwrap();
    }
    surveyor.memory.clear();
    assert_eq!(
        uses(&surveyor.survey(&Scope::default())),
        before,
        "from the map's UUID"
    );
    fs::remove_dir_all(root.path().join("sys/block/dm-1/slaves")).unwrap();
    assert_eq!(
        uses(&surveyor.survey(&Scope::default())),
        before,
        "from the last survey"
    );
}

#[test]
fn listed_partition_is_refused_unless_a_stock_agent_lists_it() {
    let (_root, mut surveyor) = machine();
    for (needs_whole, errors) in [(true, 2), (false, 1)] {
        let listed = Some(
            ["/dev/map", "/dev/none", "/dev/part"]
                .map(String::from)
                .into(),
        );
        let survey = surveyor.survey(&Scope {
            listed,
            needs_whole,
            ..Scope::default()
        });
        assert_eq!(survey.errors.len(), errors, "{:?}", survey.errors);
        assert_eq!(
            survey
                .disks
                .values()
                .filter(|it| it.listed.is_some())
                .count(),
            3 - errors
        );
    }
}

#[test]
fn starting_ocfs2_is_found_by_the_mount_command_of_root() {
    let (root, mut surveyor) = machine();
    let (process, lockspace) = (root.path().join("proc/7"), "F".repeat(32));
    fs::create_dir_all(&process).unwrap();
    fs::write(process.join("comm"), "mount.ocfs2\n").unwrap();
    fs::write(process.join("cmdline"), "mount.ocfs2\0/dev/map\0/mnt\0").unwrap();
    for uid in [1000, 0] {
        fs::write(process.join("status"), format!("Name:\nUid:\t{uid}\t0")).unwrap();
        let survey = surveyor.survey(&Scope {
            starting: [lockspace.clone()].into(),
            ..Scope::default()
        });
        assert_eq!(
            survey.disks["naa.1"].users.contains_key(&lockspace),
            uid == 0
        );
    }
}

#[test]
fn listed_partition_names_a_disk_without_a_wwid() {
    let (root, mut surveyor) = machine();
    fs::remove_file(root.path().join("sys/block/sdc/device/wwid")).unwrap();
    let survey = surveyor.survey(&Scope {
        listed: Some(["/dev/part".into()].into()),
        ..Scope::default()
    });
    let path = survey.disks["/dev/part"].paths.first().unwrap();
    assert_eq!((&*path.name, path.protocol), ("sdc", Protocol::Scsi));
}

#[test]
fn only_a_starting_lockspace_on_an_unfenced_drbd_is_refused() {
    let disk = |lockspace: &str, device: &str| {
        let disk = Disk {
            paths: [Sysfs("/nonexistent".into()).path(device)].into(),
            users: [(lockspace.to_owned(), String::new())].into(),
            ..Disk::default()
        };
        (device.to_owned(), disk)
    };
    let disks = [disk("a", "drbd0"), disk("b", "drbd1"), disk("c", "drbd2")].into();
    let starting = ["a".to_owned(), "b".to_owned()].into();
    let refusals = drbd_refusals(&disks, &starting, || vec!["drbd0".into(), "drbd2".into()]);
    assert_eq!(Vec::from_iter(refusals.keys()), ["a"]);
}

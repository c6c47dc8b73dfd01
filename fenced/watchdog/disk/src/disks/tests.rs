// SPDX-License-Identifier: GPL-2.0-only
//! Pills and refusals, on image files.

use std::fs;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use tempfile::TempDir;

use super::*;
use crate::format::Record;
use crate::format::Slot;
use crate::volume::Access;
use crate::volume::Volume;

const BOOT: Option<BootId> = Some(BootId([1; 16]));

fn blank(path: &Path) -> File {
    let file = File::create(path).unwrap();
    file.set_len(9 << 20).unwrap();
    file
}

fn disks(count: usize) -> (TempDir, Vec<Disk>, Disks) {
    let directory = TempDir::new().unwrap();
    let create = |index: usize| {
        let path = directory.path().join(index.to_string());
        blank(&path);
        let table = crate::create(&path, 11, &["n1", "N2"]).unwrap();
        let uuid = table.header.uuid.to_string();
        Disk { path, uuid }
    };
    let list: Vec<Disk> = (0..count).map(create).collect();
    let disks = Disks::new(&list).unwrap();
    (directory, list, disks)
}

fn n2(boot: u8) -> Owner {
    Owner {
        node: "n2".to_owned(),
        boot: BootId([boot; 16]),
        wait_ms: 11_000,
    }
}

fn overwrite(disk: &Disk, sector: usize, record: &Record) {
    let volume = Volume::open(&disk.path, Access::Write).unwrap();
    volume.write(sector, record).unwrap();
}

fn command(disk: &Disk, node: &str) -> Command {
    let table = crate::read(&disk.path).unwrap();
    table.slot(node).unwrap().message.command
}

#[test]
fn only_a_later_boot_clears_a_pill() {
    let (_directory, list, disks) = disks(1);
    disks.attach(&n2(1)).unwrap();
    let delivery = disks.deliver("n2", "n1", Command::Reset).unwrap();
    disks.attach(&n2(1)).unwrap();
    assert_eq!(disks.verify(&delivery, BOOT), Outcome::Held);
    disks.attach(&n2(2)).unwrap();
    assert_eq!(command(&list[0], "n2"), Command::Clear);
    assert_eq!(disks.verify(&delivery, BOOT), Outcome::Rebooted);
}

#[test]
fn a_pill_that_was_cleared_and_written_again_proves_nothing() {
    let (_directory, list, disks) = disks(1);
    let delivery = disks.deliver("n2", "n1", Command::Reset).unwrap();
    overwrite(&list[0], 4, &Message::CLEAR.encode());
    disks.deliver("n2", "n1", Command::Reset).unwrap();
    assert_eq!(disks.verify(&delivery, BOOT), Outcome::Lost);
}

#[test]
fn a_pill_needs_a_majority_before_and_after_the_wait() {
    let (_directory, list, disks) = disks(3);
    fs::remove_file(&list[0].path).unwrap();
    let delivery = disks.deliver("n2", "n1", Command::Reset).unwrap();
    assert_eq!(disks.verify(&delivery, BOOT), Outcome::Held);
    fs::remove_file(&list[1].path).unwrap();
    assert_eq!(disks.verify(&delivery, BOOT), Outcome::Lost);
    let result = disks.deliver("n2", "n1", Command::Reset);
    assert!(matches!(result, Err(Error::TooFew(2, _))), "{result:?}");
}

#[test]
fn a_hung_disk_neither_blocks_a_pill_nor_takes_it_later() {
    let (_directory, list, disks) = disks(3);
    let (release, hang) = channel::<()>();
    let deadline = Instant::now() + Duration::from_secs(600);
    disks.0[0].1.submit(deadline, move |_| hang.recv().unwrap());
    disks.deliver("n2", "n1", Command::Reset).unwrap();
    release.send(()).unwrap();
    assert!(disks.check("n2", 0).is_empty());
    assert_eq!(command(&list[0], "n2"), Command::Clear);
}

#[test]
fn a_poisoned_node_sends_no_pill() {
    let (_directory, list, disks) = disks(1);
    disks.deliver("n2", "n1", Command::Reset).unwrap();
    let result = disks.deliver("n1", "n2", Command::Reset);
    assert!(result.unwrap_err().to_string().contains("own mailbox"));
    assert_eq!(command(&list[0], "n1"), Command::Clear);
}

#[test]
fn a_stale_pill_for_the_sender_on_one_disk_does_not_prevent_fencing() {
    let (_directory, list, disks) = disks(3);
    let first = Disks::new(&list[..1]).unwrap();
    first.deliver("n1", "n2", Command::Reset).unwrap();
    let delivery = disks.deliver("n2", "n1", Command::Reset).unwrap();
    assert_eq!(disks.verify(&delivery, BOOT), Outcome::Held);
}

#[test]
fn a_wrong_disk_is_refused_and_not_written() {
    let (_other, other, _) = disks(1);
    let header = crate::read(&other[0].path).unwrap().header.encode();
    let changed = |at: usize| {
        let mut header = header;
        header[at] += 1;
        header
    };
    for (sector, record, message) in [
        (0, header, "its UUID is"),
        (0, changed(0), "no sbd header"),
        (0, changed(8), "unsupported sbd format 3.1"),
        (0, changed(14), "formatted for sectors"),
        (3, Slot::encode("n9", None), "no slot for node \"n2\""),
        (9, Slot::encode("n2", None), "\"n2\" has two slots"),
    ] {
        let (_directory, list, disks) = disks(1);
        overwrite(&list[0], sector, &record);
        let before = fs::read(&list[0].path).unwrap();
        let delivery = disks.deliver("n2", "n1", Command::Reset);
        for error in [delivery.unwrap_err(), disks.attach(&n2(1)).unwrap_err()] {
            assert!(error.to_string().contains(message), "{error}");
        }
        assert!(fs::read(&list[0].path).unwrap() == before, "{message}");
    }
}

#[test]
fn a_short_msgwait_and_a_repeated_disk_are_refused() {
    let (_directory, list, disks) = disks(1);
    let wait_ms = 11_001;
    let error = disks.attach(&Owner { wait_ms, ..n2(1) }).unwrap_err();
    assert!(error.to_string().contains("msgwait of 11 s"), "{error}");
    let twice = Disks::new(&[list[0].clone(), list[0].clone()]);
    assert!(matches!(twice, Err(Error::List)));
}

#[test]
fn a_disk_that_is_formatted_again_gives_no_lease() {
    let (_directory, list, disks) = disks(1);
    disks.attach(&n2(1)).unwrap();
    blank(&list[0].path);
    crate::create(&list[0].path, 11, &["n1", "n2"]).unwrap();
    let (_, errors) = disks.on_each(|drive, _| drive.poll(&n2(1)));
    assert!(matches!(errors[..], [Error::Disk(_, Fault::Changed)]));
}

#[test]
fn only_a_blank_disk_is_formatted() {
    let (_directory, list, _) = disks(1);
    let path = &list[0].path;
    // An sbd disk, then the superblocks of ext4, GFS2 and MD RAID 1.0.
    for offset in [None, Some(1080), Some(65_536), Some((9 << 20) - 8192)] {
        if let Some(offset) = offset {
            blank(path).write_all_at(b"x", offset).unwrap();
        }
        let before = fs::read(path).unwrap();
        let result = crate::create(path, 11, &["n1"]);
        assert!(matches!(result, Err(Error::Disk(_, Fault::InUse(_)))));
        assert!(fs::read(path).unwrap() == before);
    }
}

#[test]
fn slots_are_added_once_and_all_or_none() {
    let (_directory, list, _) = disks(1);
    let path = &list[0].path;
    let many: Vec<String> = (0..254).map(|number| format!("m{number}")).collect();
    assert!(crate::add(path, &many).is_err());
    assert!(crate::add(path, &["n4", "n 5"]).is_err());
    let slots = crate::add(path, &["n2", "n3", "N3"]).unwrap().slots;
    let names: Vec<&str> = slots.iter().map(|slot| slot.node.as_str()).collect();
    assert_eq!(names, ["n1", "N2", "n3"]);
}

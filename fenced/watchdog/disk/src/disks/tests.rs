// SPDX-License-Identifier: GPL-2.0-only
//! Pills and refusals, on image files.

use std::fs;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use cmand_view::BootId;
use tempfile::TempDir;
use watchdog_core::marks::Marks;
use watchdog_core::marks::Peer;
use watchdog_core::marks::Trace;

use super::*;
use crate::format::Record;
use crate::volume::Access;
use crate::volume::Volume;

/// The first boot of n2, before it has announced a mark.
const CLAIM: Claim = Claim {
    boot: BootId([1; 16]),
    marks: Marks([0; 3]),
};

const LIMIT: Duration = Duration::from_secs(60);

/// The sectors of n2.
const SLOT: usize = 3;
const MAILBOX: usize = 4;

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
        uptime_ms: 1000,
        peers: [].into(),
    }
}

fn n1() -> Owner {
    let node = "n1".to_owned();
    Owner { node, ..n2(1) }
}

/// Polls each disk once.
fn poll(disks: &Disks, owner: Owner) -> Vec<Reading> {
    let (readings, errors) = disks.on_each(LIMIT, |_| false, move |drive, _| drive.poll(&owner));
    assert!(errors.is_empty(), "{errors:?}");
    readings.into_iter().flatten().collect()
}

/// Disks on which n2 has armed.
fn armed(count: usize) -> (TempDir, Vec<Disk>, Disks) {
    let (directory, list, disks) = disks(count);
    poll(&disks, n2(1));
    (directory, list, disks)
}

fn deliver(disks: &Disks) -> Result<Delivery, Error> {
    disks.deliver(("n2", CLAIM), "n1", LIMIT)
}

/// The same disks, of which the first `count` are copies.
fn copies(list: &[Disk], count: usize) -> Disks {
    let mut list = list.to_vec();
    for disk in &mut list[..count] {
        let original = disk.path.clone();
        disk.path.set_extension("copy");
        fs::copy(original, &disk.path).unwrap();
    }
    Disks::new(&list).unwrap()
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
fn only_a_later_boot_clears_a_pill_and_needs_no_other() {
    let (_directory, list, disks) = armed(1);
    let delivery = deliver(&disks).unwrap();
    assert_eq!(poll(&disks, n2(1))[0].message.command, Command::Reset);
    assert_eq!(disks.verify(&delivery, CLAIM, LIMIT), Outcome::Held);
    poll(&disks, n2(2));
    assert_eq!(disks.verify(&delivery, CLAIM, LIMIT), Outcome::Rebooted);
    poll(&disks, n2(3));
    let delivery = deliver(&disks).unwrap();
    assert_eq!(command(&list[0], "n2"), Command::Clear);
    assert_eq!(disks.verify(&delivery, CLAIM, LIMIT), Outcome::Rebooted);
}

#[test]
fn a_copy_takes_no_pill_whether_it_was_made_before_or_after_arming() {
    for (count, copied, is_fenced) in [(1, 1, false), (2, 1, false), (3, 1, true), (3, 2, false)] {
        for polls_before in [0, 1] {
            let (_directory, list, victims) = disks(count);
            (0..polls_before).for_each(|_| drop(poll(&victims, n2(1))));
            let own = copies(&list, copied);
            poll(&victims, n2(1));
            let mut claim = CLAIM;
            claim.marks.0.fill(1001 * polls_before);
            assert_eq!(own.check("n2", 0, Some(claim)).len(), copied);
            match own.deliver(("n2", claim), "n1", LIMIT) {
                Ok(_) => assert!(is_fenced, "{copied} of {count}"),
                Err(error) => assert!(!is_fenced && error.to_string().contains("not shared")),
            }
        }
    }
}

#[test]
fn a_mark_belongs_to_its_disk_in_any_order_of_the_list() {
    let (_directory, mut list, _) = armed(2);
    list.sort_by(|a, b| b.uuid.cmp(&a.uuid));
    let marks = Marks([1000, 1001, 0]);
    let claim = Some(Claim { marks, ..CLAIM });
    let errors = Disks::new(&list).unwrap().check("n2", 0, claim);
    assert!(matches!(&errors[..], [Error::Disk(path, _)] if *path == list[0].path));
}

#[test]
fn a_poll_finds_the_slot_of_a_new_peer_and_notices_a_copy() {
    let (_directory, list, own) = armed(1);
    crate::add(&list[0].path, &["n3"]).unwrap();
    let node = "n3".to_owned();
    let n3 = Owner { node, ..n2(1) };
    let missing = |readings: Vec<Reading>| {
        let marks = Marks([readings[0].mark, 0, 0]);
        let (node, claim) = ("n3".to_owned(), Claim { marks, ..CLAIM });
        let peers = [Peer { node, claim }].into();
        poll(&own, Owner { peers, ..n2(1) })[0]
            .sharing
            .missing()
            .len()
    };
    assert_eq!(missing(poll(&copies(&list, 0), n3.clone())), 0);
    let uptime_ms = 2000;
    assert_eq!(
        missing(poll(&copies(&list, 1), Owner { uptime_ms, ..n3 })),
        1
    );
}

#[test]
fn a_late_pill_resets_no_later_boot_and_does_not_pass_for_a_newer_one() {
    let (_directory, list, disks) = armed(1);
    let late = deliver(&disks).unwrap().pill.encode();
    poll(&disks, n2(2));
    let boot = n2(2).boot;
    let claim = Claim { boot, ..CLAIM };
    let newer = disks.deliver(("n2", claim), "n1", LIMIT).unwrap();
    overwrite(&list[0], MAILBOX, &late);
    assert_eq!(poll(&disks, n2(2))[0].message.command, Command::Clear);
    assert_eq!(disks.verify(&newer, claim, LIMIT), Outcome::Lost);
    poll(&disks, n1());
    disks.deliver(("n1", CLAIM), "n2", LIMIT).unwrap();
}

#[test]
fn a_pill_that_was_absent_for_a_while_proves_nothing() {
    for is_same_pill in [false, true] {
        let (_directory, list, disks) = armed(1);
        let delivery = deliver(&disks).unwrap();
        overwrite(&list[0], MAILBOX, &Message::CLEAR.encode());
        if is_same_pill {
            (0..2).for_each(|_| drop(poll(&disks, n2(1))));
            overwrite(&list[0], MAILBOX, &delivery.pill.encode());
        } else {
            deliver(&disks).unwrap();
        }
        assert_eq!(disks.verify(&delivery, CLAIM, LIMIT), Outcome::Lost);
    }
}

#[test]
fn a_pill_without_a_boot_is_for_the_boot_in_the_slot() {
    let (_directory, list, disks) = disks(1);
    let old = Trace::after(None, CLAIM.boot, 0);
    overwrite(&list[0], SLOT, &Slot::encode("n2", Some(&old)));
    let delivery = deliver(&disks).unwrap();
    assert_eq!(disks.verify(&delivery, CLAIM, LIMIT), Outcome::Held);
    let unaddressed = Message {
        boot: None,
        ..delivery.pill
    };
    overwrite(&list[0], MAILBOX, &unaddressed.encode());
    assert_eq!(poll(&disks, n2(1))[0].message.command, Command::Reset);
    assert_eq!(poll(&disks, n2(2))[0].message.command, Command::Clear);
}

#[test]
fn a_pill_needs_a_majority_before_and_after_the_wait() {
    let (_directory, list, disks) = armed(3);
    fs::remove_file(&list[0].path).unwrap();
    let delivery = deliver(&disks).unwrap();
    assert_eq!(disks.verify(&delivery, CLAIM, LIMIT), Outcome::Held);
    fs::remove_file(&list[1].path).unwrap();
    assert_eq!(disks.verify(&delivery, CLAIM, LIMIT), Outcome::Lost);
    let result = deliver(&disks);
    assert!(matches!(result, Err(Error::TooFew(2, _))), "{result:?}");
}

/// Blocks the first disk until the result is dropped.
fn hang(disks: &Disks) -> impl Send + use<> {
    let (release, hang) = channel::<()>();
    disks.0[0].1.submit(Instant::now() + LIMIT, move |_| {
        let _ = hang.recv();
    });
    release
}

#[test]
fn a_hung_disk_does_not_delay_a_pill_for_the_whole_timeout() {
    let (_directory, _, disks) = armed(3);
    let (_hung, begun) = (hang(&disks), Instant::now());
    deliver(&disks).unwrap();
    assert!(begun.elapsed() < LIMIT);
}

#[test]
fn a_disk_takes_a_pill_only_within_the_timeout() {
    let (_directory, list, disks) = armed(1);
    let hung = hang(&disks);
    let result = disks.deliver(("n2", CLAIM), "n1", Duration::from_millis(10));
    assert!(result.unwrap_err().to_string().contains("timed out"));
    drop(hung);
    assert_eq!(poll(&disks, n2(1))[0].message.command, Command::Clear);
    let hung = hang(&disks);
    std::thread::spawn(move || {
        // A path failover that outlasts the default.
        std::thread::sleep(Disks::TIMEOUT + Duration::from_millis(500));
        drop(hung);
    });
    deliver(&disks).unwrap();
    assert_eq!(command(&list[0], "n2"), Command::Reset);
}

#[test]
fn a_poisoned_node_sends_no_pill() {
    let (_directory, list, disks) = armed(1);
    poll(&disks, n1());
    deliver(&disks).unwrap();
    let result = disks.deliver(("n1", CLAIM), "n2", LIMIT);
    assert!(result.unwrap_err().to_string().contains("own mailbox"));
    assert_eq!(command(&list[0], "n1"), Command::Clear);
}

#[test]
fn a_stale_pill_for_the_sender_on_one_disk_does_not_prevent_fencing() {
    let (_directory, list, disks) = armed(3);
    poll(&disks, n1());
    let first = Disks::new(&list[..1]).unwrap();
    first.deliver(("n1", CLAIM), "n2", LIMIT).unwrap();
    let delivery = deliver(&disks).unwrap();
    assert_eq!(disks.verify(&delivery, CLAIM, LIMIT), Outcome::Held);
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
        let delivery = deliver(&disks);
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
    let (_, errors) = disks.on_each(LIMIT, |_| false, |drive, _| drive.poll(&n2(1)));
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

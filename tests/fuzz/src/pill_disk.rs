// SPDX-License-Identifier: GPL-2.0-only
//! The content of a poison-pill disk, without the unused part of each sector.

use pill_disk::format::Header;
use pill_disk::format::Message;
use pill_disk::format::Slot;
use pill_disk::format::Table;

/// One disk.
///
/// # Panics
/// A fault was found.
pub fn run(data: &[u8]) {
    let Some((first, records)) = data.as_chunks().0.split_first() else {
        return;
    };
    let Ok(header) = Header::decode(first, 512) else {
        return;
    };
    assert_eq!(Header::decode(&header.encode(), 512).ok(), Some(header));
    let table = Table::decode(header, records);
    for slot in &table.slots {
        let mut names = slot.node.bytes().chain(slot.message.sender.bytes());
        assert!(names.all(|byte| byte.is_ascii_graphic()));
        let record = Slot::encode(&slot.node, slot.trace.as_ref());
        let again = Slot::decode(slot.index, &record, &slot.message.encode());
        assert_eq!(again.as_ref(), Some(slot));
        match table.slot(&slot.node) {
            Ok(found) => assert_eq!(found, slot),
            Err(_) => assert!(!crate::is_planted(), "planted: a name in two slots"),
        }
    }
}

/// Disks with up to three slots.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let header = Header {
        slots: 255,
        sector_size: 512,
        watchdog_s: 5,
        msgwait_s: 10,
        uuid: Default::default(),
    };
    let mut disk = header.encode().to_vec();
    let grown = ["n1", "n2", "N1"].map(|node| {
        disk.extend(Slot::encode(node, None));
        disk.extend(Message::CLEAR.encode());
        disk.clone()
    });
    grown.into()
}

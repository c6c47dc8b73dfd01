// SPDX-License-Identifier: GPL-2.0-only
//! The binary interface of the module: the device records and C structures on which libdlm and the
//! stock dlm_controld rely, and the netlink version.

use std::mem::offset_of;

use dlm_uapi::device::Command;
use dlm_uapi::device::Layout;
use dlm_uapi::device::LockResult;
use dlm_uapi::device::decode_request;
use dlm_uapi::lock::Lksb;
use dlm_uapi::lock::Slot;
use dlm_uapi::netlink;
use dlm_uapi::plock::Record;

/// A record of `length` bytes that starts with the version, with these fields at their offsets.
fn record(version: [u32; 3], length: usize, fields: &[(usize, &[u8])]) -> Vec<u8> {
    let mut bytes = version.map(u32::to_ne_bytes).concat();
    bytes.resize(length, 0);
    for (at, field) in fields {
        bytes[*at..at + field.len()].copy_from_slice(field);
    }
    bytes
}

fn word(value: u32) -> [u8; 4] {
    value.to_ne_bytes()
}

/// Pointers, as a program with 64 or 32 bits stores them.
fn pointers(is_64: bool, values: &[u32]) -> Vec<u8> {
    let bytes = |value: &u32| match is_64 {
        true => u64::from(*value).to_ne_bytes().to_vec(),
        false => word(*value).to_vec(),
    };
    values.iter().flat_map(bytes).collect()
}

#[test]
fn lock_requests_keep_their_layout() {
    for (is_64, lvb, name) in [(true, 88, 120), (false, 68, 100)] {
        for number in [1, 2, 7] {
            let fields: [(usize, &[u8]); 8] = [
                (12, &[number, is_64.into()]),
                (16, &[5, 3]),
                (20, &word(0x48)),
                (24, &word(77)),
                (32, &99_u64.to_ne_bytes()),
                (48, &pointers(is_64, &[1, 2, 3, 4, 5])),
                (lvb, &[9; 32]),
                (name, b"abc"),
            ];
            let bytes = record([6, 0, 2], name + 3, &fields);
            let ((1, Command::Lock(lock))
            | (2, Command::Unlock(lock))
            | (7, Command::Deadlock(lock))) = (number, decode_request(&bytes).unwrap().command)
            else {
                panic!("command {number} has another meaning")
            };
            assert_eq!((lock.mode, lock.flags, lock.lkid), (5, 0x48, 77));
            assert_eq!((lock.xid, lock.lvb), (99, &[9; 32]));
            assert_eq!(lock.name().unwrap(), b"abc");
            let user = lock.user;
            assert_eq!((user.castparam, user.castaddr), (1, 2));
            assert_eq!((user.bastparam, user.bastaddr, user.lksb), (3, 4, 5));
        }
    }
}

#[test]
fn lockspace_requests_keep_their_layout() {
    let (flags, name) = (8, &b"web"[..]);
    for (number, command) in [
        (4, Command::CreateLockspace { flags, name }),
        (5, Command::RemoveLockspace { flags, minor: 9 }),
        (6, Command::Purge { nodeid: 8, pid: 9 }),
    ] {
        let fields: [(usize, &[u8]); 4] = [
            (12, &[number, 1]),
            (16, &word(8)),
            (20, &word(9)),
            (24, name),
        ];
        let bytes = record([6, 0, 2], 120, &fields);
        assert_eq!(decode_request(&bytes).unwrap().command, command);
    }
}

#[test]
fn results_keep_their_layout() {
    let result = LockResult {
        astaddr: 1,
        astparam: 2,
        user_lksb: 3,
        status: 4,
        lkid: 5,
        sb_flags: 6,
        bast_mode: 7,
    };
    for (layout, lksb, bast, lvb) in [(Layout::Native, 40, 64, 72), (Layout::Compat, 28, 44, 52)] {
        let fields: [(usize, &[u8]); 8] = [
            (12, &word(lvb as u32 + 32)),
            (16, &pointers(layout == Layout::Native, &[1, 2, 3])),
            (lksb, &word(4)),
            (lksb + 4, &word(5)),
            (lksb + 8, &[6]),
            (bast, &[7]),
            (lvb - 4, &word(lvb as u32)),
            (lvb, &[9; 32]),
        ];
        let encoded = result.encode(layout, Some(&[9; 32]), lvb + 32).unwrap();
        assert_eq!(encoded.bytes(), record([6, 0, 2], lvb + 32, &fields));
    }
}

#[test]
fn plock_records_keep_their_layout() {
    let words = [5, 6, 7, 8].map(word).concat();
    let doubles = [9, 10, 11, 12].map(u64::to_ne_bytes).concat();
    let fields: [(usize, &[u8]); 3] = [(12, &[1, 2, 3, 4]), (16, &words), (32, &doubles)];
    let bytes = record([1, 2, 0], 64, &fields);
    let op = Record::decode(&bytes).unwrap();
    assert_eq!([op.optype, op.ex, op.wait, op.flags], [1, 2, 3, 4]);
    assert_eq!((op.pid, op.nodeid, op.rv, op.fsid), (5, 6, 7, 8));
    assert_eq!([op.number, op.start, op.end, op.owner], [9, 10, 11, 12]);
    assert_eq!(op.encode()[..], bytes);
}

#[test]
fn c_structures_and_the_netlink_version_are_unchanged() {
    assert_eq!((offset_of!(Lksb, sb_lkid), size_of::<Lksb>()), (4, 24));
    assert_eq!(offset_of!(Lksb, sb_flags), 8);
    assert_eq!(offset_of!(Lksb, sb_lvbptr), 16);
    assert_eq!((offset_of!(Slot, slot), size_of::<Slot>()), (4, 8));
    // The module refuses a claim with any other ABI version.
    assert_eq!((netlink::HEADER_VERSION, netlink::ABI_VERSION), (1, 4));
}

// SPDX-License-Identifier: GPL-2.0-only
//! Requests for POSIX locks on their way to the daemon that keeps them, and back.
//!
//! The daemon reads requests, oldest first, and writes answers; which answer belongs to which
//! request is found here by what both say, as `include/uapi/linux/dlm_plock.h` has it:
//!
//! | Request | Answer |
//! |---|---|
//! | may wait | the first of equal lockspace, file, owner, process, range and kind; in any order |
//! | may not | the first of equal operation, lockspace, file, owner, and unless [`GET`] the rest |
//! | [`FLAG_CLOSE`] | none |
//!
//! An answer that belongs to none is nobody's. The daemon may die: what it has read and not
//! answered is there again for the next one ([`Requests::return_all`]).
//!
//! A request and who waits for it (`T`) are two things: a task that is killed goes, its request may
//! have to stay. No locks in here; a caller that shares one puts it under a mutex.

use super::arena::{Arena, Key, PlockIndex};
use super::queue::{Linked, Links, List};
use crate::platform::Result;
use crate::uapi::plock::{Record, CANCEL, FLAG_CLOSE, GET, LOCK, UNLOCK};

/// Requests that there can be at once: each has a task that waits, a file that was closed, or a
/// lock that another machine asks for.
const LIMIT: u32 = 1 << 24;

/// The result of an interrupted request.
const EINTR: i32 = -4;

/// By which a request is found again; good for nothing once it is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Handle {
    index: PlockIndex,
    serial: u64,
}

struct Entry<T> {
    links: Links<PlockIndex>,
    serial: u64,
    record: Record,
    caller: Option<T>,
    /// The open file that has read it; 0: none.
    reader: u64,
    /// The request that a [`CANCEL`] is about.
    aim: Option<Handle>,
}

impl<T> Default for Entry<T> {
    fn default() -> Self {
        Self {
            links: Links::default(),
            serial: 0,
            record: Record::default(),
            caller: None,
            reader: 0,
            aim: None,
        }
    }
}

impl<T> Linked<PlockIndex> for Entry<T> {
    fn links(&self) -> &Links<PlockIndex> {
        &self.links
    }

    fn links_mut(&mut self) -> &mut Links<PlockIndex> {
        &mut self.links
    }
}

/// Somebody to be told, and what.
pub struct Told<T> {
    /// The caller that receives the answer.
    pub caller: T,
    /// The request with the answer in it.
    pub answer: Record,
}

/// The outcome of a request whose task is killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GivenUp {
    /// It is answered; the answer is there or on its way from the task that wrote it.
    Answered,
    /// Nobody needs to wait for it: it never reached the daemon, or changes nothing for the caller.
    Gone,
    /// The daemon has it, and may give a lock for it: whoever goes now leaves that behind.
    Owed,
}

/// The requests for POSIX locks that wait for the daemon or for their task.
pub struct Requests<T> {
    entries: Arena<PlockIndex, Entry<T>>,
    /// Not read, oldest first.
    unread: List<PlockIndex>,
    /// Read and not answered, in the order they were read.
    read: List<PlockIndex>,
    serial: u64,
}

impl<T> Default for Requests<T> {
    fn default() -> Self {
        Self {
            entries: Arena::new(LIMIT),
            unread: List::default(),
            read: List::default(),
            serial: 0,
        }
    }
}

impl<T> Requests<T> {
    /// Whether there is something to read.
    pub fn is_readable(&self) -> bool {
        !self.unread.is_empty()
    }

    /// Puts a request behind the others. Without memory the caller comes back, and nothing is done.
    pub fn send(&mut self, record: Record, caller: Option<T>) -> Result<Handle, Option<T>> {
        self.put(record, caller, None)
    }

    /// Asks to end the waiting of a request that has been read; nobody waits for the answer.
    /// `false` without memory: nothing is done then.
    pub fn cancel(&mut self, aim: Handle) -> bool {
        let Some(entry) = self.find(aim) else {
            // It is answered.
            return true;
        };
        let record = Record {
            optype: CANCEL,
            wait: 0,
            ..entry.record
        };
        self.put(record, None, Some(aim)).is_ok()
    }

    fn put(
        &mut self,
        record: Record,
        caller: Option<T>,
        aim: Option<Handle>,
    ) -> Result<Handle, Option<T>> {
        let Ok(index) = self.entries.reserve() else {
            return Err(caller);
        };
        self.serial = self.serial.wrapping_add(1);
        let serial = self.serial;
        let entry = Entry {
            serial,
            record,
            caller,
            aim,
            ..Entry::default()
        };
        self.entries.put(index, entry);
        self.unread.push_back(&mut self.entries, index);
        Ok(Handle { index, serial })
    }

    fn find(&self, handle: Handle) -> Option<&Entry<T>> {
        let entry = self.entries.find(handle.index);
        entry.filter(|entry| entry.serial == handle.serial)
    }

    /// The oldest request that was not read, for this open file of the device.
    pub fn read(&mut self, reader: u64) -> Option<(Handle, Record)> {
        let index = self.unread.first();
        if index.is_none() {
            return None;
        }
        self.unread.remove(&mut self.entries, index);
        self.read.push_back(&mut self.entries, index);
        let entry = self.entries.get_mut(index);
        entry.reader = reader;
        let serial = entry.serial;
        Some((Handle { index, serial }, entry.record))
    }

    /// The daemon has a request that [`Requests::read`] gave out.
    pub fn delivered(&mut self, handle: Handle) {
        let is_over = |entry: &Entry<T>| entry.record.flags & FLAG_CLOSE != 0;
        if self.find(handle).is_some_and(is_over) {
            self.take_read(handle.index);
        }
    }

    /// It has not got it: the next read brings it again.
    pub fn undelivered(&mut self, handle: Handle) {
        if self.find(handle).is_some_and(|entry| entry.reader != 0) {
            self.read.remove(&mut self.entries, handle.index);
            self.unread.push_front(&mut self.entries, handle.index);
            self.entries.get_mut(handle.index).reader = 0;
        }
    }

    /// An open file of the device is closed: what it has read and not answered can be read again.
    pub fn return_all(&mut self, reader: u64) {
        let mut again = List::default();
        let mut walk = self.read.walk();
        while let Some((index, entry)) = walk.next(&self.entries) {
            if entry.reader == reader {
                self.read.remove(&mut self.entries, index);
                self.entries.get_mut(index).reader = 0;
                again.push_back(&mut self.entries, index);
            }
        }
        while !self.unread.is_empty() {
            let index = self.unread.first();
            self.unread.remove(&mut self.entries, index);
            again.push_back(&mut self.entries, index);
        }
        self.unread = again;
    }

    fn take_read(&mut self, index: PlockIndex) -> Option<Entry<T>> {
        self.read.remove(&mut self.entries, index);
        self.entries.take(index)
    }

    /// Takes the daemon's answer. The returned callers must be notified, in this order.
    pub fn answer(&mut self, answer: &Record) -> [Option<Told<T>>; 2] {
        let answered = self.first_answered_by(answer);
        let Some(entry) = answered.and_then(|index| self.take_read(index)) else {
            return [None, None];
        };
        let cancelled = match (entry.record.optype, answer.rv) {
            (CANCEL, 0) => self.end_cancelled(&entry),
            _other => None,
        };
        let caller = entry.caller.map(|caller| Told {
            caller,
            answer: *answer,
        });
        [cancelled, caller]
    }

    fn first_answered_by(&self, answer: &Record) -> Option<PlockIndex> {
        let mut all = self.read.iter(&self.entries);
        let (index, _) = all.find(|(_, entry)| is_answered_by(&entry.record, answer))?;
        Some(index)
    }

    /// The daemon has forgotten a request that waited: its answer will never come.
    fn end_cancelled(&mut self, cancel: &Entry<T>) -> Option<Told<T>> {
        let aimed = cancel.aim.filter(|aim| self.find(*aim).is_some());
        let index = match aimed {
            Some(aim) => aim.index,
            None => {
                let record = Record {
                    wait: 1,
                    ..cancel.record
                };
                self.first_answered_by(&record)?
            }
        };
        if self.entries.get(index).reader == 0 {
            return None;
        }
        let entry = self.take_read(index)?;
        let answer = Record {
            rv: EINTR,
            ..entry.record
        };
        entry.caller.map(|caller| Told { caller, answer })
    }

    /// The task that waits for a request is killed or interrupted.
    pub fn give_up(&mut self, handle: Handle) -> GivenUp {
        let Some(entry) = self.find(handle) else {
            return GivenUp::Answered;
        };
        let (is_read, operation) = (entry.reader != 0, entry.record.optype);
        match (operation, is_read) {
            // It is the task that bounds how many of these there are.
            (LOCK | GET, true) => GivenUp::Owed,
            // The unlock must still happen, but nobody needs its answer.
            (UNLOCK, _) => {
                let entry = self.entries.get_mut(handle.index);
                entry.caller = None;
                if !is_read {
                    entry.record.flags |= FLAG_CLOSE;
                }
                GivenUp::Gone
            }
            (_other, true) => {
                self.entries.get_mut(handle.index).caller = None;
                GivenUp::Gone
            }
            (_other, false) => {
                self.unread.remove(&mut self.entries, handle.index);
                self.entries.take(handle.index);
                GivenUp::Gone
            }
        }
    }
}

/// Whether an answer belongs to a request; see the head of this file.
fn is_answered_by(request: &Record, answer: &Record) -> bool {
    let is_same = |key: fn(&Record) -> (u32, u64, u64)| key(request) == key(answer);
    if !is_same(|record| (record.fsid, record.number, record.owner))
        || (request.wait != 0) != (answer.wait != 0)
    {
        return false;
    }
    let has_same_range =
        || (request.start, request.end, request.pid) == (answer.start, answer.end, answer.pid);
    if answer.wait != 0 {
        return request.ex == answer.ex && has_same_range();
    }
    // The answer to a GET says which lock is in the way, in the place of these.
    request.optype == answer.optype && (request.optype == GET || has_same_range())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(optype: u8, wait: u8, number: u64) -> Record {
        Record {
            optype,
            wait,
            number,
            fsid: 7,
            pid: 100,
            owner: 0xabc,
            end: u64::MAX,
            ..Record::default()
        }
    }

    /// Callers are numbers.
    fn send(requests: &mut Requests<u32>, record: Record, caller: u32) -> Handle {
        requests.send(record, Some(caller)).expect("memory")
    }

    fn read(requests: &mut Requests<u32>) -> Option<Record> {
        let (handle, record) = requests.read(1)?;
        requests.delivered(handle);
        Some(record)
    }

    fn answer(requests: &mut Requests<u32>, record: &Record, rv: i32) -> Vec<(u32, i32)> {
        let told = requests.answer(&Record { rv, ..*record });
        let told = told.into_iter().flatten();
        told.map(|told| (told.caller, told.answer.rv)).collect()
    }

    #[test]
    fn requests_are_read_in_order_and_answered_by_what_they_say() {
        let mut requests = Requests::default();
        let all = [
            record(LOCK, 1, 1),
            record(LOCK, 1, 2),
            record(LOCK, 0, 3),
            record(UNLOCK, 0, 3),
            record(GET, 0, 3),
        ];
        for (caller, one) in (0..).zip(all) {
            send(&mut requests, one, caller);
        }
        // Nothing that was not read can be answered.
        assert_eq!(answer(&mut requests, &all[0], 0), []);
        for one in all {
            assert_eq!(read(&mut requests), Some(one));
        }
        assert_eq!(read(&mut requests), None);
        // A lost answer (to 2) shifts none of the others, nor does their order matter.
        let in_the_way = Record {
            ex: 1,
            pid: 5,
            start: 10,
            end: 20,
            nodeid: 2,
            ..all[4]
        };
        assert_eq!(answer(&mut requests, &in_the_way, 1), [(4, 1)]);
        assert_eq!(answer(&mut requests, &all[3], 0), [(3, 0)]);
        assert_eq!(answer(&mut requests, &all[1], 0), [(1, 0)]);
        assert_eq!(answer(&mut requests, &all[1], 0), [], "it has one answer");
        assert_eq!(answer(&mut requests, &all[0], -11), [(0, -11)]);
        assert_eq!(answer(&mut requests, &record(LOCK, 0, 4), 0), []);
        assert_eq!(answer(&mut requests, &all[2], 0), [(2, 0)]);
        assert!(requests.entries.is_empty() && !requests.entries.has_strayed());
    }

    #[test]
    fn a_closed_file_is_told_once_and_wants_no_answer() {
        let mut requests = Requests::<u32>::default();
        let close = Record {
            flags: FLAG_CLOSE,
            ..record(UNLOCK, 0, 1)
        };
        requests.send(close, None).expect("memory");
        // The program's buffer was bad: nothing is lost.
        let (handle, _) = requests.read(1).unwrap();
        requests.undelivered(handle);
        assert_eq!(read(&mut requests), Some(close));
        assert!(requests.entries.is_empty());
        assert_eq!(answer(&mut requests, &close, 0), []);
    }

    #[test]
    fn what_a_dead_daemon_has_read_the_next_one_reads_in_the_same_order() {
        let mut requests = Requests::default();
        for number in 0..4 {
            send(&mut requests, record(LOCK, 1, number), number as u32);
        }
        for _ in 0..3 {
            read(&mut requests);
        }
        assert_eq!(
            answer(&mut requests, &record(LOCK, 1, 1), 0),
            [(1, 0)],
            "one is answered"
        );
        requests.return_all(2);
        assert_eq!(read(&mut requests).unwrap().number, 3, "of another file");
        requests.return_all(1);
        let again: Vec<u64> = std::iter::from_fn(|| read(&mut requests))
            .map(|record| record.number)
            .collect();
        assert_eq!(again, [0, 2, 3]);
    }

    #[test]
    fn a_cancel_ends_its_own_request_and_no_other() {
        let mut requests = Requests::default();
        let lock = record(LOCK, 1, 1);
        send(&mut requests, lock, 1);
        let second = send(&mut requests, lock, 2);
        read(&mut requests);
        read(&mut requests);
        assert!(requests.cancel(second));
        let cancel = read(&mut requests).unwrap();
        assert_eq!((cancel.optype, cancel.wait), (CANCEL, 0));
        assert_eq!(answer(&mut requests, &cancel, 0), [(2, EINTR)]);
        // The other thread still waits, and gets what the daemon has left.
        assert_eq!(answer(&mut requests, &lock, 0), [(1, 0)]);
        assert!(requests.entries.is_empty());
    }

    #[test]
    fn a_cancel_that_comes_too_late_changes_nothing() {
        let mut requests = Requests::default();
        let lock = record(LOCK, 1, 1);
        let handle = send(&mut requests, lock, 1);
        read(&mut requests);
        assert!(requests.cancel(handle));
        assert_eq!(answer(&mut requests, &lock, 0), [(1, 0)]);
        let cancel = read(&mut requests).unwrap();
        assert_eq!(answer(&mut requests, &cancel, -2), []);
        assert!(requests.cancel(handle), "nothing to be done");
        assert_eq!(read(&mut requests), None);
        assert!(requests.entries.is_empty());
    }

    #[test]
    fn a_cancel_of_lockd_finds_the_request_by_its_fields() {
        let mut requests = Requests::default();
        let lock = record(LOCK, 1, 1);
        send(&mut requests, lock, 1);
        let cancel = Record {
            optype: CANCEL,
            wait: 0,
            ..lock
        };
        send(&mut requests, cancel, 2);
        read(&mut requests);
        read(&mut requests);
        assert_eq!(
            answer(&mut requests, &cancel, 0),
            [(1, EINTR), (2, 0)],
            "first the lock, then who cancelled it"
        );
        assert!(requests.entries.is_empty() && !requests.entries.has_strayed());
    }

    #[test]
    fn who_is_killed_leaves_no_lock_behind() {
        let mut requests = Requests::default();
        let lock = send(&mut requests, record(LOCK, 0, 1), 1);
        assert_eq!(requests.give_up(lock), GivenUp::Gone, "never read");
        assert_eq!(requests.give_up(lock), GivenUp::Answered);
        let lock = send(&mut requests, record(LOCK, 0, 1), 1);
        read(&mut requests);
        assert_eq!(requests.give_up(lock), GivenUp::Owed);
        requests.return_all(1);
        assert_eq!(requests.give_up(lock), GivenUp::Gone, "its daemon died");

        let unlock = send(&mut requests, record(UNLOCK, 0, 1), 1);
        assert_eq!(requests.give_up(unlock), GivenUp::Gone);
        let told = read(&mut requests).unwrap();
        assert_eq!((told.optype, told.flags), (UNLOCK, FLAG_CLOSE));
        let get = send(&mut requests, record(GET, 0, 1), 1);
        read(&mut requests);
        assert_eq!(requests.give_up(get), GivenUp::Owed);
        assert_eq!(answer(&mut requests, &record(GET, 0, 1), 0), [(1, 0)]);
        assert!(requests.entries.is_empty() && !requests.entries.has_strayed());
    }
}

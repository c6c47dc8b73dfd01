// SPDX-License-Identifier: GPL-2.0-only
//! Keeps the VFS's locks and the daemon's consistent.
//!
//! The VFS has exactly the locks that callers have been told of. Unless the file is delegated, the
//! daemon has at least those, and no more once all requests are answered:
//!
//! 1. A lock enters the VFS after the daemon's grant. A grant never weakens a lock: a read lock is
//!    requested in parts, around its owner's write locks.
//! 2. An unlock or downgrade changes the VFS and is queued in one step.
//! 3. Such a request *overtakes* the owner's unrecorded grants in its range. They are asked again.
//! 4. A grant that is not recorded is undone by sending what the VFS has in its range.

use core::mem::take;

use super::{with_result, File};
use crate::lockcore::errno::ENOLCK;
use crate::lockcore::fault::{fault, Fault};
use crate::lockcore::plock::call::{Call, Receiver, State};
use crate::lockcore::plock::host::Host;
use crate::lockcore::plock::survey::{next_part, undo, Survey};
use crate::uapi::plock::{Record, FLAG_RECORDED, LOCK};

impl<C: Clone> File<C> {
    /// Takes the grant of a part that ends at `end`. Returns whether the lock can be recorded.
    pub(super) fn take_grant(
        &mut self,
        host: &mut impl Host<Caller = C>,
        at: usize,
        end: u64,
    ) -> bool {
        let request = self.calls[at].request;
        if request.ex == 0 {
            self.overtake(&request, false);
        }
        let call = &mut self.calls[at];
        (call.state, call.needs_undo, call.next) = (State::New, true, request.start);
        if call.is_overtaken || call.receiver == Receiver::Nobody {
            return false;
        }
        if end < request.end && next_part(host, &request, end + 1).is_some() {
            call.next = end + 1;
            call.has_progressed = true;
            return false;
        }
        // The grant of another thread's read lock would weaken this write lock.
        let mut is_safe = true;
        for it in self
            .calls
            .iter()
            .filter(|it| it.request.owner == request.owner && it.overlaps(&request))
        {
            if let (State::Asked(handle), LOCK, true) =
                (it.state, it.request.optype, it.request.ex < request.ex)
            {
                host.queue(|it| it.cancel(handle));
                is_safe = false;
            }
        }
        if !is_safe {
            self.calls[at].state = State::Yielding;
        }
        is_safe
    }

    pub(super) fn is_retrying(&self, owner: u64) -> bool {
        self.calls
            .iter()
            .any(|it| it.needs_undo && it.request.owner == owner)
    }

    pub(super) fn ask(&mut self, host: &mut impl Host<Caller = C>, at: usize) -> Option<Record> {
        let call = &self.calls[at];
        // Another thread may have locked the rest. A call without any part is a downgrade.
        let part = next_part(host, &call.request, call.next)
            .or_else(|| next_part(host, &call.request, call.request.start));
        // An unrecorded grant must not block others during a wait.
        let waits = call.blocks && !call.needs_undo && call.interrupted_ms.is_none();
        let record = Record {
            wait: u8::from(waits),
            flags: self.delegable_flag(host),
            ..part.unwrap_or(call.request)
        };
        let sent = host.queue(|it| match it.is_full() {
            true => Some(None),
            false => it.send(record, Some(&call.caller)).map(Some),
        });
        let Some(handle) = sent else {
            return Some(with_result(&record, ENOLCK));
        };
        // The replies to equal blocking requests cannot be told apart.
        let is_twin = |it: &Call<C>| {
            matches!(it.state, State::Asked(_))
                && it.request.owner == record.owner
                && it.overlaps(&record)
        };
        let is_overtaken = waits && self.calls.iter().any(|it| it.is_overtaken && is_twin(it))
            || call.is_overtaken && call.next != call.request.start;
        let call = &mut self.calls[at];
        (call.state, call.is_overtaken) = (State::Asked(handle), is_overtaken);
        None
    }

    /// Enters a lock into the VFS, for which the daemon has at least that lock.
    pub(super) fn record(&mut self, host: &mut impl Host<Caller = C>, at: usize) -> Option<Record> {
        let call = &mut self.calls[at];
        let request = call.request;
        let downgrades = request.ex == 0 && Survey::of(host, &request).downgrades;
        let is_recorded = match call.receiver {
            Receiver::Task => host.apply(&request) == 0,
            Receiver::Callback | Receiver::Nobody => host.call_back(&call.caller, &request),
        };
        if !is_recorded {
            return Some(with_result(&request, ENOLCK));
        }
        call.needs_undo = false;
        self.resume(host);
        if downgrades {
            self.overtake(&request, false);
            self.release(host, at, LOCK);
        }
        (!downgrades).then_some(request)
    }

    /// Sends the last request of a call, whose effect the VFS has already.
    pub(super) fn release(&mut self, host: &mut impl Host<Caller = C>, at: usize, optype: u8) {
        let mut record = self.calls[at].request;
        (record.optype, record.wait, record.rv) = (optype, 0, 0);
        record.flags = FLAG_RECORDED | self.delegable_flag(host);
        let call = &mut self.calls[at];
        call.state = State::Releasing(host.queue(|it| it.send(record, Some(&call.caller))));
    }

    /// Marks the owner's requests for write locks in a range; if it `unlocks`, for read locks too.
    pub(super) fn overtake(&mut self, by: &Record, unlocks: bool) {
        for call in self.calls.iter_mut() {
            call.is_overtaken |= call.request.owner == by.owner
                && call.overlaps(by)
                && (unlocks || call.request.ex != 0)
                && !fault(Fault::OvertakenGrantRecorded);
        }
    }

    pub(super) fn undo_grant(&mut self, host: &mut impl Host<Caller = C>, at: usize) {
        if !take(&mut self.calls[at].needs_undo) {
            return;
        }
        let request = self.calls[at].request;
        self.overtake(&request, true);
        self.resume(host);
        let mut locks = host.locks();
        if fault(Fault::UndoUnlocks) {
            locks.clear();
        }
        undo(&locks, &request, |piece| {
            host.queue(|it| it.send(piece, None));
        });
    }
}

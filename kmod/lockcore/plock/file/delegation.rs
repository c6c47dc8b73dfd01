// SPDX-License-Identifier: GPL-2.0-only
//! A delegated file: accepting it, deciding its calls from the VFS, and returning it.

use core::mem::take;

use super::File;
use crate::lockcore::errno::{EAGAIN, ENOENT};
use crate::lockcore::fault::{fault, Fault};
use crate::lockcore::plock::call::{Kind, State};
use crate::lockcore::plock::host::Host;
use crate::lockcore::plock::survey::Survey;
use crate::uapi::plock::{Record, FLAG_CLOSE, FLAG_DELEGABLE, GET, HELD, RETURN};

/// With this many locks and calls, a file is not delegated. That bounds the cost of a return.
const DELEGATION_LIMIT: usize = 1000;

impl<C: Clone> File<C> {
    /// The fast path: decides a request for a delegated file, unless it has to wait.
    #[inline(always)]
    pub fn try_locally(
        &mut self,
        host: &mut impl Host<Caller = C>,
        request: &Record,
        kind: Kind,
    ) -> Option<Record> {
        self.is_exported |= matches!(kind, Kind::Lockd | Kind::Nfsd);
        if !self.is_delegable(host) {
            self.give_back(host);
        }
        if !self.is_delegated {
            return None;
        }
        if request.optype == GET {
            let conflict = Survey::of(host, request).conflict;
            return Some(conflict.map_or(*request, |held| held.report(request)));
        }
        let rv = match host.apply(request) {
            EAGAIN if request.wait != 0 => return None,
            ENOENT => 0,
            0 if request.ex == 0 => {
                self.restart(host, |it| {
                    it.state == State::Blocked && it.overlaps(request)
                });
                0
            }
            rv => rv,
        };
        Some(Record { rv, ..*request })
    }

    /// Ends the delegation.
    pub fn recall(&mut self, host: &mut impl Host<Caller = C>) {
        self.is_recalled = !self.is_delegated && !fault(Fault::RecallLost);
        self.give_back(host);
    }

    #[inline(always)]
    fn is_delegable(&self, host: &impl Host) -> bool {
        (host.is_quorate() || fault(Fault::DelegatedWithoutQuorum))
            && !self.is_exported
            && self.long_calls == 0
            && host.lock_count() + self.calls.len() < DELEGATION_LIMIT
    }

    pub(super) fn delegable_flag(&self, host: &impl Host) -> u8 {
        match self.is_delegable(host) {
            true => FLAG_DELEGABLE,
            false => 0,
        }
    }

    /// The VFS's locks are now the only ones. No reply to an earlier request counts any more, so
    /// this runs once for each delegation.
    pub(super) fn accept_delegation(&mut self, host: &mut impl Host<Caller = C>) {
        self.is_delegated = true;
        for call in self.calls.iter_mut() {
            (call.needs_undo, call.next) = (false, call.request.start);
            let (handle, next) = match call.state {
                State::Asked(handle) => (handle, State::New),
                State::Releasing(handle) => (handle, State::Released),
                State::New | State::Blocked | State::Released | State::Yielding => continue,
            };
            call.state = next;
            host.queue(|it| Some(it.detach(handle)));
            host.wake(&call.caller);
        }
        if take(&mut self.is_recalled) || !self.is_delegable(host) {
            self.give_back(host);
        }
    }

    #[cold]
    fn give_back(&mut self, host: &mut impl Host<Caller = C>) {
        if !take(&mut self.is_delegated) {
            return;
        }
        let end = Record {
            optype: RETURN,
            flags: FLAG_CLOSE,
            fsid: self.fsid,
            number: self.number,
            ..Record::default()
        };
        for held in host.locks() {
            let record = Record {
                optype: HELD,
                ex: u8::from(held.exclusive),
                pid: held.pid,
                start: held.start,
                end: held.end,
                owner: held.owner,
                ..end
            };
            host.queue(|it| it.send(record, None));
        }
        host.queue(|it| it.send(end, None));
        self.restart(host, |it| it.state == State::Blocked);
    }
}

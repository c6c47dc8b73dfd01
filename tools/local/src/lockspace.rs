// SPDX-License-Identifier: GPL-2.0-only
//! A lockspace of one node: the module's lock core, and dlm_controld's deadlock detector.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use dlm_controld_core::Instant;
use dlm_controld_core::deadlock;
use dlm_controld_core::deadlock::Detector;
use dlm_controld_core::deadlock::Epoch;
use dlm_core::lockcore::flags;
use dlm_core::lockcore::flags::LockFlags;
use dlm_core::lockcore::lkb::LockId;
use dlm_core::lockcore::members;
use dlm_core::lockcore::members::Members;
use dlm_core::lockcore::mode::Mode;
use dlm_core::lockcore::name::HashedName;
use dlm_core::lockcore::shard;
use dlm_core::lockcore::shard::Refused;
use dlm_core::lockcore::shard::Shard;
use dlm_core::lockcore::shard::Status;
use dlm_core::lockcore::wire::message::Message;
use dlm_core::platform;
use dlm_core::uapi::device;
use dlm_core::uapi::device::LVB_LEN;
use dlm_core::uapi::device::LockParams;
use dlm_core::uapi::device::LockResult;
use dlm_core::uapi::waits;

const NODE: u32 = 1;

/// How long the core keeps an unused resource.
const TOSS_MS: u32 = 10_000;

/// An open file, and the process that has opened it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct File {
    pub(crate) id: u64,
    pub(crate) pid: u32,
}

/// What is kept with each lock.
struct Owner {
    file: File,
    xid: u64,
    pointers: device::UserPointers,
    lvb: Option<[u8; LVB_LEN]>,
    /// A cancel is to complete as a deadlock.
    is_deadlock: bool,
    id: u32,
}

impl Owner {
    fn program(&self) -> Option<waits::Program> {
        Some(waits::Program {
            file: self.file.id,
            xid: self.xid,
            process: self.file.pid,
        })
    }
}

/// Collects the core's effects.
#[derive(Default)]
struct Ledger {
    /// Encoded results, with their files.
    results: Vec<(u64, Vec<u8>)>,
    /// The ids of all locks, with their files first.
    locks: BTreeSet<(u64, u32)>,
}

impl Ledger {
    fn tell(&mut self, owner: &Owner, result: &LockResult) {
        let encoded = result.encode(
            device::Layout::Native,
            owner.lvb.as_ref(),
            device::RESULT_MAX,
        );
        self.results
            .extend(encoded.map(|it| (owner.file.id, it.bytes().to_vec())));
    }
}

impl shard::Effects for Ledger {
    type Owner = Owner;

    fn send(&mut self, _: members::NodeId, _: &Message<'_>) {
        unreachable!("the lockspace has no other member");
    }

    fn complete(&mut self, owner: &mut Owner, done: &shard::Completion<'_>) {
        if let (Some(buffer), Some(bytes)) = (&mut owner.lvb, done.lvb) {
            buffer.copy_from_slice(bytes);
        }
        let status = match done.status {
            Status::Cancelled if std::mem::take(&mut owner.is_deadlock) => Status::Deadlock,
            status @ (Status::Cancelled
            | Status::Granted
            | Status::Unlocked
            | Status::Again
            | Status::Deadlock) => status,
        };
        let result = LockResult {
            astaddr: owner.pointers.castaddr,
            astparam: owner.pointers.castparam,
            user_lksb: owner.pointers.lksb,
            status: status.errno(),
            lkid: done.id.raw(),
            sb_flags: done.sb_flags.raw(),
            bast_mode: 0,
        };
        self.tell(owner, &result);
    }

    fn blocking(&mut self, owner: &mut Owner, mode: Mode) {
        let result = LockResult {
            astaddr: owner.pointers.bastaddr,
            astparam: owner.pointers.bastparam,
            user_lksb: owner.pointers.lksb,
            bast_mode: mode as u8,
            ..LockResult::default()
        };
        self.tell(owner, &result);
    }

    fn release(&mut self, owner: Owner) {
        self.locks.remove(&(owner.file.id, owner.id));
    }
}

pub(crate) struct Lockspace {
    shard: Shard<Owner>,
    ledger: Ledger,
    detector: Option<Detector>,
    /// Closed files whose locks cannot be released without quorum.
    closed: Vec<u64>,
    now_ms: u64,
}

impl Lockspace {
    pub(crate) fn new() -> Option<Self> {
        let node = members::NodeId(NODE);
        let member = members::Member {
            node,
            weight: 1,
            forwards: false,
        };
        let members =
            platform::Arc::new(Members::new(node, &[member]).ok()?, platform::GFP).ok()?;
        let config = shard::Config {
            shard: 0,
            shard_bits: 0,
            lvb_len: LVB_LEN as u16,
            toss_ms: TOSS_MS,
        };
        let (mut shard, mut ledger) = (Shard::new(config, members).ok()?, Ledger::default());
        shard.enable();
        shard.drain_saved(0, 1, &mut ledger);
        Some(Self {
            shard,
            ledger,
            detector: None,
            closed: Vec::new(),
            now_ms: 0,
        })
    }

    /// Passes time and quorum to the core, and does what is due.
    pub(crate) fn advance(&mut self, now_ms: u64, is_quorate: bool, deadlock_wait_ms: Option<u32>) {
        self.now_ms = now_ms;
        self.shard.set_quorate(is_quorate);
        if !is_quorate {
            return;
        }
        for file in std::mem::take(&mut self.closed) {
            self.close(file);
        }
        self.shard.handle_timeout(now_ms, &mut self.ledger);
        if let Some(wait_ms) = deadlock_wait_ms {
            self.break_deadlocks(wait_ms);
        }
    }

    /// The results since the last call, with their files.
    pub(crate) fn take_results(&mut self) -> Vec<(u64, Vec<u8>)> {
        std::mem::take(&mut self.ledger.results)
    }

    /// Carries out a write to a file, and returns the id of a new lock or 0.
    pub(crate) fn write(&mut self, file: File, record: &[u8]) -> Result<u32, Refused> {
        use device::Command;
        match device::decode_request(record).map(|request| request.command) {
            Ok(Command::Lock(params)) if LockFlags::from_raw(params.flags).has(flags::CONVERT) => {
                self.convert(file, &params).map(|()| 0)
            }
            Ok(Command::Lock(params)) => self.request(file, &params),
            Ok(Command::Unlock(params)) => self.unlock(file, &params).map(|()| 0),
            Ok(_) | Err(_) => Err(Refused::Invalid),
        }
    }

    /// Releases the locks of a file and invalidates the values that it could write, as the module
    /// does.
    pub(crate) fn close(&mut self, file: u64) {
        if self.shard.is_blocked() {
            return self.closed.push(file);
        }
        let locks = self.ledger.locks.range((file, 0)..=(file, u32::MAX));
        for id in Vec::from_iter(locks.map(|(_, id)| LockId::from_raw(*id))) {
            let flags = flags::FORCEUNLOCK | flags::IVVALBLK;
            // A forced unlock on the master is never refused.
            let _ = self
                .shard
                .unlock(self.now_ms, id, flags, None, |_| {}, &mut self.ledger);
        }
    }

    fn request(&mut self, file: File, params: &LockParams<'_>) -> Result<u32, Refused> {
        let name = params
            .name()
            .and_then(HashedName::new)
            .ok_or(Refused::Invalid)?;
        let flags = LockFlags::from_raw(params.flags);
        let lvb = flags.has(flags::VALBLK).then_some([0; LVB_LEN]);
        let id = self.shard.next_id().ok_or(Refused::NoMemory)?.raw();
        let request = shard::Request {
            mode: params.mode.into(),
            flags,
            pid: file.pid,
            user: true,
            wants_blocking: params.user.bastaddr != 0,
            lvb: lvb.as_ref().map(|lvb| &lvb[..]),
            owner: Owner {
                file,
                xid: params.xid,
                pointers: params.user,
                lvb,
                is_deadlock: false,
                id,
            },
        };
        let id = self
            .shard
            .request(self.now_ms, name, request, &mut self.ledger)?;
        if self.shard.owner(id).is_some() {
            self.ledger.locks.insert((file.id, id.raw()));
        }
        Ok(id.raw())
    }

    fn convert(&mut self, file: File, params: &LockParams<'_>) -> Result<(), Refused> {
        let (id, lvb) = self.find(file, params)?;
        let conversion = shard::Conversion {
            mode: params.mode.into(),
            flags: LockFlags::from_raw(params.flags),
            pid: file.pid,
            wants_blocking: params.user.bastaddr != 0,
            lvb: lvb.as_ref().map(|lvb| &lvb[..]),
        };
        let accept = |owner: &mut Owner| {
            (owner.xid, owner.pointers, owner.lvb) = (params.xid, params.user, lvb)
        };
        self.shard
            .convert(self.now_ms, id, conversion, accept, &mut self.ledger)
    }

    fn unlock(&mut self, file: File, params: &LockParams<'_>) -> Result<(), Refused> {
        let (id, lvb) = self.find(file, params)?;
        let (flags, lvb) = (
            LockFlags::from_raw(params.flags),
            lvb.as_ref().map(|lvb| &lvb[..]),
        );
        self.shard
            .unlock(self.now_ms, id, flags, lvb, |_| {}, &mut self.ledger)
    }

    /// A lock of this file, and the value block of the request if the lock has one.
    fn find(
        &self,
        file: File,
        params: &LockParams<'_>,
    ) -> Result<(LockId, Option<[u8; LVB_LEN]>), Refused> {
        let id = LockId::from_raw(params.lkid);
        let owner = self
            .shard
            .owner(id)
            .filter(|owner| owner.file.id == file.id);
        Ok((id, owner.ok_or(Refused::NotFound)?.lvb.map(|_| *params.lvb)))
    }

    fn break_deadlocks(&mut self, wait_ms: u32) {
        let (node, now) = (dlm_controld_core::NodeId(NODE), Instant(self.now_ms));
        let mut detector = self
            .detector
            .take()
            .unwrap_or_else(|| Detector::new(node, ""));
        let mut next = detector.handle_timeout(now, Some(Epoch::alone(node)), wait_ms);
        while let Some(question) = next {
            let answer = deadlock::answer(node, &question, self).map(|answer| (node, answer));
            next = detector.handle_answers(now, &BTreeMap::from_iter(answer));
        }
        self.detector = Some(detector);
    }
}

impl deadlock::Kernel for Lockspace {
    fn epoch(&mut self) -> Option<Epoch> {
        Some(Epoch::alone(dlm_controld_core::NodeId(NODE)))
    }

    fn contended(&mut self) -> Option<Vec<waits::Lock>> {
        let mut locks = Vec::new();
        self.shard
            .report_contended(self.now_ms, Owner::program, |lock| {
                locks.push(lock);
                true
            });
        Some(locks)
    }

    fn locks(&mut self, ids: &[u32]) -> Option<Vec<waits::Lock>> {
        let report = |id: &u32| {
            self.shard
                .report_lock(self.now_ms, LockId::from_raw(*id), Owner::program)
        };
        Some(ids.iter().filter_map(report).collect())
    }

    fn refuse(&mut self, lock: &waits::Lock) {
        let (id, accept) = (LockId::from_raw(lock.id), |owner: &mut Owner| {
            owner.is_deadlock = true
        });
        // An earlier refusal of this round may have granted the request.
        let _ = self.shard.unlock(
            self.now_ms,
            id,
            flags::CANCEL,
            None,
            accept,
            &mut self.ledger,
        );
    }
}

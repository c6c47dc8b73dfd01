// SPDX-License-Identifier: MIT OR Apache-2.0
//! An open file and the state of the one lock that uses it.

use std::sync::Arc;
use std::sync::OnceLock;
use std::time::Duration;

use nix::errno::Errno;

use super::Mode;
use super::Options;
use super::Owner;
use super::Value;
use super::device;
use super::device::Caller;
use super::device::Device;
use super::device::Submission;
use super::device::Written;
use super::port::Port;
use super::record;
use super::record::Event;
use super::record::Record;
use super::shared::Inbox;
use super::shared::Shared;
use crate::Error;
use crate::Result;
use crate::wait::Step;
use crate::wait::Wake;

/// The pause before another attempt to submit an operation.
const RETRY: Duration = Duration::from_millis(10);
/// The number of unlock results that may stay unread in the kernel.
const UNREAD_MAX: u8 = 16;

/// How far the latest operation has come.
#[derive(Debug)]
enum Phase {
    Unsent,
    WithWorker(Arc<OnceLock<Written>>),
    Sent,
    /// It has ended with this DLM status.
    Ended(i32),
}

#[derive(Debug)]
pub(super) struct Slot {
    pub(super) file: Arc<Port>,
    /// Set if other locks use the file too. Such a slot serves only one lock.
    inbox: Option<Inbox>,
    /// The owner that the program has named.
    owner: Option<Owner>,
    /// The owner of a lock that has none. With 0, the DLM would assume the file or the process.
    nobody: Owner,
    /// `None` if the lock does not use the value block.
    pub(super) value: Option<Value>,
    record: Record,
    /// Counts the locks of this file, so that late results of an earlier one are ignored.
    serial: u64,
    id: u32,
    granted: Option<Mode>,
    /// The mode after the latest operation, if it succeeds.
    target: Option<Mode>,
    phase: Phase,
    /// The flags of the latest operation, with `CANCEL` once it has been withdrawn.
    flags: u32,
    /// The last completed operation had `IVVALBLK`.
    has_invalidated: bool,
    /// The worker may still have a cancel for this lock id, which must not be freed before that.
    was_cancelled: bool,
    /// The mode of a request that this lock blocks.
    blocked: Option<Mode>,
    unread: u8,
}

impl Slot {
    pub(super) fn new(file: Port) -> Self {
        Self::with(Arc::new(file), None)
    }

    pub(super) fn sharing(shared: Arc<Shared>) -> Self {
        Self::with(shared.port.clone(), Some(Inbox::new(shared)))
    }

    fn with(file: Arc<Port>, inbox: Option<Inbox>) -> Self {
        Self {
            file,
            serial: inbox.as_ref().map_or(0, |inbox| inbox.serial - 1),
            inbox,
            owner: None,
            nobody: Owner::unique(),
            value: None,
            record: Record::new(),
            id: 0,
            granted: None,
            target: None,
            phase: Phase::Ended(0),
            flags: 0,
            has_invalidated: false,
            was_cancelled: false,
            blocked: None,
            unread: 0,
        }
    }

    pub(super) fn is_reusable(&self) -> bool {
        self.inbox.is_none()
    }

    pub(super) fn is_busy(&self) -> bool {
        !matches!(self.phase, Phase::Ended(_))
    }

    /// The mode that is certainly held, even if an operation has completed unnoticed.
    pub(super) fn mode(&self) -> Mode {
        let target = if self.is_busy() {
            self.target
        } else {
            self.granted
        };
        self.granted
            .zip(target)
            .map_or(Mode::Null, |(old, new)| old.common(new))
    }

    /// Sets the owner for the next operation. `thread` is the caller, if it blocks until the end.
    #[inline]
    pub(super) fn attribute(&mut self, thread: Option<Owner>) {
        let owner = self.owner.or(thread).unwrap_or(self.nobody);
        self.record.set_owner(owner);
    }

    pub(super) fn rename_owner(&mut self, owner: Owner) {
        self.owner = Some(owner);
    }

    pub(super) fn begin_request(&mut self, name: &[u8], options: &Options, thread: Option<Owner>) {
        self.serial += 1;
        self.owner = options.owner;
        self.attribute(thread);
        (self.id, self.blocked, self.was_cancelled) = (0, None, false);
        self.value = options.has_value.then_some(Value::Empty);
        let flags = match (options.mode, options.may_queue) {
            // A null lock conflicts with nothing, but would queue behind other requests.
            (Mode::Null, _) => record::EXPEDITE,
            (_, true) => 0,
            (_, false) => record::NOQUEUE,
        };
        self.begin(Some(options.mode), flags);
        self.record.set_lock(self.serial, name);
    }

    /// Prepares an operation, which [`Self::step`] submits. Without a target it is an unlock.
    pub(super) fn begin(&mut self, target: Option<Mode>, mut flags: u32) {
        if let Some(value) = &self.value {
            flags |= record::VALBLK;
            self.record.set_value(match value {
                Value::Valid(block) => block,
                Value::Invalid | Value::Empty => &[0; _],
            });
            // A writer always stores its copy, which would turn an invalid value into a valid one.
            if *value == Value::Invalid && self.granted.is_some_and(Mode::writes_value) {
                flags |= record::IVVALBLK;
            }
        }
        self.record.set_operation(self.id, target, flags);
        self.flags = flags;
        (self.target, self.phase) = (target, Phase::Unsent);
    }

    /// Advances the latest operation. Once it has ended, this returns its result.
    pub(super) fn step(&mut self, device: &Device, caller: Caller) -> Result<Step<()>> {
        let is_new = matches!(self.phase, Phase::Unsent);
        if is_new {
            match device.submit(&self.file, &mut self.record, caller)? {
                Submission::Written(written) => self.handle_written(written),
                Submission::Queued(result) => self.phase = Phase::WithWorker(result),
                Submission::Deferred => {}
            }
        } else {
            device.validity.check_process()?;
        }
        self.collect_write();
        while self.is_busy() && self.read()? {}
        match self.phase {
            // The grant may have been unread for a long time.
            Phase::Ended(0) if !is_new && caller != Caller::Worker => match device.validity.check()
            {
                Err(error @ Error::LockLost { .. }) => Err(error),
                Ok(_) | Err(_) => Ok(Step::Done(())),
            },
            Phase::Ended(0 | record::UNLOCKED) => Ok(Step::Done(())),
            Phase::Ended(record::CANCELLED) => Err(Error::Timeout),
            Phase::Ended(status) => Err(device::failure(Errno::from_raw(status.wrapping_neg()))),
            Phase::Unsent => Ok(Step::Wait(Wake::After(RETRY))),
            Phase::WithWorker(_) | Phase::Sent => {
                if !is_new {
                    self.check_waiting(device, caller)?;
                }
                Ok(Step::Wait(self.wake()))
            }
        }
    }

    fn wake(&self) -> Wake {
        let own = || Wake::Readable(self.file.clone());
        self.inbox.as_ref().map_or_else(own, Inbox::wake)
    }

    /// A queued request keeps its position while quorum is lost. Other operations give up.
    fn check_waiting(&self, device: &Device, caller: Caller) -> Result<()> {
        if caller == Caller::Worker {
            return device.validity.check_presence();
        }
        match device.validity.check() {
            Err(Error::NoQuorum) if self.may_queue() => Ok(()),
            result => result.map(drop),
        }
    }

    pub(super) fn step_contended(&mut self, device: &Device) -> Result<Step<Mode>> {
        device.validity.check()?;
        while self.read()? {}
        Ok(match self.blocked {
            Some(mode) => Step::Done(mode),
            None => Step::Wait(self.wake()),
        })
    }

    /// Asks to withdraw the operation. It still has to end, and may yet be granted.
    pub(super) fn cancel(&mut self, device: &Device, caller: Caller) -> Result<()> {
        device.validity.check_process()?;
        self.collect_write();
        while self.is_busy() && self.read()? {}
        if matches!(self.phase, Phase::Unsent) {
            self.phase = Phase::Ended(record::CANCELLED);
        }
        if self.is_busy() && self.may_queue() {
            let mut cancel = self.record.clone();
            cancel.set_operation(self.id, None, record::CANCEL);
            // The write fails if the operation has just ended, and then its result follows.
            match caller {
                Caller::Worker => _ = device::write(&self.file, &mut cancel),
                Caller::Patient | Caller::Impatient => {
                    _ = device.queue(self.file.clone(), cancel)?
                }
            }
            self.flags |= record::CANCEL;
            self.was_cancelled = true;
        }
        Ok(())
    }

    /// Releases the lock without waiting for a result. Returns whether the slot is free.
    pub(super) fn try_release(&mut self, device: &Device, caller: Caller) -> bool {
        if self.was_cancelled || matches!(self.phase, Phase::WithWorker(_) | Phase::Sent) {
            return false;
        }
        if self.granted.is_none() {
            return true;
        }
        if self.needs_flush() {
            return false;
        }
        self.begin(None, 0);
        let Ok(accepted) = device.release(&self.file, &mut self.record, caller) else {
            return false;
        };
        (self.granted, self.phase) = (None, Phase::Ended(0));
        self.unread += u8::from(!accepted.is_complete);
        if self.unread >= UNREAD_MAX {
            while self.read().unwrap_or(false) {}
            self.unread = 0;
        }
        true
    }

    /// Lets a cancelled operation end, and then releases whatever is held.
    pub(super) fn step_release(&mut self, device: &Device, caller: Caller) -> Result<Step<()>> {
        loop {
            if !self.is_busy() {
                match self.granted {
                    None => return Ok(Step::Done(())),
                    Some(_) if self.needs_flush() => self.begin(Some(Mode::Null), record::CONVERT),
                    Some(_) => self.begin(None, 0),
                }
            }
            match self.step(device, caller) {
                Ok(Step::Done(())) | Err(Error::Timeout | Error::WouldBlock | Error::Deadlock) => {}
                other => return other,
            }
        }
    }

    /// An unlock inherits the flags of the last conversion. If that invalidated the value, only
    /// another conversion can store a new one.
    fn needs_flush(&self) -> bool {
        self.has_invalidated && self.value != Some(Value::Invalid)
    }

    fn collect_write(&mut self) {
        if let Phase::WithWorker(result) = &self.phase
            && let Some(&written) = result.get()
        {
            self.handle_written(written);
        }
    }

    fn handle_written(&mut self, written: Written) {
        match written {
            Ok(accepted) => {
                if self.granted.is_none() {
                    self.id = accepted.id;
                }
                self.phase = Phase::Sent;
                if accepted.is_complete {
                    self.handle_completion(0, Value::Empty);
                }
            }
            // The reply to a cancel that lost its race is outstanding.
            Err(Errno::EBUSY) if self.flags & record::CANCEL != 0 => {
                self.phase = Phase::Ended(record::CANCELLED)
            }
            Err(Errno::EBUSY) => self.phase = Phase::Unsent,
            Err(errno) => self.phase = Phase::Ended(-(errno as i32)),
        }
    }

    /// Whether the latest operation can wait for other locks.
    fn may_queue(&self) -> bool {
        self.target.is_some() && self.flags & (record::NOQUEUE | record::CANCEL) == 0
    }

    /// Handles one result. Returns `false` if there is none.
    fn read(&mut self) -> Result<bool> {
        let result = match &self.inbox {
            None => self.file.read(),
            Some(inbox) => inbox.read(),
        };
        let Some(bytes) = &result.map_err(device::failure)? else {
            return Ok(false);
        };
        match Event::decode(bytes, self.serial) {
            Some(Event::Blocking(mode)) => self.blocked = Some(mode),
            Some(Event::Completion { status, id, value }) if self.is_busy() => {
                // The write is about to return. The in-tree module records the lock's owner only
                // then, so the next operation must not overtake it.
                if let Phase::WithWorker(result) = &self.phase {
                    result.wait();
                }
                self.id = id;
                self.handle_completion(status, value);
            }
            Some(Event::Completion { .. }) | None => {}
        }
        Ok(true)
    }

    fn handle_completion(&mut self, status: i32, value: Value) {
        self.phase = Phase::Ended(status);
        self.has_invalidated = self.flags & record::IVVALBLK != 0;
        match (status, self.target) {
            (record::UNLOCKED, _) | (0, None) => self.granted = None,
            (0, Some(new)) => {
                let is_read = |old: Mode| !old.writes_value() && new as u8 >= old as u8;
                if self.value.is_some() && self.granted.is_none_or(is_read) {
                    self.value = Some(value);
                }
                self.granted = Some(new);
                self.blocked.take_if(|blocked| blocked.is_compatible(new));
            }
            _ => {}
        }
    }
}

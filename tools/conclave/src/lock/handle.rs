// SPDX-License-Identifier: MIT OR Apache-2.0
//! The pool of open files, and the owner of one of them.

use std::sync::Arc;
use std::sync::Mutex;
use std::sync::MutexGuard;
use std::time::Duration;

use super::Options;
use super::Owner;
use super::Value;
use super::check_name;
use super::device::Caller;
use super::device::Device;
use super::port::Port;
use super::record::NAME_MAX;
use super::shared::Shared;
use super::slot::Slot;
use super::worker;
use crate::Error;
use crate::Result;
use crate::wait::block;
use crate::wait::locked;

/// The number of unused files that stay open.
const IDLE_MAX: usize = 64;
/// How long a release may delay the worker's other jobs before it gets a thread of its own.
const RELEASE_TIME: Duration = Duration::from_secs(1);

/// Boxed, so that guards are cheap to move.
type Slots = Vec<Box<Slot>>;

#[derive(Debug)]
pub(super) struct Pool {
    pub(super) device: Device,
    idle: Mutex<Slots>,
    shared: Mutex<Option<Arc<Shared>>>,
}

impl Pool {
    pub(super) fn new(device: Device, file: Port) -> Arc<Self> {
        Arc::new(Self {
            device,
            idle: Mutex::new(vec![Box::new(Slot::new(file))]),
            shared: Mutex::default(),
        })
    }

    /// A slot with an unsent request. `thread` is the caller, if it blocks until the grant.
    pub(super) fn prepare(
        self: &Arc<Self>,
        name: &[u8],
        options: &Options,
        thread: Option<Owner>,
    ) -> Result<Handle> {
        check_name("lock name", name, NAME_MAX)?;
        let idle = self.idle().and_then(|mut idle| idle.pop());
        let mut slot = idle.map_or_else(|| self.new_slot(), Ok)?;
        slot.begin_request(name, options, thread);
        Ok(Handle {
            pool: self.clone(),
            slot: Some(slot),
            dropper: Caller::Patient,
        })
    }

    #[cold]
    fn new_slot(&self) -> Result<Box<Slot>> {
        self.device.validity.check_device()?;
        if !self.device.validity.source.are_descriptors_scarce() {
            return Ok(Box::new(Slot::new(self.device.open_file()?)));
        }
        let shared = match &mut *locked(&self.shared) {
            Some(shared) => shared.clone(),
            none => none
                .insert(Shared::start(self.device.open_file()?)?)
                .clone(),
        };
        Ok(Box::new(Slot::sharing(shared)))
    }

    fn put(&self, slot: Box<Slot>) {
        if slot.is_reusable()
            && let Some(mut idle) = self.idle().filter(|idle| idle.len() < IDLE_MAX)
        {
            idle.push(slot);
        }
    }

    fn idle(&self) -> Option<MutexGuard<'_, Slots>> {
        self.idle.try_lock().ok().or_else(|| {
            // In a forked child, the thread that holds the mutex does not exist.
            self.device.validity.check_process().ok()?;
            self.idle.lock().ok()
        })
    }

    /// Releases a lock in the background. Merely closing its file is the last resort: a child
    /// process may keep the file open, and the kernel would invalidate the value block.
    fn release(self: Arc<Self>, mut slot: Box<Slot>, timeout: Option<Duration>) {
        let (device, caller) = (&self.device, Caller::Worker);
        let released = device
            .validity
            .check_presence()
            .and_then(|()| slot.cancel(device, caller))
            .and_then(|()| block(timeout, || slot.step_release(device, caller)));
        match released {
            Ok(()) => self.put(slot),
            Err(Error::Timeout) => _ = worker::spawn(move || self.release(slot, None)),
            Err(_) => {}
        }
    }
}

/// Owns a slot. Dropping it withdraws the slot's operation and releases its lock.
#[derive(Debug)]
pub(super) struct Handle {
    pool: Arc<Pool>,
    slot: Option<Box<Slot>>,
    pub(super) dropper: Caller,
}

impl Handle {
    pub(super) fn pool(&self) -> &Arc<Pool> {
        &self.pool
    }

    pub(super) fn device(&self) -> &Device {
        &self.pool.device
    }

    pub(super) fn slot(&self) -> &Slot {
        self.slot.as_ref().expect("only drop takes the slot")
    }

    pub(super) fn parts(&mut self) -> (&mut Slot, &Device) {
        let slot = self.slot.as_mut().expect("only drop takes the slot");
        (slot, &self.pool.device)
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        let Some(mut slot) = self.slot.take() else {
            return;
        };
        if slot.value.is_some() && std::thread::panicking() {
            slot.value = Some(Value::Invalid);
        }
        let device = self.device();
        if slot.try_release(device, self.dropper) {
            self.pool.put(slot);
        } else if device.validity.check_process().is_ok() {
            let pool = self.pool.clone();
            let _ = device
                .worker
                .run(move || pool.release(slot, Some(RELEASE_TIME)));
        }
    }
}

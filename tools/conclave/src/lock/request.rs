// SPDX-License-Identifier: MIT OR Apache-2.0
//! A request for a lock that the program waits for separately.

use std::sync::Arc;
use std::time::Duration;
use std::time::Instant;

use super::Guard;
use super::Options;
use super::Owner;
use super::device::Caller;
use super::handle::Handle;
use super::handle::Pool;
use crate::Error;
use crate::Result;
use crate::wait;
use crate::wait::Step;
use crate::wait::Wake;

/// The polling period just before [`Options::busy_after`] is over.
const LAST_POLLS: Duration = Duration::from_millis(5);

/// A request for a lock. Dropping it withdraws the request, or releases the lock.
#[derive(Debug)]
#[must_use = "dropping a request withdraws it"]
pub struct Request {
    handle: Option<Handle>,
    probe: Option<Box<Probe>>,
}

/// Finds out whether a request waits for another lock or only for the cluster, which the DLM does
/// not tell. It is a second request that must not queue, and is answered after the first.
#[derive(Debug)]
struct Probe {
    name: Vec<u8>,
    options: Options,
    thread: Option<Owner>,
    due: Instant,
    handle: Option<Handle>,
}

impl Request {
    pub(super) fn submit(
        pool: &Arc<Pool>,
        name: &[u8],
        options: &Options,
        thread: Option<Owner>,
    ) -> Result<Self> {
        let mut handle = pool.prepare(name, options, thread)?;
        match step(&mut handle) {
            // `wait` reports a refusal, whichever node is the master.
            Ok(_) | Err(Error::WouldBlock) => {}
            Err(error) => return Err(error),
        }
        let due = options.busy_after;
        let due = due.and_then(|time| Instant::now().checked_add(time));
        let probe = due.map(|due| Probe {
            name: name.into(),
            options: options.no_queue(),
            thread,
            due,
            handle: None,
        });
        Ok(Self {
            handle: Some(handle),
            probe: probe.map(Box::new),
        })
    }

    /// Waits for the grant. After [`Error::Timeout`] or [`Error::NoQuorum`] the request keeps its
    /// queue position, and this can be called again.
    ///
    /// # Errors
    /// As for [`Lockspace::lock`](super::Lockspace::lock), and [`Error::Misuse`] once the request
    /// has ended.
    pub fn wait(&mut self, timeout: Option<Duration>) -> Result<Guard> {
        wait::block(timeout, || self.step())
    }

    /// Ensures that dropping the request or its guard does not sleep, even on the in-tree module.
    pub fn never_blocking(mut self) -> Self {
        if let Some(handle) = &mut self.handle {
            handle.dropper = Caller::Impatient;
        }
        self
    }

    pub(crate) fn step(&mut self) -> Result<Step<Guard>> {
        if let Some(handle) = &mut self.handle
            && let Step::Wait(wake) = step(handle)?
        {
            let Some(probe) = &mut self.probe else {
                return Ok(Step::Wait(wake));
            };
            match probe.step(handle, wake) {
                Ok(Step::Wait(wake)) => return Ok(Step::Wait(wake)),
                Ok(Step::Done(())) => {}
                Err(Error::NoQuorum) => return Err(Error::NoQuorum),
                Err(error) => {
                    (self.handle, self.probe) = (None, None);
                    return Err(error);
                }
            }
        }
        self.probe = None;
        let reason = "the request has already ended; make a new request";
        let handle = self.handle.take().ok_or(Error::Misuse { reason })?;
        Ok(Step::Done(Guard(handle)))
    }
}

impl Probe {
    /// Is done when `first` holds the lock. `wake` is what that waits for.
    fn step(&mut self, first: &mut Handle, wake: Wake) -> Result<Step<()>> {
        match self.due.saturating_duration_since(Instant::now()) {
            Duration::ZERO => {}
            left if left < wait::RECHECK => {
                return Ok(Step::Wait(Wake::After(left.min(LAST_POLLS))));
            }
            _ => return Ok(Step::Wait(wake)),
        }
        let second = match &mut self.handle {
            Some(second) => second,
            none => none.insert((first.pool()).prepare(&self.name, &self.options, self.thread)?),
        };
        second.dropper = first.dropper;
        match step(second) {
            Ok(Step::Done(())) => {
                std::mem::swap(first, second);
                Ok(Step::Done(()))
            }
            // The lock in the way may be the first request's.
            Err(Error::WouldBlock) if matches!(step(first)?, Step::Done(())) => Ok(Step::Done(())),
            other => other,
        }
    }
}

fn step(handle: &mut Handle) -> Result<Step<()>> {
    let (slot, device) = handle.parts();
    slot.step(device, Caller::Impatient)
}

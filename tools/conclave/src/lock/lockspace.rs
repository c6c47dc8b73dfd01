// SPDX-License-Identifier: MIT OR Apache-2.0
//! Opening a lockspace and requesting locks.

use std::sync::Arc;
use std::time::Duration;

use super::Guard;
use super::Options;
use super::check_name;
use super::device::Caller;
use super::device::Device;
use super::handle::Handle;
use super::handle::Pool;
use super::record::NAME_MAX;
use crate::Error;
use crate::Result;
use crate::paths::runtime_dir;
use crate::wait;
use crate::wait::Step;

/// A namespace of locks that this node has joined. Clones share it, also between threads.
///
/// Locks are not reentrant: two requests of one thread conflict like those of two nodes. Each lock
/// or request uses one file descriptor. A forked child must open the lockspace again.
#[derive(Debug, Clone)]
pub struct Lockspace(pub(super) Arc<Pool>);

impl Lockspace {
    /// Opens a lockspace that was joined with `dlm_tool join`.
    ///
    /// ```
    /// let error = conclave::Lockspace::open("never-joined").unwrap_err();
    /// assert!(error.to_string().contains("dlm_tool join never-joined"));
    /// ```
    ///
    /// # Errors
    /// [`Error::InvalidName`], [`Error::NoLockspace`] or [`Error::Permission`], and
    /// [`Error::NoDaemon`] if cmand has exited.
    pub fn open(name: &str) -> Result<Self> {
        let what = "lockspace name";
        check_name(what, name.as_bytes(), NAME_MAX)?;
        // /dev/dlm_plock is dlm_controld's device.
        if name.contains(['/', '\0']) || name == "plock" {
            let reason = "use one without '/' or NUL, and other than \"plock\"".into();
            return Err(Error::InvalidName { what, reason });
        }
        let (device, file) = Device::open(name, format!("/dev/dlm_{name}").into(), runtime_dir())?;
        Ok(Self(Pool::new(device, file)))
    }

    /// Waits for a lock on the resource `name`, which has 1 to 64 bytes.
    ///
    /// The timeout includes the round trip to the resource's master. To avoid waiting for other
    /// holders, use [`Self::try_lock`] and not a timeout of zero.
    ///
    /// # Errors
    /// [`Error::Timeout`], [`Error::InvalidName`], [`Error::TooManyLocks`], [`Error::Deadlock`], or
    /// those of [`Self::check`]. A request that is already queued keeps waiting without quorum.
    pub fn lock(
        &self,
        name: impl AsRef<[u8]>,
        how: impl Into<Options>,
        timeout: Option<Duration>,
    ) -> Result<Guard> {
        self.acquire(name.as_ref(), how.into(), timeout)
    }

    /// Takes a lock unless it would have to wait for another. It does wait for a running recovery.
    ///
    /// # Errors
    /// As for [`Self::lock`].
    pub fn try_lock(
        &self,
        name: impl AsRef<[u8]>,
        how: impl Into<Options>,
    ) -> Result<Option<Guard>> {
        match self.lock(name, how.into().no_queue(), None) {
            Err(Error::WouldBlock) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Like [`Self::lock`]. Dropping the future withdraws the request, or releases the lock if it
    /// was granted first.
    ///
    /// # Errors
    /// As for [`Self::lock`].
    #[cfg(feature = "tokio")]
    pub async fn lock_async(
        &self,
        name: impl AsRef<[u8]>,
        how: impl Into<Options>,
    ) -> Result<Guard> {
        let mut request = self.request(name, how)?.never_blocking();
        wait::drive(|| request.step()).await
    }

    /// Submits a request without blocking.
    ///
    /// # Errors
    /// As for [`Self::lock`].
    pub fn request(&self, name: impl AsRef<[u8]>, how: impl Into<Options>) -> Result<Request> {
        let mut handle = self.prepare(name.as_ref(), how.into())?;
        let (slot, device) = handle.parts();
        match slot.step(device, Caller::Impatient) {
            // `wait` reports a refusal, whichever node is the master.
            Ok(_) | Err(Error::WouldBlock) => Ok(Request(Some(handle))),
            Err(error) => Err(error),
        }
    }

    /// Checks that this process's locks in the lockspace can be trusted. Without cmand, quorum is
    /// not checked.
    ///
    /// # Errors
    /// [`Error::NoQuorum`], which passes if the node regains quorum before it is evicted.
    /// [`Error::LockLost`] and [`Error::Forked`] are final.
    pub fn check(&self) -> Result<()> {
        self.0.device.validity.check().map(drop)
    }

    fn prepare(&self, name: &[u8], options: Options) -> Result<Handle> {
        check_name("lock name", name, NAME_MAX)?;
        let mut handle = self.0.take()?;
        handle.parts().0.begin_request(name, options);
        Ok(handle)
    }

    fn acquire(&self, name: &[u8], options: Options, timeout: Option<Duration>) -> Result<Guard> {
        let mut handle = self.prepare(name, options)?;
        let (slot, device) = handle.parts();
        let caller = timeout.map_or(Caller::Patient, |_| Caller::Impatient);
        wait::block(timeout, || slot.step(device, caller))?;
        Ok(Guard(handle))
    }
}

/// A request for a lock. Dropping it withdraws the request, or releases the lock.
#[derive(Debug)]
#[must_use = "dropping a request withdraws it"]
pub struct Request(Option<Handle>);

impl Request {
    /// Waits for the grant. After [`Error::Timeout`] the request keeps its queue position, and this
    /// can be called again.
    ///
    /// # Errors
    /// As for [`Lockspace::lock`], and [`Error::Misuse`] once the guard has been returned.
    pub fn wait(&mut self, timeout: Option<Duration>) -> Result<Guard> {
        wait::block(timeout, || self.step())
    }

    /// Ensures that dropping the request or its guard does not sleep, even on the in-tree module.
    pub fn never_blocking(mut self) -> Self {
        if let Some(handle) = &mut self.0 {
            handle.dropper = Caller::Impatient;
        }
        self
    }

    pub(crate) fn step(&mut self) -> Result<Step<Guard>> {
        if let Some((slot, device)) = self.0.as_mut().map(Handle::parts) {
            wait::ready!(slot.step(device, Caller::Impatient)?);
        }
        let reason = "the request has already returned its guard; make a new request";
        let handle = self.0.take().ok_or(Error::Misuse { reason })?;
        Ok(Step::Done(Guard(handle)))
    }
}

// SPDX-License-Identifier: MIT OR Apache-2.0
//! Opening a lockspace and requesting locks.

use std::sync::Arc;
use std::time::Duration;

use super::Guard;
use super::Options;
use super::Owner;
use super::Request;
use super::check_name;
use super::device::Caller;
use super::device::Device;
use super::handle::Pool;
use super::record::NAME_MAX;
use crate::Error;
use crate::Result;
use crate::paths;
use crate::wait;

/// A namespace of locks that this node has joined. Clones share it, also between threads.
///
/// Locks are not reentrant: two requests of one thread conflict like those of two nodes. A forked
/// child must open the lockspace again, and should call [`disown_locks`](crate::disown_locks).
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
        Self::open_with_grace(name, Duration::ZERO)
    }

    /// Like [`Self::open`], but a loss of quorum is no error until it has lasted for `grace`.
    /// Meanwhile guards and leaders pass their checks, and new requests and tokens wait.
    ///
    /// The survivor of two nodes needs this while it fences its peer. It is safe if fencing stops
    /// a node. If fencing only cuts off storage, the next holder can start within the grace.
    ///
    /// # Errors
    /// As for [`Self::open`].
    pub fn open_with_grace(name: &str, grace: Duration) -> Result<Self> {
        let what = "lockspace name";
        check_name(what, name.as_bytes(), NAME_MAX)?;
        // /dev/dlm_plock is dlm_controld's device.
        if name.contains(['/', '\0']) || name == "plock" {
            let reason = "use one without '/' or NUL, and other than \"plock\"".into();
            return Err(Error::InvalidName { what, reason });
        }
        let path = format!("/dev/dlm_{name}").into();
        let (device, file) = match paths::stand_in_dir() {
            Some(dir) => Device::open_stand_in(name, dir, grace)?,
            None => Device::open(name, path, paths::runtime_dir(), grace)?,
        };
        Ok(Self(Pool::new(device, file)))
    }

    /// Waits for a lock on the resource `name`, which has 1 to 64 bytes.
    ///
    /// The timeout includes the round trip to the resource's master and any recovery, so it can
    /// expire on a free lock. To learn that a lock is in use, use [`Self::try_lock`] or
    /// [`Options::busy_after`].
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
        self.acquire(name.as_ref(), &how.into(), timeout)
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
        Request::submit(&self.0, name.as_ref(), &how.into(), None)
    }

    /// Checks that this process's locks in the lockspace can be trusted. Without cmand, quorum is
    /// not checked.
    ///
    /// # Errors
    /// [`Error::NoQuorum`], which passes if the node regains quorum before it is evicted.
    /// [`Error::Forked`] is final, and so is [`Error::LockLost`] unless a leave is abandoned.
    pub fn check(&self) -> Result<()> {
        self.0.device.validity.check().map(drop)
    }

    fn acquire(&self, name: &[u8], options: &Options, timeout: Option<Duration>) -> Result<Guard> {
        let thread = Some(Owner::thread_of(self.0.device.validity.pid));
        if options.busy_after.is_some() {
            return Request::submit(&self.0, name, options, thread)?.wait(timeout);
        }
        let mut handle = self.0.prepare(name, options, thread)?;
        let (slot, device) = handle.parts();
        let caller = timeout.map_or(Caller::Patient, |_| Caller::Impatient);
        wait::block(timeout, || slot.step(device, caller))?;
        Ok(Guard(handle))
    }
}

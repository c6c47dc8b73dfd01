// SPDX-License-Identifier: MIT OR Apache-2.0
//! A granted lock.

use std::convert::Infallible;
use std::os::fd::AsFd;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Duration;

use super::Mode;
use super::Owner;
use super::Value;
use super::device::Caller;
use super::handle::Handle;
use super::record;
use super::validity;
use crate::Error;
use crate::Result;
use crate::Token;
use crate::token::TokenRequest;
use crate::wait;
use crate::wait::Step;
use crate::wait::Wake;

/// How long a conversion that timed out waits to learn whether it was cancelled or granted.
const CANCEL_TIME: Duration = Duration::from_secs(1);

/// A granted lock, which is released on drop. A forked child's copy releases nothing.
///
/// Dropping does not wait for the resource's master. On the in-tree module it does wait for a
/// running recovery, unless the guard came from an async call.
#[derive(Debug)]
#[must_use = "dropping a guard releases the lock"]
pub struct Guard(pub(super) Handle);

impl Guard {
    /// The granted mode. During a conversion, the strongest mode that both outcomes include.
    #[must_use]
    pub fn mode(&self) -> Mode {
        self.0.slot().mode()
    }

    /// Checks that the lock can be trusted now. Only fencing and tokens protect a later write.
    ///
    /// # Errors
    /// As for [`Lockspace::check`](super::Lockspace::check).
    pub fn check(&self) -> Result<()> {
        self.0.device().validity.check().map(drop)
    }

    /// Whether [`Self::check`] succeeds.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.check().is_ok()
    }

    /// Waits until [`Self::check`] fails, and returns its error, or `None` at the timeout.
    #[must_use]
    pub fn wait_lost(&self, timeout: Option<Duration>) -> Option<Error> {
        let Err(error) = wait::block(timeout, || self.step_lost());
        (!matches!(error, Error::Timeout)).then_some(error)
    }

    /// Waits until this lock blocks a request, and returns the requested mode. The notice stays
    /// until the lock is converted to a compatible mode, even if the request is withdrawn.
    ///
    /// # Errors
    /// [`Error::Timeout`], or those of [`Self::check`].
    pub fn wait_contended(&mut self, timeout: Option<Duration>) -> Result<Mode> {
        let (slot, device) = self.0.parts();
        wait::block(timeout, || slot.step_contended(device))
    }

    /// Gets a fencing token for an exclusive lock. Each call returns a greater one.
    ///
    /// # Errors
    /// [`Error::NoDaemon`], [`Error::NoToken`], [`Error::Timeout`], those of [`Self::check`], and
    /// [`Error::Misuse`] in another mode.
    pub fn token(&self, timeout: Option<Duration>) -> Result<Token> {
        let mut request = None;
        wait::block(timeout, || self.step_token(&mut request))
    }

    /// The value block as of the grant or the last upward conversion, or as set since.
    ///
    /// # Errors
    /// [`Error::Misuse`] without [`Options::with_value`](super::Options::with_value).
    pub fn value(&self) -> Result<Value> {
        let reason = "the lock has no value block; request it with `Options::with_value`";
        self.0.slot().value.ok_or(Error::Misuse { reason })
    }

    /// Sets the value that the release stores, as does a conversion to the same or a lower mode.
    /// A guard that is dropped by a panic invalidates the value instead.
    ///
    /// # Errors
    /// [`Error::ValueTooLong`], and [`Error::Misuse`] unless this is a PW or EX lock with a value.
    pub fn set_value(&mut self, bytes: &[u8]) -> Result<()> {
        self.replace_value(Value::new(bytes)?)
    }

    /// Like [`Self::set_value`], for [`Value::Invalid`].
    ///
    /// # Errors
    /// As for [`Self::set_value`].
    pub fn invalidate_value(&mut self) -> Result<()> {
        self.replace_value(Value::Invalid)
    }

    /// Changes the mode without releasing the lock. After an error, the lock is still held in
    /// [`Self::mode`]. Withdrawing the conversion can take up to a second beyond the timeout.
    ///
    /// # Errors
    /// [`Error::Timeout`], [`Error::Deadlock`], or those of [`Self::check`].
    pub fn convert(&mut self, mode: Mode, timeout: Option<Duration>) -> Result<()> {
        self.convert_with(mode, 0, timeout)
    }

    /// Changes the mode unless that would have to wait for another lock.
    ///
    /// # Errors
    /// Those of [`Self::check`].
    pub fn try_convert(&mut self, mode: Mode) -> Result<bool> {
        match self.convert_with(mode, record::NOQUEUE, None) {
            Err(Error::WouldBlock | Error::Deadlock) => Ok(false),
            result => result.map(|()| true),
        }
    }

    /// Gives the lock to another [`Owner`], by a conversion to its current mode.
    ///
    /// # Errors
    /// As for [`Self::convert`].
    pub fn set_owner(&mut self, owner: Owner, timeout: Option<Duration>) -> Result<()> {
        self.0.parts().0.rename_owner(owner);
        self.convert(self.mode(), timeout)
    }

    /// Submits a conversion without blocking. [`Self::wait_converted`] returns its result.
    ///
    /// # Errors
    /// Those of [`Self::check`], and [`Error::Misuse`] while another conversion is pending.
    pub fn start_convert(&mut self, mode: Mode) -> Result<()> {
        self.check()?;
        if let Step::Wait(_) = self.step_idle()? {
            let reason = "a conversion is pending; wait for its result first";
            return Err(Error::Misuse { reason });
        }
        let (slot, _) = self.0.parts();
        slot.attribute(None);
        slot.begin(Some(mode), record::CONVERT);
        self.step_idle().map(drop)
    }

    /// Waits for a started conversion, which keeps its queue position after [`Error::Timeout`].
    ///
    /// # Errors
    /// As for [`Self::convert`], and [`Error::Misuse`] if the conversion was cancelled.
    pub fn wait_converted(&mut self, timeout: Option<Duration>) -> Result<()> {
        let reason = "the conversion was cancelled; start a new one";
        wait::block(timeout, || match self.step() {
            Err(Error::Timeout) => Err(Error::Misuse { reason }),
            step => step,
        })
    }

    /// Withdraws a started conversion, and waits up to a second for the outcome. [`Self::mode`]
    /// shows whether it was granted first.
    ///
    /// # Errors
    /// [`Error::Timeout`] if the outcome is still open, or those of [`Self::check`].
    pub fn cancel_convert(&mut self) -> Result<()> {
        self.withdraw()?;
        wait::block(Some(CANCEL_TIME), || self.step_idle())
    }

    /// Releases the lock, and waits until the master has stored the value and freed the resource.
    ///
    /// # Errors
    /// Those of [`Self::check`]. The release then continues in the background.
    pub fn unlock(mut self) -> Result<()> {
        self.withdraw()?;
        let (slot, device) = self.0.parts();
        wait::block(None, || slot.step_release(device, Caller::Patient))
    }

    fn replace_value(&mut self, value: Value) -> Result<()> {
        self.value()?;
        if !self.mode().writes_value() {
            let reason = "only a writer can change the value block; convert to PW or EX first";
            return Err(Error::Misuse { reason });
        }
        self.0.parts().0.value = Some(value);
        Ok(())
    }

    fn withdraw(&mut self) -> Result<()> {
        let (slot, device) = self.0.parts();
        if slot.is_busy() {
            slot.cancel(device, Caller::Impatient)?;
        }
        Ok(())
    }

    fn convert_with(&mut self, mode: Mode, flags: u32, timeout: Option<Duration>) -> Result<()> {
        let caller = timeout.map_or(Caller::Patient, |_| Caller::Impatient);
        let thread = Some(Owner::thread_of(self.0.device().validity.pid));
        let mut conversion = Conversion::new(self, mode, flags, thread)?;
        let result = wait::block(timeout, || conversion.step(caller));
        if matches!(result, Err(Error::Timeout)) && conversion.next.is_none() {
            conversion.guard.cancel_convert()?;
            return conversion.guard.step().map(drop);
        }
        result
    }

    pub(crate) fn step(&mut self) -> Result<Step<()>> {
        let (slot, device) = self.0.parts();
        slot.step(device, Caller::Impatient)
    }

    /// Lets a pending conversion end, with any result.
    fn step_idle(&mut self) -> Result<Step<()>> {
        if self.0.slot().is_busy() {
            let step = self.step();
            if self.0.slot().is_busy() {
                return step;
            }
        }
        Ok(Step::Done(()))
    }

    /// Releases a lock that has no pending conversion.
    pub(crate) fn step_unlock(&mut self) -> Result<Step<()>> {
        let (slot, device) = self.0.parts();
        slot.step_release(device, Caller::Impatient)
    }

    pub(crate) fn step_lost(&self) -> Result<Step<Infallible>> {
        self.0.device().validity.check().map(Step::Wait)
    }

    pub(crate) fn step_token(
        &self,
        pending: &mut Option<Arc<TokenRequest>>,
    ) -> Result<Step<Token>> {
        if self.mode() != Mode::Exclusive {
            let reason = "only an exclusive lock has a fencing token; lock in that mode";
            return Err(Error::Misuse { reason });
        }
        let validity = &self.0.device().validity;
        let request = match pending.take() {
            Some(request) => request,
            None if validity.is_quorate()? => Arc::new(TokenRequest::send()?),
            None => return Ok(Step::Wait(validity::IN_GRACE)),
        };
        let is_answered = wait::is_readable(request.as_fd(), Duration::ZERO)?;
        // A token that was issued after the lock was lost could exceed the next holder's.
        self.check()?;
        if !is_answered {
            return Ok(Step::Wait(Wake::Readable(pending.insert(request).clone())));
        }
        match request.wait(None) {
            Err(Error::NoQuorum) if !validity.grace.is_zero() => Ok(Step::Wait(validity::IN_GRACE)),
            result => result.map(Step::Done),
        }
    }
}

/// These need a Tokio runtime with I/O and timers, and fail like their blocking counterparts.
#[cfg(feature = "tokio")]
impl Guard {
    /// Like [`Self::wait_lost`].
    pub async fn wait_lost_async(&self) -> Error {
        let Err(error) = wait::drive(|| self.step_lost()).await;
        error
    }

    /// Like [`Self::wait_contended`].
    pub async fn wait_contended_async(&mut self) -> Result<Mode> {
        let (slot, device) = self.0.parts();
        wait::drive(|| slot.step_contended(device)).await
    }

    /// Like [`Self::token`].
    pub async fn token_async(&self) -> Result<Token> {
        let mut request = None;
        wait::drive(|| self.step_token(&mut request)).await
    }

    /// Like [`Self::convert`]. Dropping the future withdraws the conversion. If it was granted
    /// first, the guard keeps the new mode.
    pub async fn convert_async(&mut self, mode: Mode) -> Result<()> {
        let mut conversion = Conversion::new(self, mode, 0, None)?;
        wait::drive(|| conversion.step(Caller::Impatient)).await
    }

    /// Like [`Self::unlock`].
    pub async fn unlock_async(mut self) -> Result<()> {
        self.withdraw()?;
        wait::drive(|| self.step_unlock()).await
    }
}

/// The open file that owns this lock. If the guard is never dropped, the lock lasts until every
/// copy of the descriptor is closed. Do not read or write it.
///
/// It owns no other lock, unless the process had used three quarters of its descriptors.
impl AsFd for Guard {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.slot().file.as_fd()
    }
}

/// A conversion that replaces a pending one, and is itself withdrawn on drop.
struct Conversion<'a> {
    guard: &'a mut Guard,
    /// The mode and flags, until the conversion begins.
    next: Option<(Mode, u32)>,
    /// The caller, if it blocks.
    thread: Option<Owner>,
}

impl<'a> Conversion<'a> {
    fn new(guard: &'a mut Guard, mode: Mode, flags: u32, thread: Option<Owner>) -> Result<Self> {
        guard.withdraw()?;
        let next = Some((mode, flags | record::CONVERT));
        Ok(Self {
            guard,
            next,
            thread,
        })
    }

    fn step(&mut self, caller: Caller) -> Result<Step<()>> {
        if let Some((mode, flags)) = self.next {
            wait::ready!(self.guard.step_idle()?);
            let (slot, _) = self.guard.0.parts();
            slot.attribute(self.thread);
            slot.begin(Some(mode), flags);
            self.next = None;
        }
        let (slot, device) = self.guard.0.parts();
        slot.step(device, caller)
    }
}

impl Drop for Conversion<'_> {
    fn drop(&mut self) {
        // After a failure, the guard's next operation or its drop tries again.
        let _ = self.guard.withdraw();
    }
}

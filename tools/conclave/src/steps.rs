// SPDX-License-Identifier: MIT OR Apache-2.0
//! The waiting calls as functions that never wait, for the event loops of the Python module.
//!
//! This is not a stable interface. Call a function again after its [`Wake`], until it is done.

use std::convert::Infallible;

use crate::Campaign;
use crate::Election;
use crate::Guard;
use crate::Leader;
use crate::Leadership;
use crate::Request;
use crate::Result;
use crate::Token;
use crate::group::Barrier;
pub use crate::wait::Bell;
pub use crate::wait::RECHECK;
pub use crate::wait::Step;
pub use crate::wait::Wake;

/// [`Request::wait`].
pub fn request(request: &mut Request) -> Result<Step<Guard>> {
    request.step()
}

/// [`Guard::token`]. Each returned function gets one token.
pub fn token() -> impl FnMut(&Guard) -> Result<Step<Token>> {
    let mut request = None;
    move |guard| guard.step_token(&mut request)
}

/// [`Guard::wait_lost`].
pub fn lost(guard: &Guard) -> Result<Step<Infallible>> {
    guard.step_lost()
}

/// [`Guard::unlock`], for a guard without a pending conversion.
pub fn unlock(guard: &mut Guard) -> Result<Step<()>> {
    guard.step_unlock()
}

/// [`Campaign::wait`].
pub fn campaign(campaign: &mut Campaign) -> Result<Step<Leadership>> {
    campaign.step()
}

/// The locks of a term, in the order of their release.
#[must_use]
pub fn guards(term: Leadership) -> Vec<Guard> {
    vec![term.value, term.seat]
}

/// Waits until the leader satisfies `is_wanted`.
pub fn observe<F: Fn(Option<&Leader>) -> bool>(
    election: &Election,
    is_wanted: F,
) -> impl FnMut() -> Result<Step<Option<Leader>>> + use<F> {
    election.observe(is_wanted)
}

/// [`Barrier::wait`].
pub fn barrier(barrier: &mut Barrier) -> Result<Step<u64>> {
    barrier.step()
}

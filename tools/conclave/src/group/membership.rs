// SPDX-License-Identifier: MIT OR Apache-2.0
//! How a member ends.

use super::Barrier;
use super::Checkpoint;
use super::Departure;
use super::Events;
use super::Group;
use super::Participant;
use super::Queue;
use super::Vote;

/// Lets a handle tell the other members whether it has finished or failed.
///
/// ```no_run
/// use conclave::group::{Barrier, Membership};
///
/// let mut barrier = Barrier::join("backup", 3, None)?.fail_on_drop();
/// barrier.wait(None)?; // After an error here, the others get `BarrierBroken`.
/// barrier.leave();
/// # Ok::<(), conclave::Error>(())
/// ```
pub trait Membership: Sized {
    /// Sets what the other members see when this handle is dropped. A panic is always a failure.
    fn set_departure(&mut self, how: Departure);

    /// Makes every end but [`Self::leave`] a failure.
    #[must_use]
    fn fail_on_drop(mut self) -> Self {
        self.set_departure(Departure::Failed);
        self
    }

    /// Leaves the group cleanly.
    fn leave(mut self) {
        self.set_departure(Departure::Left);
    }

    /// Ends the membership as a failure.
    fn fail(mut self) {
        self.set_departure(Departure::Failed);
    }
}

macro_rules! memberships {
    ($($handle:ty: $connection:tt),*) => {$(
        impl Membership for $handle {
            fn set_departure(&mut self, how: Departure) {
                self.$connection.departure = how;
            }
        }
    )*};
}

memberships!(
    Barrier: connection, Checkpoint: 0, Events: 0, Group: 0, Participant: connection,
    Queue: connection, Vote: 0
);

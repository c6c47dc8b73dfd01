// SPDX-License-Identifier: MIT OR Apache-2.0
//! Process groups and the services on top of them. They need cmand and groupd, but no lockspace.
//!
//! ```no_run
//! use conclave::group::Barrier;
//!
//! let mut barrier = Barrier::join("backup", 3, None)?;
//! barrier.wait(None)?;
//! # Ok::<(), conclave::Error>(())
//! ```
//!
//! A handle is one member of one group. Dropping it leaves the group. An exit without a drop, or a
//! drop during a panic, counts as a failure. After [`Membership::fail_on_drop`], so does any
//! drop, such as that of an early return with `?`. groupd keeps all state in memory, on every node.
//!
//! # Errors
//! After [`Error::Timeout`](crate::Error::Timeout) or a dropped future, a request may still take
//! effect. The handle stays usable, and no incoming message is lost.
//!
//! [`Error::NoQuorum`](crate::Error::NoQuorum), [`GroupError::Disconnected`] and
//! [`GroupError::Lagged`] end the membership. Every later call fails in the same way; join again.

/// Defines each call in a blocking form, with a timeout as its last argument, and an async form.
macro_rules! calls {
    ($(
        $(#[$doc:meta])*
        fn $name:ident, $name_async:ident($($parameter:tt)*) -> $output:ty
            = |$wait:ident| $body:block
    )*) => {$(
        $(#[$doc])*
        pub fn $name(
            $($parameter)*,
            timeout: Option<std::time::Duration>,
        ) -> crate::Result<$output> {
            let $wait = super::wait::Wait::blocking(timeout);
            super::wait::complete(async move $body)
        }

        #[doc = concat!("The async form of [`Self::", stringify!($name), "`].")]
        #[cfg(feature = "tokio")]
        pub async fn $name_async($($parameter)*) -> crate::Result<$output> {
            let $wait = super::wait::Wait::Async;
            $body
        }
    )*};
}

mod barrier;
mod checkpoint;
mod connection;
mod events;
mod inventory;
pub(crate) mod log;
mod membership;
mod process;
mod queue;
mod transaction;
mod vote;
mod wait;

pub use barrier::Barrier;
pub use checkpoint::Checkpoint;
pub use conclave_services::Departure;
pub use conclave_services::GroupError;
pub use conclave_services::Member;
pub use conclave_services::STATE_LIMIT;
pub use conclave_services::Summary;
pub use conclave_services::events::Event;
pub use conclave_services::group::Delivery;
pub use conclave_services::protocol::Kind;
pub use conclave_services::protocol::MESSAGE_LIMIT;
pub use conclave_services::protocol::NAME_LIMIT;
pub use conclave_services::queue::Message;
pub use conclave_services::transaction::Outcome;
pub use conclave_services::transaction::Step;
pub use conclave_services::transaction::TransactionId;
pub use conclave_services::vote::Poll;
pub use conclave_services::vote::Tally;
pub use connection::Address;
pub use events::Events;
pub use inventory::list_in;
pub use membership::Membership;
pub use process::Group;
pub use queue::Queue;
pub use transaction::Participant;
pub use vote::Vote;

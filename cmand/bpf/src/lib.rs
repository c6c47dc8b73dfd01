// SPDX-License-Identifier: GPL-2.0-only
//! Loads the BPF programs in `programs/`, which record when packets from other nodes arrive, which
//! task keeps a thread off its CPU, and lock events.
//!
//! The crate only observes; its callers decide. Without the cargo feature `bpf`, the API is the
//! same and starting a program fails with [`Error::NotBuilt`]. Callers can thus treat a build
//! without BPF like a kernel without BPF. All timestamps use `CLOCK_BOOTTIME`.

mod arrivals;
mod locks;
#[cfg_attr(not(feature = "bpf"), path = "not_built.rs")]
mod object;
mod scheduling;

pub use arrivals::Arrivals;
pub use locks::LockEvent;
pub use locks::LockStep;
pub use locks::LockTrace;
pub use scheduling::Scheduling;
pub use scheduling::Wait;

/// Why a program does not run.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The cargo feature is off.
    #[error("this build has no BPF programs; build it with `--features bpf`")]
    NotBuilt,
    /// The kernel has no BPF or no such tracepoint, or the process lacks a capability.
    #[error(
        "{what} failed: {reason}; BPF programs need kernel support, CAP_BPF, CAP_PERFMON and \
         CAP_NET_ADMIN"
    )]
    Refused {
        /// The step that failed.
        what: String,
        /// The reason that libbpf gave.
        reason: String,
    },
}

/// A file of `programs/`.
#[derive(Debug, Clone, Copy)]
enum Source {
    Arrivals,
    Locks,
    Scheduling,
}

/// Takes the next field of a C structure from its bytes.
fn field<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (first, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*first)
}

// SPDX-License-Identifier: GPL-2.0-only
//! Observations that only the kernel can make, by the BPF programs in `programs/`: when packets of
//! nodes arrive, which task keeps a thread from its processor, and what happens to locks.
//!
//! Nothing is decided here. Without the cargo feature `bpf` the interface is the same and every
//! start fails with [`Error::NotBuilt`], so callers have one path for a build and for a kernel
//! without BPF. All times are those of `CLOCK_BOOTTIME`.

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
        "{what}: {reason}; that needs a kernel with BPF, and CAP_BPF, CAP_PERFMON and CAP_NET_ADMIN"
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

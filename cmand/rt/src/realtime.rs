// SPDX-License-Identifier: GPL-2.0-only
//! Makes threads real-time ones, and keeps the memory of their process resident.
//!
//! Both need a privilege. Without it the daemon goes on: being late costs
//! availability, never exclusion; the caller logs what is missing.

use nix::sys::mman::MlockAllFlags;
use nix::sys::mman::mlockall;
use nix::sys::resource::RLIM_INFINITY;
use nix::sys::resource::Resource;
use nix::sys::resource::setrlimit;
use thread_priority::NormalThreadSchedulePolicy;
use thread_priority::RealtimeThreadSchedulePolicy;
use thread_priority::ThreadPriority;
use thread_priority::ThreadPriorityValue;
use thread_priority::ThreadSchedulePolicy;

/// Priority of the thread (of 1 to 99): above ordinary real-time work, below
/// the kernel's own watchdogs and migration.
const PRIORITY: u8 = 80;

/// Nice values on the scale of `thread_priority`.
const NICE_0: u8 = 48;
const NICE_MINUS_10: u8 = 73;

/// Locks the memory of the process and gives the calling thread SCHED_RR.
/// Answers one warning for each of the two that was not possible.
#[must_use]
pub fn enter() -> Vec<String> {
    let mut warnings = Vec::new();
    if let Err((error, capability)) = lock_memory(MlockAllFlags::empty()) {
        warnings.push(format!(
            "locking memory failed: {error}; under memory pressure this node may miss heartbeats \
             (needs {capability})"
        ));
    }
    if let Err(error) = schedule(PRIORITY) {
        warnings.push(format!(
            "cannot enable real-time scheduling: {error}; under load this node may miss heartbeats \
             (needs CAP_SYS_NICE)"
        ));
    }
    warnings
}

/// Locks each page of the process from its first use on, for a daemon with normal scheduling. If
/// such a daemon were paged out under memory pressure, it would stall, and its node be reset.
pub fn stay_resident() {
    let on_fault = MlockAllFlags::from_bits_retain(nix::libc::MCL_ONFAULT);
    if let Err((error, capability)) = lock_memory(on_fault) {
        tracing::info!(
            "cannot lock memory: {error}; under memory pressure this daemon may stall \
             (needs {capability})"
        );
    }
}

/// Gives the calling thread SCHED_RR one below a thread that has called [`enter`]: for who passes
/// on what that one says. Where it is not possible [`enter`] has said so.
pub fn enter_below() {
    let _ = schedule(PRIORITY - 1);
}

/// Returns the calling thread, and so the programs that it starts, to normal scheduling.
pub fn leave() {
    schedule_normally(NICE_0);
}

/// Gives the calling thread normal scheduling, with the weight of about nine ordinary threads: for
/// work that must keep up with other users' programs, and never delay a real-time thread.
pub(crate) fn prefer() {
    schedule_normally(NICE_MINUS_10);
}

fn schedule_normally(priority: u8) {
    let priority = ThreadPriorityValue::try_from(priority).expect("the scale is 0 to 99");
    // The policy is set first, and needs no privilege. A niceness that is refused does no harm.
    let _ = thread_priority::set_thread_priority_and_policy(
        thread_priority::thread_native_id(),
        ThreadPriority::Crossplatform(priority),
        ThreadSchedulePolicy::Normal(NormalThreadSchedulePolicy::Other),
    );
}

/// Without an unlimited allowance nothing is locked: a later allocation over the
/// limit would fail, which is worse than being late. An error comes with the missing capability.
fn lock_memory(flags: MlockAllFlags) -> Result<(), (nix::Error, &'static str)> {
    setrlimit(Resource::RLIMIT_MEMLOCK, RLIM_INFINITY, RLIM_INFINITY)
        .map_err(|error| (error, "CAP_SYS_RESOURCE, or LimitMEMLOCK=infinity"))?;
    mlockall(MlockAllFlags::MCL_CURRENT | MlockAllFlags::MCL_FUTURE | flags)
        .map_err(|error| (error, "CAP_IPC_LOCK"))
}

fn schedule(priority: u8) -> std::io::Result<()> {
    let value = ThreadPriorityValue::try_from(priority).map_err(std::io::Error::other)?;
    let policy = ThreadSchedulePolicy::Realtime(RealtimeThreadSchedulePolicy::RoundRobin);
    let thread = thread_priority::thread_native_id();
    let priority = ThreadPriority::Crossplatform(value);
    let set = thread_priority::set_thread_priority_and_policy(thread, priority, policy);
    set.map_err(|error| {
        if let thread_priority::Error::OS(number) = error {
            return std::io::Error::from_raw_os_error(number);
        }
        std::io::Error::other(error.to_string())
    })
}

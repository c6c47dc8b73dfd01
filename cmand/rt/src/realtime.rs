// SPDX-License-Identifier: GPL-2.0-only
//! Makes threads real-time ones, and keeps the memory of their process resident.
//!
//! Both need a privilege. Without it the daemon goes on: being late costs
//! availability, never exclusion; the caller logs what is missing.

use std::fs::File;
use std::io;
use std::io::Read;
use std::io::Seek;
use std::io::SeekFrom;
use std::sync::OnceLock;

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

const ON_FAULT: MlockAllFlags = MlockAllFlags::from_bits_retain(nix::libc::MCL_ONFAULT);

/// Locks the memory of the process and gives the calling thread SCHED_RR.
/// Answers one warning for each of the two that was not possible.
#[must_use]
pub fn enter() -> Vec<String> {
    let mut warnings = Vec::new();
    // Locking only what is used saves the unused part of each thread's stack.
    let locked = lock_memory(ON_FAULT);
    let locked = locked.and_then(|()| load_code().or_else(|_| lock_memory(MlockAllFlags::empty())));
    if let Err((error, capability)) = locked {
        warnings.push(format!(
            "locking memory failed: {error}; under memory pressure this node may miss heartbeats \
             (needs {capability})"
        ));
    }
    if let Err(error) = schedule(PRIORITY) {
        let refusal = format!(
            "cannot enable real-time scheduling: {error}; under load this node may miss heartbeats \
             (needs CAP_SYS_NICE, and a cgroup with a real-time budget if the kernel has \
             RT_GROUP_SCHED)"
        );
        warnings.push(REFUSAL.get_or_init(|| refusal).clone());
    }
    warnings
}

static REFUSAL: OnceLock<String> = OnceLock::new();

/// The warning of [`enter`], if this process was refused real-time scheduling.
#[must_use]
pub fn refusal() -> Option<String> {
    REFUSAL.get().cloned()
}

/// Locks each page of the process from its first use on, for a daemon with normal scheduling. If
/// such a daemon were paged out under memory pressure, it would stall, and its node be reset.
pub fn stay_resident() {
    if let Err((error, capability)) = lock_memory(ON_FAULT) {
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

/// Reads the program and its libraries into memory, so that no code path waits for a disk.
fn load_code() -> io::Result<()> {
    let mut memory = File::open("/proc/self/mem")?;
    for line in std::fs::read_to_string("/proc/self/maps")?.lines() {
        let fields = Vec::from_iter(line.split([' ', '-']).take(3));
        if let [start, end, access] = fields[..]
            && access.starts_with('r')
            && line.contains(" /")
        {
            let address = |text| u64::from_str_radix(text, 16).map_err(io::Error::other);
            let length = address(end)? - memory.seek(SeekFrom::Start(address(start)?))?;
            io::copy(&mut (&memory).take(length), &mut io::sink())?;
        }
    }
    Ok(())
}

fn schedule(priority: u8) -> io::Result<()> {
    let value = ThreadPriorityValue::try_from(priority).map_err(io::Error::other)?;
    let policy = ThreadSchedulePolicy::Realtime(RealtimeThreadSchedulePolicy::RoundRobin);
    let thread = thread_priority::thread_native_id();
    let priority = ThreadPriority::Crossplatform(value);
    let set = thread_priority::set_thread_priority_and_policy(thread, priority, policy);
    set.map_err(|error| {
        if let thread_priority::Error::OS(number) = error {
            return io::Error::from_raw_os_error(number);
        }
        io::Error::other(error.to_string())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_code_is_resident_after_loading() {
        load_code().unwrap();
        let maps = std::fs::read_to_string("/proc/self/smaps").unwrap();
        let (_, code) = maps.split_once(" r-xp ").unwrap();
        let kib = |key| code.split_once(key).unwrap().1.split_whitespace().next();
        assert_eq!(kib("\nRss:"), kib("\nSize:"));
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Ends a local daemon that hangs, so that the cluster sees a failure and can recover from it.
//!
//! cmand supervises fenced, dlm_controld and groupd (`service/supervisor.rs`). cmand itself is
//! supervised by the `last-words` process, through the channel in this file.
//!
//! A supervisor counts unanswered checks instead of reading a clock. If the whole machine is paused
//! for a minute, the supervisor is paused too, and the pause costs at most one check.
//!
//! Nothing is supervised without a service manager, because nothing would restart the daemon.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use nix::sys::signal::Signal;
use nix::sys::signal::kill;
use nix::unistd::Pid;
use nix::unistd::getppid;

/// The time between two checks.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(CHECK_INTERVAL_MS as u64);
const CHECK_INTERVAL_MS: u32 = 3000;

/// Longer than any stall from which a loaded machine recovers.
const HANG_MS_MIN: u32 = 15_000;

/// How many consecutive checks a daemon must miss to count as hung. That takes at least twice the
/// detection time, so no daemon is killed for a stall that its peers tolerate.
pub(crate) fn check_limit(detection_ms: u32) -> u32 {
    let hang_ms = HANG_MS_MIN.max(2 * detection_ms);
    hang_ms.div_ceil(CHECK_INTERVAL_MS)
}

/// Opens the channel from cmand to its supervisor. The second end is for [`supervise_parent`].
pub(crate) fn channel() -> io::Result<(KeepAlives, OwnedFd)> {
    let (sender, receiver) = UnixDatagram::pair()?;
    sender.set_nonblocking(true)?;
    Ok((KeepAlives(sender), receiver.into()))
}

/// cmand's end of the channel.
pub(crate) struct KeepAlives(UnixDatagram);

impl KeepAlives {
    /// Reports that cmand works, and how many checks it may miss from now on.
    pub(crate) fn send(&self, check_limit: u32) {
        // The queue fills up only while no supervisor is running.
        let _ = self.0.send(&check_limit.to_le_bytes());
    }
}

/// Kills the parent process when its keep-alives stop. Returns at once if `channel` is no socket.
pub(crate) fn supervise_parent(channel: OwnedFd) {
    let parent: Pid = getppid();
    let has_hung = await_hang(&channel.into(), CHECK_INTERVAL).is_ok();
    // An orphan has a new parent, and the old process id may have been reused.
    if has_hung && getppid() == parent {
        let _ = kill(parent, Signal::SIGKILL);
    }
}

/// Returns when too many checks have passed without a keep-alive. The count begins with the first
/// keep-alive; until then the unit's start timeout applies.
fn await_hang(channel: &UnixDatagram, interval: Duration) -> io::Result<()> {
    channel.set_read_timeout(Some(interval))?;
    let mut check_limit = None;
    let mut missed = 0;
    while check_limit.is_none_or(|limit| missed <= limit) {
        let mut message = [0; 4];
        match channel.recv(&mut message) {
            Ok(_) => {
                check_limit = Some(u32::from_le_bytes(message));
                missed = 0;
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => missed += 1,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_fifteen_seconds_or_twice_the_detection_time() {
        assert_eq!([1000, 7500, 8030, 60_000].map(check_limit), [5, 5, 6, 40]);
    }

    #[test]
    fn only_silence_after_a_keep_alive_is_a_hang() {
        let interval = Duration::from_millis(1);
        let (keep_alives, receiver) = channel().unwrap();
        keep_alives.send(3);
        assert!(await_hang(&receiver.into(), interval).is_ok());

        let no_socket = OwnedFd::from(std::fs::File::open("/dev/null").unwrap());
        assert!(await_hang(&no_socket.into(), interval).is_err());
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! The child process that executes fenced's jobs, each on a thread.
//!
//! A thread that hangs on a disk cannot be killed, and would keep the daemon's sockets open. The
//! helper reads [`Request`]s from its standard input, and prints [`Reply`]s, as lines of JSON. It
//! ends with the daemon.

use std::fs::File;
use std::io;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::PoisonError;
use std::time::Duration;

use nix::sys::resource;
use nix::sys::socket;
use nix::sys::socket::AddressFamily;
use nix::sys::socket::MsgFlags;
use nix::sys::socket::NetlinkAddr;
use nix::sys::socket::SockFlag;
use nix::sys::socket::SockProtocol;
use nix::sys::socket::SockType;
use nix::time::ClockId;
use serde::Deserialize;
use serde::Serialize;
use storage_core::DISPATCH_MS;
use storage_core::disk::Answer;
use storage_core::disk::Command;
use storage_core::disk::Error;
use storage_core::disk::Job;
use storage_core::disk::Outcome;

use crate::device::Device;
use crate::multipath;
use crate::survey::Surveyor;

/// A change that has not reached the kernel by then is dropped, because its reason may be gone.
const CHANGE_LIFETIME: Duration = Duration::from_millis(DISPATCH_MS);

/// The shortest interval between two notifications of uevents.
const UEVENT_PAUSE: Duration = Duration::from_millis(250);

const STACK_BYTES: usize = 256 << 10;

/// A job for the helper.
#[derive(Debug, Serialize, Deserialize)]
pub struct Request {
    /// The number of the job.
    pub id: u64,
    /// The job.
    pub job: Job,
    /// When it was decided, on the monotonic clock.
    pub decided_at: Duration,
}

/// A message from the helper.
#[derive(Debug, Serialize, Deserialize)]
pub enum Reply {
    /// A job has ended.
    Done(u64, Outcome),
    /// The block devices may have changed.
    Changed,
}

struct Helper {
    surveyor: Mutex<Surveyor>,
    lock: PathBuf,
}

/// Serves until the standard input closes. Each registration holds a shared lock on `lock`,
/// so a new helper starts only when those of its predecessor have ended.
///
/// # Errors
/// The lock file or the pipe from the daemon is unusable.
pub fn serve(lock: &Path) -> io::Result<()> {
    nix::sys::prctl::set_pdeathsig(nix::sys::signal::SIGKILL)?;
    nix::sys::prctl::set_name(c"fenced-storage")?;
    // Each path can have two open files, and a SAN has thousands of paths.
    let (_, most) = resource::getrlimit(resource::Resource::RLIMIT_NOFILE)?;
    resource::setrlimit(resource::Resource::RLIMIT_NOFILE, most, most)?;
    File::options()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(lock)?
        .lock()?;
    let surveyor = Mutex::new(Surveyor::new(Some(notify)));
    let helper = Arc::new(Helper {
        surveyor,
        lock: lock.to_owned(),
    });
    // Without uevents, the next round finds a change.
    std::thread::spawn(watch_uevents);
    notify();
    for line in io::stdin().lines() {
        let (request, helper): (Request, _) = (serde_json::from_str(&line?)?, Arc::clone(&helper));
        let (id, thread) = (
            request.id,
            std::thread::Builder::new().stack_size(STACK_BYTES),
        );
        if let Err(error) = thread.spawn(move || send(&Reply::Done(id, helper.execute(request)))) {
            send(&Reply::Done(id, Err(error.into())));
        }
    }
    Ok(())
}

impl Helper {
    fn execute(&self, request: Request) -> Outcome {
        match request.job {
            Job::Survey(scope) => {
                let mut surveyor = self.surveyor.lock().unwrap_or_else(PoisonError::into_inner);
                Ok(Answer::Survey(surveyor.survey(&scope)))
            }
            Job::Multipath(map, key, is_persistent) => {
                multipath::set_key(&map, key, is_persistent).map(|()| Answer::Done)
            }
            Job::Command(
                path,
                read @ (Command::ReadBlock | Command::ReadKeys | Command::Verify(_)),
            ) => Device::open(&path)?.execute(read),
            Job::Command(path, change) => {
                let (device, lock) = (Device::open(&path)?, File::open(&self.lock)?);
                if matches!(change, Command::Register(_)) {
                    lock.lock_shared()?;
                }
                let now = ClockId::CLOCK_MONOTONIC.now().map_err(io::Error::from)?;
                if Duration::from(now) > request.decided_at + CHANGE_LIFETIME {
                    return Err(Error::Failed(
                        "the command could not be sent in time".to_owned(),
                    ));
                }
                device.execute(change)
            }
        }
    }
}

fn notify() {
    send(&Reply::Changed);
}

fn send(reply: &Reply) {
    let line = serde_json::to_string(reply).expect("all keys are strings") + "\n";
    // If the daemon has gone, this process is about to be killed.
    let _ = io::stdout().write_all(line.as_bytes());
}

fn watch_uevents() -> nix::Result<()> {
    let protocol = SockProtocol::NetlinkKObjectUEvent;
    let events = socket::socket(
        AddressFamily::Netlink,
        SockType::Datagram,
        SockFlag::SOCK_CLOEXEC,
        protocol,
    )?;
    socket::bind(events.as_raw_fd(), &NetlinkAddr::new(0, 1))?;
    let mut buffer = [0; 2048];
    loop {
        // An error means that events were lost.
        let length = socket::recv(events.as_raw_fd(), &mut buffer, MsgFlags::empty()).ok();
        let is_relevant = |it: &[u8]| matches!(it, b"SUBSYSTEM=block" | b"SUBSYSTEM=gfs2");
        if length.is_none_or(|it| buffer[..it].split(|it| *it == 0).any(is_relevant)) {
            while socket::recv(events.as_raw_fd(), &mut buffer, MsgFlags::MSG_DONTWAIT).is_ok() {}
            notify();
            std::thread::sleep(UEVENT_PAUSE);
        }
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Waits until no program uses a lockspace, before a leave gives its locks away.
//!
//! Renaming the device keeps new users out, and tells the watchers and the library that their locks
//! are lost.

use std::fs;
use std::path::Path;
use std::path::PathBuf;
use std::time::Duration;
use std::time::Instant;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use dlm_client::device;
use nix::sys::signal::SigSet;
use nix::sys::signal::SigmaskHow;
use nix::sys::signal::Signal;
use nix::sys::signalfd::SfdFlags;
use nix::sys::signalfd::SignalFd;

/// How long the programs may take by default. A watcher kills its command after 5 s.
const LIMIT: Duration = Duration::from_secs(30);
const PERIOD: Duration = Duration::from_millis(50);

/// A hidden device. Dropping this restores it, unless the lockspace is gone.
pub(crate) struct Withdrawal {
    name: String,
    hidden: PathBuf,
    /// `None` if something else has hidden the device, and will restore it.
    public: Option<PathBuf>,
}

impl Withdrawal {
    /// Hides the device, and waits until no process has it open.
    pub(crate) fn begin(lockspace: &str, limit: Option<Duration>) -> Result<Self> {
        let name = format!("dlm_{lockspace}");
        device::minor(&name)?;
        let refusal = |pids: &[u32]| {
            format!(
                "this node stays in {lockspace:?}, because programs still use it; end the \
                 processes {}",
                Vec::from_iter(pids.iter().map(u32::to_string)).join(", ")
            )
        };
        let signals = Signals::catch()?;
        let [public, hidden] = ["", "."].map(|dot| PathBuf::from(format!("/dev/{dot}{name}")));
        let public = match fs::rename(&public, &hidden) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
            result => result
                .map(|()| Some(public))
                .context("renaming the device")?,
        };
        let (this, start) = (
            Self {
                name,
                hidden,
                public,
            },
            Instant::now(),
        );
        loop {
            let pids = users(&this.name);
            ensure!(
                !signals.have_arrived(),
                "interrupted; this node stays in {lockspace:?}"
            );
            if pids.is_empty() {
                return Ok(this);
            }
            ensure!(start.elapsed() < limit.unwrap_or(LIMIT), refusal(&pids));
            std::thread::sleep(PERIOD);
        }
    }
}

impl Drop for Withdrawal {
    fn drop(&mut self) {
        // A lockspace that was joined again meanwhile outlasts the leave.
        let _ = match (&self.public, device::minor(&self.name)) {
            (None, _) => Ok(()),
            (Some(public), Ok(_)) => fs::rename(&self.hidden, public),
            (Some(_), Err(_)) => fs::remove_file(&self.hidden),
        };
    }
}

fn entries(directory: &Path) -> impl Iterator<Item = fs::DirEntry> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten()
}

/// The processes that have the device open.
fn users(device: &str) -> Vec<u32> {
    // A container that has mounted the device sees no rename.
    let is_device = |path: PathBuf| {
        let name = path.file_name().and_then(|name| name.to_str());
        name.is_some_and(|name| name.trim_start_matches('.') == device)
    };
    let is_user = |pid: &u32| {
        let mut fds = entries(format!("/proc/{pid}/fd").as_ref());
        fds.any(|fd| fs::read_link(fd.path()).is_ok_and(is_device))
    };
    let pids = entries("/proc".as_ref()).filter_map(|it| it.file_name().to_str()?.parse().ok());
    pids.filter(is_user).collect()
}

/// Postpones the signals that end this process, for as long as it exists.
///
/// It installs no handler, because only a fatal signal interrupts the leave in the kernel.
struct Signals {
    pending: SignalFd,
    old_mask: SigSet,
}

impl Signals {
    fn catch() -> Result<Self> {
        let mask = SigSet::from_iter([Signal::SIGHUP, Signal::SIGINT, Signal::SIGTERM]);
        Ok(Self {
            pending: SignalFd::with_flags(&mask, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?,
            old_mask: mask.thread_swap_mask(SigmaskHow::SIG_BLOCK)?,
        })
    }

    fn have_arrived(&self) -> bool {
        matches!(self.pending.read_signal(), Ok(Some(_)))
    }
}

impl Drop for Signals {
    fn drop(&mut self) {
        let _ = self.old_mask.thread_set_mask();
    }
}

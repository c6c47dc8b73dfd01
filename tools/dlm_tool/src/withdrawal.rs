// SPDX-License-Identifier: GPL-2.0-only
//! Ends the commands of `dlm_tool lock` before a leave gives their locks away.
//!
//! Renaming the device keeps new users out, and tells the watchers and the library that their locks
//! are lost.

use std::fs;
use std::path::Path;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering;
use std::time::Duration;
use std::time::Instant;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use dlm_client::device;
use dlm_waits::names::WATCHER;
use signal_hook::consts;
use signal_hook::flag;

use crate::lock::nesting;

/// How long the commands may take by default. Their watchers kill them after 5 s.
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
    /// Hides the device, and waits until no command has it open.
    pub(crate) fn begin(lockspace: &str, limit: Option<Duration>) -> Result<Self> {
        let name = format!("dlm_{lockspace}");
        device::minor(&name)?;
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
            let pids = this.commands();
            if pids.is_empty() {
                return Ok(this);
            }
            ensure!(
                start.elapsed() < limit.unwrap_or(LIMIT) && !signals.have_arrived(),
                "this node stays in {lockspace:?}, because commands of `dlm_tool lock` still run \
                 there; end the processes {}",
                pids.join(", ")
            );
            std::thread::sleep(PERIOD);
        }
    }

    /// The watchers and commands that have the device open.
    fn commands(&self) -> Vec<String> {
        let is_device = |fd: fs::DirEntry| {
            fs::read_link(fd.path()).is_ok_and(|it| it.file_name() == self.hidden.file_name())
        };
        let has_device = |process: &Path| entries(&process.join("fd")).any(is_device);
        entries("/proc".as_ref())
            .filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok())
            .filter(|pid| {
                let process = PathBuf::from(format!("/proc/{pid}"));
                has_device(&process) && is_command(&process)
            })
            .map(|pid| pid.to_string())
            .collect()
    }
}

impl Drop for Withdrawal {
    fn drop(&mut self) {
        // A lockspace that was joined twice outlasts the first leave.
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

fn is_command(process: &Path) -> bool {
    let read = |name| fs::read(process.join(name)).unwrap_or_default();
    let is_owners = |variable: &[u8]| variable.starts_with(nesting::VARIABLE.as_bytes());
    read("comm").trim_ascii_end() == WATCHER.as_bytes()
        || read("environ").split(|byte| *byte == 0).any(is_owners)
}

/// Postpones the signals that end this process, for as long as it exists.
struct Signals {
    has_arrived: Arc<AtomicBool>,
    is_over: Arc<AtomicBool>,
}

impl Signals {
    fn catch() -> Result<Self> {
        let (has_arrived, is_over) = (Arc::default(), Arc::default());
        for signal in [consts::SIGHUP, consts::SIGINT, consts::SIGTERM] {
            flag::register_conditional_default(signal, Arc::clone(&is_over))?;
            flag::register(signal, Arc::clone(&has_arrived))?;
        }
        Ok(Self {
            has_arrived,
            is_over,
        })
    }

    fn have_arrived(&self) -> bool {
        self.has_arrived.load(Ordering::SeqCst)
    }
}

impl Drop for Signals {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::SeqCst);
    }
}

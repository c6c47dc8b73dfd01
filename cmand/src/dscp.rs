// SPDX-License-Identifier: GPL-2.0-only
//! Keeps the DSCP of cmand's and the module's packets as the configuration or `corosync.conf` has
//! it.
//!
//! This is a local setting, like the log level, so members need not agree on it. It has its own
//! thread, because the file may be on a stalled disk, and the module may be loaded at any time.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering;
use std::sync::mpsc;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use cluster_rt::config;
use cluster_rt::config::Config;

/// The interval between checks of the file and the module.
const INTERVAL: Duration = Duration::from_secs(1);

const STACK_BYTES: usize = 128 << 10;

/// Where the code point comes from.
#[derive(Debug, Clone, Copy)]
enum Source {
    Fixed(u8),
    CorosyncConf,
}

impl Source {
    fn of(config: &Config) -> Self {
        match config.cluster.dscp {
            None if config.groupd.follows_corosync_conf => Self::CorosyncConf,
            configured => Self::Fixed(configured.unwrap_or(0)),
        }
    }

    /// `None` while the file is unreadable, as it is for a moment when an editor replaces it.
    fn read(self) -> Option<u8> {
        match self {
            Self::Fixed(dscp) => Some(dscp),
            Self::CorosyncConf => {
                let file = std::fs::read(config::corosync::PATH).ok()?;
                Some(config::dscp::of_corosync_conf(&file).unwrap_or(0))
            }
        }
    }
}

/// The handle of the thread, which ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Dscp {
    current: Arc<AtomicU8>,
    sources: mpsc::Sender<Source>,
}

impl Dscp {
    pub(crate) fn start(config: &Config) -> io::Result<Self> {
        let current = Arc::new(AtomicU8::new(0));
        let (sources, changes) = mpsc::channel();
        let shared = Arc::clone(&current);
        let source = Source::of(config);
        std::thread::Builder::new()
            .name("dscp".to_owned())
            .stack_size(STACK_BYTES)
            .spawn(move || follow(source, &changes, &shared))?;
        Ok(Self { current, sources })
    }

    pub(crate) fn reconfigure(&self, config: &Config) {
        // Sending fails only if the thread has panicked.
        let _ = self.sources.send(Source::of(config));
    }

    pub(crate) fn get(&self) -> u8 {
        self.current.load(Ordering::Relaxed)
    }
}

fn follow(mut source: Source, changes: &mpsc::Receiver<Source>, current: &AtomicU8) {
    let mut module = Module::default();
    loop {
        if let Some(dscp) = source.read() {
            if current.swap(dscp, Ordering::Relaxed) != dscp {
                tracing::info!(dscp, "marking cluster traffic");
            }
            module.update(dscp);
        }
        let change = match source {
            Source::Fixed(0) => changes.recv().map_err(RecvTimeoutError::from),
            Source::Fixed(_) | Source::CorosyncConf => changes.recv_timeout(INTERVAL),
        };
        match change {
            Ok(new) => source = new,
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

/// What the loaded module has been told.
#[derive(Debug, Default)]
struct Module {
    /// The inode of its directory in sysfs, which is new at each load.
    inode: u64,
    /// It starts at 0, so a module keeps its own parameter unless the cluster has a code point.
    dscp: u8,
}

impl Module {
    fn update(&mut self, dscp: u8) {
        let Ok(directory) = std::fs::metadata(crate::kernel::MODULE) else {
            return;
        };
        if self.inode != directory.ino() {
            self.inode = directory.ino();
            self.dscp = 0;
        }
        if self.dscp == dscp || !crate::kernel::is_loaded() {
            return;
        }
        self.dscp = dscp;
        let result = dlm_client::Client::open().and_then(|mut client| client.dscp_set(dscp));
        if let Err(error) = result {
            tracing::warn!(
                %error,
                "cannot set the DSCP of the DLM's traffic; that needs Conclave's current module"
            );
        }
    }
}

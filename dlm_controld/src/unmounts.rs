// SPDX-License-Identifier: GPL-2.0-only
//! Notices a GFS2 that was unmounted without releasing its lockspace.
//!
//! The GFS2 of Linux 7.3 does that if it withdraws during its unmount. Its locks then block the
//! other nodes, its journal is never replayed, and the lock manager's callbacks point into freed
//! memory. Only a reset ends that.

use std::collections::VecDeque;
use std::path::Path;
use std::time::Duration;

use tokio::time::Instant;
use tokio::time::sleep_until;

use crate::kernel::uevent::Uevents;
use crate::withdrawals::gfs2_directory;

/// The first bytes of the uevent that ends an unmount. The lock table follows.
const UEVENTS: &str = "remove@/fs/gfs2/";

/// The time before each check.
const DELAY: Duration = Duration::from_secs(2);

/// A program's join or leave looks the same for a moment, so one check proves nothing.
const CHECKS: u8 = 2;

struct Suspect {
    lockspace: String,
    due: Instant,
    checks_left: u8,
}

/// The recent unmounts. The default value learns of none.
#[derive(Default)]
pub(crate) struct Unmounts {
    uevents: Uevents,
    cluster: String,
    suspects: VecDeque<Suspect>,
}

impl Unmounts {
    pub(crate) fn listen(cluster: &str) -> std::io::Result<Self> {
        Ok(Self {
            uevents: Uevents::listen(UEVENTS.as_bytes())?,
            cluster: cluster.to_owned(),
            suspects: VecDeque::new(),
        })
    }

    /// The next lockspace that has outlived its file system, and that no program uses. Safe to
    /// cancel.
    pub(crate) async fn next_leak(&mut self) -> String {
        loop {
            let due = self.suspects.front().map(|suspect| suspect.due);
            tokio::select! {
                uevent = self.uevents.next() => self.note(&uevent),
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                    if let Some(lockspace) = self.check_oldest() {
                        return lockspace;
                    }
                }
            }
        }
    }

    fn note(&mut self, uevent: &[u8]) {
        let text = String::from_utf8_lossy(uevent);
        let head = text.split('\0').next().unwrap_or_default();
        if let Some(lockspace) = head.strip_prefix(&format!("{UEVENTS}{}:", self.cluster)) {
            self.suspect(lockspace.to_owned(), CHECKS);
        }
    }

    fn suspect(&mut self, lockspace: String, checks_left: u8) {
        self.suspects.retain(|other| other.lockspace != lockspace);
        self.suspects.push_back(Suspect {
            lockspace,
            due: Instant::now() + DELAY,
            checks_left,
        });
    }

    fn check_oldest(&mut self) -> Option<String> {
        let suspect = self.suspects.pop_front()?;
        let name = suspect.lockspace;
        let is_leaked = Path::new("/sys/kernel/dlm").join(&name).exists()
            && !gfs2_directory(&self.cluster, &name).exists()
            && !Path::new(&format!("/sys/class/misc/dlm_{name}")).exists();
        if is_leaked && suspect.checks_left > 1 {
            self.suspect(name, suspect.checks_left - 1);
            return None;
        }
        is_leaked.then_some(name)
    }
}

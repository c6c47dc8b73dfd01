// SPDX-License-Identifier: GPL-2.0-only
//! Tells a node's daemons for how long the machine may be paused.
//!
//! During a maintenance window, cmand keeps its length in a file. Each daemon watches that file and
//! extends systemd's watchdog, which would otherwise kill the daemon when the machine resumes.

use std::io;
use std::path::Path;
use std::time::Duration;

use nix::sys::inotify::AddWatchFlags;
use nix::sys::inotify::InitFlags;
use nix::sys::inotify::Inotify;

use crate::files;

/// The directory of the daemons that systemd runs.
pub(crate) const DIRECTORY: &str = "/run/cluster";

const NAME: &str = "maintenance";

/// The thread only waits, and some daemons lock their memory.
const STACK_BYTES: usize = 64 * 1024;

/// Publishes the length of a pause beside cmand's socket; 0 ends it.
///
/// # Errors
/// The file cannot be written.
pub fn allow(cmand: &Path, seconds: u64) -> io::Result<()> {
    let text = seconds.to_string();
    files::replace(&cmand.with_file_name(NAME), text.as_bytes(), 0o644)
}

/// Starts a thread that reports the present length, and each new one.
pub(crate) fn watch(
    directory: &Path,
    report: impl Fn(Duration) + Send + 'static,
) -> io::Result<()> {
    let (inotify, path) = (Inotify::init(InitFlags::IN_CLOEXEC)?, directory.join(NAME));
    inotify.add_watch(directory, AddWatchFlags::IN_MOVED_TO)?;
    let run = move || {
        let mut known = 0;
        loop {
            let text = std::fs::read_to_string(&path).unwrap_or_default();
            let seconds = text.parse().unwrap_or(0);
            if std::mem::replace(&mut known, seconds) != seconds {
                report(Duration::from_secs(seconds));
            }
            if inotify
                .read_events()
                .is_err_and(|it| it != nix::Error::EINTR)
            {
                return;
            }
        }
    };
    let thread = std::thread::Builder::new().name("pause".to_owned());
    thread.stack_size(STACK_BYTES).spawn(run).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watcher_gets_the_present_length_and_each_change() {
        let directory = std::env::temp_dir().join(format!("pause-{}", std::process::id()));
        std::fs::create_dir_all(&directory).unwrap();
        let (socket, (sender, lengths)) =
            (directory.join("cmand.sock"), std::sync::mpsc::channel());
        allow(&socket, 120).unwrap();
        watch(&directory, move |it| sender.send(it.as_secs()).unwrap()).unwrap();
        assert_eq!(lengths.recv_timeout(Duration::from_secs(30)), Ok(120));
        allow(&socket, 0).unwrap();
        assert_eq!(lengths.recv_timeout(Duration::from_secs(30)), Ok(0));
        std::fs::remove_dir_all(directory).unwrap();
    }
}

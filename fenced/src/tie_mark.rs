// SPDX-License-Identifier: GPL-2.0-only
//! The start of the present tie, in a file beside the control socket. A fenced that restarts during
//! the tie reads it, and so keeps the turns that the other node expects. The file ends with the
//! boot, as does the clock that it refers to.

use std::io;
use std::path::Path;
use std::path::PathBuf;

use cluster_rt::files;
use fenced_core::turns::TieStart;

/// The file, and what it holds.
#[derive(Debug)]
pub(crate) struct TieMark {
    path: PathBuf,
    start: Option<TieStart>,
}

impl TieMark {
    /// Reads the previous daemon's mark. Without a usable one, a tie's timetable starts again.
    pub(crate) fn open(socket: &Path) -> Self {
        let path = socket.with_extension("tie");
        let text = std::fs::read(&path).unwrap_or_default();
        let start = serde_json::from_slice(&text).ok();
        Self { path, start }
    }

    /// The start that the file holds.
    pub(crate) fn start(&self) -> Option<TieStart> {
        self.start
    }

    /// Writes the file, or removes it when there is no tie.
    pub(crate) fn keep(&mut self, start: Option<TieStart>) {
        if std::mem::replace(&mut self.start, start) == start {
            return;
        }
        if let Err(error) = self.write() {
            let path = self.path.display();
            tracing::warn!(
                %path, %error,
                "cannot record the start of the tie; do not restart fenced until the tie is over"
            );
        }
    }

    fn write(&self) -> io::Result<()> {
        match &self.start {
            Some(start) => {
                files::replace(&self.path, &serde_json::to_vec(start)?, files::PRIVATE_FILE)
            }
            None => std::fs::remove_file(&self.path),
        }
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Reads the kernel's text files, which can be huge and need not be valid UTF-8.

use std::fs::File;
use std::io;
use std::io::BufRead;
use std::io::BufReader;
use std::path::PathBuf;
use std::time::Instant;

/// The lines of a file, up to the first error or a deadline.
pub(super) struct Lines {
    path: PathBuf,
    lines: io::Result<io::Split<BufReader<File>>>,
    deadline: Instant,
}

impl Lines {
    pub(super) fn open(path: PathBuf, deadline: Instant) -> Self {
        let lines = File::open(&path).map(|file| BufReader::new(file).split(b'\n'));
        Self {
            path,
            lines,
            deadline,
        }
    }

    /// Why the lines ended early, if they did.
    pub(super) fn problem(self) -> Option<String> {
        let (error, path) = (self.lines.err()?, self.path.display());
        Some(if error.kind() == io::ErrorKind::NotFound {
            format!("{path} is missing; check that debugfs is mounted")
        } else {
            format!("cannot read all of {path}: {error}")
        })
    }
}

impl Iterator for Lines {
    type Item = String;

    fn next(&mut self) -> Option<String> {
        self.lines = Err(match self.lines.as_mut().ok()?.next()? {
            Ok(_) if Instant::now() >= self.deadline => io::ErrorKind::TimedOut.into(),
            Ok(line) => return Some(String::from_utf8_lossy(&line).into_owned()),
            Err(error) => error,
        });
        None
    }
}

/// The deadline for the first of `parts` equal shares of the remaining time.
pub(super) fn share(deadline: Instant, parts: usize) -> Instant {
    let (now, parts) = (Instant::now(), u32::try_from(parts).unwrap_or(u32::MAX));
    now + deadline.saturating_duration_since(now) / parts.max(1)
}

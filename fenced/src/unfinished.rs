// SPDX-License-Identifier: GPL-2.0-only
//! The attempts to fence a running node that this machine has not survived.
//!
//! With swapped plugs, a node resets itself. In a pair, no third node can notice that, and the node
//! would do it again after every boot. So a file has a line for each such attempt while it runs.
//! Fencing does not wait for the disk.

use std::io;
use std::path::Path;
use std::sync::mpsc;

use cluster_rt::files;

/// One unfinished attempt can be chance.
const STRIKES: usize = 2;

/// The most lines that are kept.
const KEPT: usize = 16;

#[derive(Debug)]
pub(crate) struct Unfinished {
    earlier: Vec<String>,
    running: Vec<String>,
    writer: mpsc::Sender<String>,
}

impl Unfinished {
    pub(crate) fn open(directory: &Path) -> io::Result<Self> {
        let path = directory.join("fenced.unfinished");
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        let earlier = Vec::from_iter(text.lines().take(KEPT).map(str::to_owned));
        let (writer, texts) = mpsc::channel::<String>();
        std::thread::Builder::new()
            .stack_size(128 << 10)
            .spawn(move || {
                while let Ok(text) = texts.recv() {
                    let text = texts.try_iter().last().unwrap_or(text);
                    if let Err(error) = files::replace(&path, text.as_bytes(), files::PRIVATE_FILE)
                    {
                        tracing::debug!(%error, "cannot record a fencing attempt");
                    }
                }
            })?;
        Ok(Self {
            earlier,
            running: Vec::new(),
            writer,
        })
    }

    pub(crate) fn is_fatal(&self, attempt: &str) -> bool {
        self.earlier.iter().filter(|it| *it == attempt).count() >= STRIKES
    }

    pub(crate) fn set_running(&mut self, attempts: Vec<String>) {
        if self.running != attempts {
            // Sending fails only if the thread has panicked.
            let _ = self
                .writer
                .send([&attempts[..], &self.earlier].concat().join("\n"));
            self.running = attempts;
        }
    }
}

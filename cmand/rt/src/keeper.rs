// SPDX-License-Identifier: GPL-2.0-only
//! A small file that a daemon keeps up to date without waiting for the disk.
//!
//! A thread of its own writes, the newest text only, and tries again what could not be written. A
//! disk that stalls holds up nobody: the daemon's loop tells the service manager and the cluster
//! that it works.

use std::io;
use std::path::Path;
use std::path::PathBuf;
use std::sync::mpsc::Receiver;
use std::sync::mpsc::RecvTimeoutError;
use std::sync::mpsc::Sender;
use std::sync::mpsc::channel;
use std::time::Duration;

use crate::files;

/// Until a write that failed is tried again: the disk may have room then.
const RETRY: Duration = Duration::from_secs(30);

/// How long the end of the daemon waits for the last text: its sockets are open meanwhile, and
/// others wait for their end.
const LAST: Duration = Duration::from_secs(2);

/// Hears whether a text was written, or what the system said.
type Done = Box<dyn FnOnce(Result<(), String>) + Send>;

/// The bytes to write, and the waiter to notify, if any.
struct Text(Vec<u8>, Option<Done>);

/// Writes one file. Dropping it waits a moment for the last text.
#[derive(Debug)]
pub struct Keeper {
    texts: Option<Sender<Text>>,
    /// Closed when the writing thread has ended.
    end: Receiver<()>,
}

impl Keeper {
    /// For this file, whose directory is made when it is missing. `cost`: what a text that cannot
    /// be written means for the operator, for the log.
    ///
    /// # Errors
    /// The system has no thread to give.
    pub fn start(path: PathBuf, cost: &'static str) -> io::Result<Self> {
        let (sender, texts) = channel();
        let (ends, end) = channel();
        let thread = std::thread::Builder::new().name("keeper".to_owned());
        thread.spawn(move || {
            write_all(&path, cost, &texts);
            drop(ends);
        })?;
        Ok(Self {
            texts: Some(sender),
            end,
        })
    }

    /// Has this written in place of everything before.
    pub fn keep(&self, text: Vec<u8>) {
        self.send(Text(text, None));
    }

    /// The same for who must know that it, or a later text, is on the disk: `done` is called by the
    /// thread that writes. A text that was not written is tried again all the same.
    pub fn keep_and_tell(
        &self,
        text: Vec<u8>,
        done: impl FnOnce(Result<(), String>) + Send + 'static,
    ) {
        self.send(Text(text, Some(Box::new(done))));
    }

    fn send(&self, text: Text) {
        if let Some(sender) = &self.texts {
            // The thread ends with this sender only.
            let _ = sender.send(text);
        }
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        drop(self.texts.take());
        // Nothing is ever said there: this is the end of the thread, or of the time.
        let _ = self.end.recv_timeout(LAST);
    }
}

fn write_all(path: &Path, cost: &str, texts: &Receiver<Text>) {
    let mut next = texts.recv().ok();
    while let Some(Text(mut text, done)) = next {
        let mut waiting = Vec::from_iter(done);
        for Text(later, done) in texts.try_iter() {
            text = later;
            waiting.extend(done);
        }
        let written = write(path, &text);
        for done in waiting {
            done(written.as_ref().map_err(ToString::to_string).copied());
        }
        next = match written {
            Ok(()) => texts.recv().ok(),
            Err(error) => {
                tracing::error!(path = %path.display(), %error, cost, "not written");
                match texts.recv_timeout(RETRY) {
                    Ok(later) => Some(later),
                    Err(RecvTimeoutError::Timeout) => Some(Text(text, None)),
                    Err(RecvTimeoutError::Disconnected) => None,
                }
            }
        };
    }
}

fn write(path: &Path, text: &[u8]) -> io::Result<()> {
    if let Some(directory) = path.parent() {
        files::make_directory(directory, files::PUBLIC_DIRECTORY)?;
    }
    files::replace(path, text, files::PRIVATE_FILE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_text_is_there_when_it_is_dropped() {
        let directory = std::env::temp_dir().join(format!("keeper-{}", std::process::id()));
        let path = directory.join("below/state");
        let keeper = Keeper::start(path.clone(), "nothing").unwrap();
        (1..=9_u8).for_each(|number| keeper.keep(vec![number]));
        drop(keeper);
        assert_eq!(std::fs::read(&path).unwrap(), [9]);
        // A directory is in the way: that is said, and holds nobody up.
        let keeper = Keeper::start(directory.join("below"), "nothing").unwrap();
        let (sender, written) = channel();
        let tell = |sender: Sender<_>| move |result| sender.send(result).unwrap();
        keeper.keep_and_tell(vec![1], tell(sender.clone()));
        assert!(written.recv().unwrap().is_err());
        drop(keeper);
        let keeper = Keeper::start(path.clone(), "nothing").unwrap();
        keeper.keep_and_tell(vec![2], tell(sender));
        keeper.keep(vec![3]);
        assert_eq!(written.recv().unwrap(), Ok(()));
        assert!([2, 3].contains(&std::fs::read(&path).unwrap()[0]));
        drop(keeper);
        std::fs::remove_dir_all(directory).unwrap();
    }
}

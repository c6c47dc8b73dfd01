// SPDX-License-Identifier: GPL-2.0-only
//! A small file that a daemon keeps up to date without waiting for the disk.
//!
//! A thread of its own writes, the newest text only, and tries again what could not be written. A
//! disk that stalls holds up nobody: the daemon's loop tells the service manager and the cluster
//! that it works.
//!
//! A file that the daemon could not use is never lost: it is replaced only after it has been
//! preserved under a second name.

use std::fs::File;
use std::io;
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::path::PathBuf;
use std::sync::mpsc::Receiver;
use std::sync::mpsc::RecvTimeoutError;
use std::sync::mpsc::Sender;
use std::sync::mpsc::channel;
use std::time::Duration;

use rustix::fs::XattrFlags;

use crate::files;

/// Until a write that failed is tried again: the disk may have room then.
const RETRY: Duration = Duration::from_secs(30);

/// How long the end of the daemon waits for the last text: its sockets are open meanwhile, and
/// others wait for their end.
const LAST: Duration = Duration::from_secs(2);

/// Most preserved copies of one file. It bounds the search for a free name.
const COPIES_MAX: u32 = 100;

/// The smallest sector of a disk, in bytes.
const SECTOR: usize = 512;

/// The extended attribute with a file's note.
const NOTE: &str = "user.conclave";

/// Hears whether a text was written, or what the system said.
type Done = Box<dyn FnOnce(Result<(), String>) + Send>;

/// The bytes to write, and the waiter to notify, if any.
struct Text(Vec<u8>, Option<String>, Option<Done>);

/// Writes one file. Dropping it waits a moment for the last text.
#[derive(Debug)]
pub struct StateWriter {
    texts: Option<Sender<Text>>,
    /// Closed when the writing thread has ended.
    end: Receiver<()>,
}

impl StateWriter {
    /// For this file, whose directory is made when it is missing. `cost`: what a text that cannot
    /// be written means for the operator, for the log.
    ///
    /// # Errors
    /// The system has no thread to give.
    pub fn start(path: PathBuf, cost: &'static str) -> io::Result<Self> {
        Self::spawn(path, cost, false)
    }

    /// Like [`Self::start`], for an existing file that the daemon cannot use. Preserves the file
    /// and logs `cause` and `remedy`. Writes fail for as long as it cannot be preserved.
    ///
    /// # Errors
    /// The thread cannot be created.
    pub fn start_preserving(
        path: PathBuf,
        cost: &'static str,
        cause: &str,
        remedy: &str,
    ) -> io::Result<Self> {
        let copy = match preserve(&path) {
            Ok(Some(copy)) => format!("it is preserved as {}", copy.display()),
            Ok(None) => "there is no regular file to preserve".to_owned(),
            Err(error) => error.to_string(),
        };
        tracing::error!("cannot use {}: {cause}; {copy}. {remedy}", path.display());
        Self::spawn(path, cost, true)
    }

    fn spawn(path: PathBuf, cost: &'static str, must_preserve: bool) -> io::Result<Self> {
        let (sender, texts) = channel();
        let (ends, end) = channel();
        let thread = std::thread::Builder::new().name("state-writer".to_owned());
        thread.spawn(move || {
            write_all(&path, cost, must_preserve, &texts);
            drop(ends);
        })?;
        Ok(Self {
            texts: Some(sender),
            end,
        })
    }

    /// Has this written in place of everything before.
    pub fn keep(&self, text: Vec<u8>) {
        self.send(Text(text, None, None));
    }

    /// The same for who must know that it, or a later text, is on the disk: `done` is called by the
    /// thread that writes. A text that was not written is tried again all the same.
    pub fn keep_and_tell(
        &self,
        text: Vec<u8>,
        done: impl FnOnce(Result<(), String>) + Send + 'static,
    ) {
        self.keep_with_note(text, None, done);
    }

    /// The same with a *note*, which is replaced with the text. It is dropped if the file
    /// system cannot store it, but an outdated one never stays.
    pub fn keep_with_note(
        &self,
        text: Vec<u8>,
        note: Option<String>,
        done: impl FnOnce(Result<(), String>) + Send + 'static,
    ) {
        self.send(Text(text, note, Some(Box::new(done))));
    }

    fn send(&self, text: Text) {
        if let Some(sender) = &self.texts {
            // The thread ends with this sender only.
            let _ = sender.send(text);
        }
    }
}

impl Drop for StateWriter {
    fn drop(&mut self) {
        drop(self.texts.take());
        // Nothing is ever said there: this is the end of the thread, or of the time.
        let _ = self.end.recv_timeout(LAST);
    }
}

fn write_all(path: &Path, cost: &str, mut must_preserve: bool, texts: &Receiver<Text>) {
    let mut next = texts.recv().ok();
    while let Some(Text(mut text, mut note, done)) = next {
        let mut waiting = Vec::from_iter(done);
        for Text(later, later_note, done) in texts.try_iter() {
            (text, note) = (later, later_note);
            waiting.extend(done);
        }
        let preserved = if must_preserve {
            preserve(path).map(|_| must_preserve = false)
        } else {
            Ok(())
        };
        let written = preserved.and_then(|()| write(path, &text, note.as_deref()));
        for done in waiting {
            done(written.as_ref().map_err(ToString::to_string).copied());
        }
        next = match written {
            Ok(()) => texts.recv().ok(),
            Err(error) => {
                tracing::error!(
                    path = %path.display(),
                    %error,
                    cost,
                    "cannot write the state file; retrying"
                );
                match texts.recv_timeout(RETRY) {
                    Ok(later) => Some(later),
                    Err(RecvTimeoutError::Timeout) => Some(Text(text, note, None)),
                    Err(RecvTimeoutError::Disconnected) => None,
                }
            }
        };
    }
}

/// Links a regular file to the first free name of `STEM.unread`, `STEM.unread.1` and so on, unless
/// it has one of them already. A hard link needs neither disk space nor a readable file, and the
/// original stays, so a daemon that restarts before its first write finds the same problem.
fn preserve(path: &Path) -> io::Result<Option<PathBuf>> {
    let file = match std::fs::symlink_metadata(path) {
        Ok(file) if !file.is_dir() => file,
        Ok(_) | Err(_) => return Ok(None),
    };
    let failed = |why: String| {
        let text = format!("cannot preserve the unusable file: {why}; move it away");
        Err(io::Error::other(text))
    };
    for number in 0..COPIES_MAX {
        let copy = match number {
            0 => path.with_extension("unread"),
            _ => path.with_extension(format!("unread.{number}")),
        };
        match std::fs::hard_link(path, &copy) {
            Ok(()) => return Ok(Some(copy)),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                if std::fs::symlink_metadata(&copy).is_ok_and(|copy| copy.ino() == file.ino()) {
                    return Ok(Some(copy));
                }
            }
            Err(error) => return failed(error.to_string()),
        }
    }
    failed(format!("{COPIES_MAX} copies exist"))
}

fn write(path: &Path, text: &[u8], note: Option<&str>) -> io::Result<()> {
    if let Some(directory) = path.parent() {
        files::make_directory(directory, files::PUBLIC_DIRECTORY)?;
    }
    let fill = |mut file: &File| {
        set_note(file, note)?;
        file.write_all(text)
    };
    let error = match files::replace_with(path, files::PRIVATE_FILE, fill) {
        Ok(()) => return Ok(()),
        Err(error) => error,
    };
    let is_full = [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded];
    if is_full.contains(&error.kind()) && overwrite(path, text, note).is_ok() {
        return Ok(());
    }
    Err(error)
}

/// Overwrites a file in place, which needs no free space. Refuses unless both texts fit one
/// sector, which a disk writes atomically, and the file has no preserved copy. A shorter text is
/// padded with spaces before its last newline.
fn overwrite(path: &Path, text: &[u8], note: Option<&str>) -> io::Result<()> {
    let mut options = File::options();
    let options = options.write(true).custom_flags(nix::libc::O_NOFOLLOW);
    let mut file = options.open(path)?;
    let old = file.metadata()?;
    if text.len() > SECTOR || old.len() > SECTOR as u64 || old.nlink() != 1 {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    set_note(&file, note)?;
    let spaces = vec![b' '; (old.len() as usize).saturating_sub(text.len())];
    let (line, end) = text.split_at(text.trim_ascii_end().len());
    file.write_all(&[line, &spaces, end].concat())?;
    file.sync_all()
}

fn set_note(file: &File, note: Option<&str>) -> io::Result<()> {
    let set = |note: &str| rustix::fs::fsetxattr(file, NOTE, note.as_bytes(), XattrFlags::empty());
    if note.is_none_or(|it| set(it).is_err())
        && rustix::fs::fgetxattr(file, NOTE, &mut [0_u8; 0][..]).is_ok()
    {
        rustix::fs::fremovexattr(file, NOTE)?;
    }
    Ok(())
}

/// The note of a file; see [`StateWriter::keep_with_note`].
#[must_use]
pub fn read_note(path: &Path) -> Option<String> {
    let mut bytes = [0_u8; 2 * SECTOR];
    let length = rustix::fs::getxattr(path, NOTE, &mut bytes[..]).ok()?;
    String::from_utf8(bytes[..length].to_vec()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unusable_file_is_replaced_only_after_it_is_preserved() {
        let directory = std::env::temp_dir().join(format!("writer-copy-{}", std::process::id()));
        std::fs::create_dir_all(&directory).unwrap();
        let path = directory.join("a.state");
        let read = |name: &str| std::fs::read_to_string(directory.join(name)).unwrap();
        let replace = |old: &str| {
            std::fs::write(&path, old).unwrap();
            let writer = StateWriter::start_preserving(path.clone(), "", "", "").unwrap();
            let (sender, written) = channel();
            writer.keep_and_tell(b"new".to_vec(), move |result| sender.send(result).unwrap());
            written.recv().unwrap()
        };
        assert_eq!((replace("first"), replace("second")), (Ok(()), Ok(())));
        let names = ["a.unread", "a.unread.1", "a.state"];
        assert_eq!(names.map(read), ["first", "second", "new"]);
        for number in 2..COPIES_MAX {
            std::fs::File::create_new(directory.join(format!("a.unread.{number}"))).unwrap();
        }
        assert!(replace("third").unwrap_err().contains("move it away"));
        assert_eq!(names.map(read), ["first", "second", "third"]);
        std::fs::remove_dir_all(directory).unwrap();
    }

    #[test]
    fn a_file_is_overwritten_in_place_only_if_that_is_atomic_and_loses_no_copy() {
        let directory = std::env::temp_dir().join(format!("writer-place-{}", std::process::id()));
        std::fs::create_dir_all(&directory).unwrap();
        let path = directory.join("a.state");
        std::fs::write(&path, "9\n").unwrap();
        overwrite(&path, b"10\n", Some("old")).unwrap();
        overwrite(&path, b"1\n", None).unwrap();
        assert_eq!(read_note(&path), None);
        assert!(overwrite(&path, &[b'1'; SECTOR + 1], None).is_err());
        preserve(&path).unwrap();
        assert!(overwrite(&path, b"11\n", None).is_err());
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "1 \n");
        std::fs::remove_dir_all(directory).unwrap();
    }

    #[test]
    fn the_last_text_is_there_when_it_is_dropped() {
        let directory = std::env::temp_dir().join(format!("writer-{}", std::process::id()));
        let path = directory.join("below/state");
        let writer = StateWriter::start(path.clone(), "nothing").unwrap();
        (1..=9_u8).for_each(|number| writer.keep(vec![number]));
        drop(writer);
        assert_eq!(std::fs::read(&path).unwrap(), [9]);
        // A directory is in the way: that is said, and holds nobody up.
        let writer = StateWriter::start(directory.join("below"), "nothing").unwrap();
        let (sender, written) = channel();
        let tell = |sender: Sender<_>| move |result| sender.send(result).unwrap();
        writer.keep_and_tell(vec![1], tell(sender.clone()));
        assert!(written.recv().unwrap().is_err());
        drop(writer);
        let writer = StateWriter::start(path.clone(), "nothing").unwrap();
        writer.keep_and_tell(vec![2], tell(sender));
        writer.keep(vec![3]);
        assert_eq!(written.recv().unwrap(), Ok(()));
        assert!([2, 3].contains(&std::fs::read(&path).unwrap()[0]));
        drop(writer);
        std::fs::remove_dir_all(directory).unwrap();
    }
}

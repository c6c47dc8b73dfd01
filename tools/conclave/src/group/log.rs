// SPDX-License-Identifier: MIT OR Apache-2.0
//! A participant's log: a locked directory with one file for each transaction.
//!
//! The file `owner` names the format, the group and the participant. `ID.tx` is an encoded record
//! followed by its 64-bit FNV-1a hash, little-endian. Files are replaced by renaming. An empty
//! `ID.lost` marks a transaction that is older than the log.

use std::collections::BTreeMap;
use std::fs;
use std::fs::File;
use std::io;
use std::io::Write;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::path::PathBuf;

use conclave_services::GroupError;
use conclave_services::Result;
use conclave_services::protocol::decode;
use conclave_services::protocol::encode;
use conclave_services::transaction::Log;
use conclave_services::transaction::Record;
use conclave_services::transaction::TransactionId;

type Records = BTreeMap<TransactionId, Record>;

#[derive(Debug)]
pub(super) struct Directory {
    path: PathBuf,
    handle: File,
    pid: u32,
    /// The text of `owner`, if no earlier join has written it.
    new_owner: Option<String>,
}

fn unusable(path: &Path) -> impl Fn(io::Error) -> GroupError {
    move |error| GroupError::Log(format!("{}: {error}", path.display()))
}

pub(crate) fn hash(bytes: &[u8]) -> [u8; 8] {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, step).to_le_bytes()
}

pub(crate) fn parse(id: &str, bytes: &[u8]) -> Option<(TransactionId, Record)> {
    let (record, _) = bytes
        .split_last_chunk()
        .filter(|(record, sum)| hash(record) == **sum)?;
    Some((
        TransactionId(u128::from_str_radix(id, 16).ok()?),
        decode(record).ok()?,
    ))
}

impl Directory {
    pub(super) fn open(path: &Path, group: &str, name: &str) -> Result<(Self, Records)> {
        let mut log = Self::lock(path).map_err(unusable(path))?;
        let owner = format!("format 1, group {group:?}, participant {name:?}\n");
        let records = log.check_owner(owner).and_then(|()| log.read());
        Ok((log, records.map_err(unusable(path))?))
    }

    /// Names the owner of a new log. Call this after the join, so that a failed one leaves it new.
    pub(super) fn claim(&self) -> Result<()> {
        let Some(owner) = &self.new_owner else {
            return Ok(());
        };
        let synced = File::open(self.path.join("..")).and_then(|parent| parent.sync_all());
        let written = synced.and_then(|()| self.write("owner", owner.as_bytes()));
        written.map_err(unusable(&self.path))
    }

    fn lock(path: &Path) -> io::Result<Self> {
        match fs::DirBuilder::new().mode(0o700).create(path) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            Ok(()) | Err(_) => {}
        }
        let (path, handle, pid) = (path.canonicalize()?, File::open(path)?, std::process::id());
        handle.try_lock().map_err(|error| match error {
            fs::TryLockError::WouldBlock => {
                io::Error::other("it is in use; stop its other user and any forked children")
            }
            fs::TryLockError::Error(error) => error,
        })?;
        // The previous user may have died between a rename and its sync.
        handle.sync_all()?;
        Ok(Self {
            path,
            handle,
            pid,
            new_owner: None,
        })
    }

    fn check_owner(&mut self, owner: String) -> io::Result<()> {
        match fs::read_to_string(self.path.join("owner")) {
            Ok(found) if found == owner => Ok(()),
            Ok(found) => Err(io::Error::other(format!(
                "it has {}; use another directory",
                found.trim_end()
            ))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.new_owner = Some(owner);
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    fn read(&self) -> io::Result<Records> {
        let mut records = Records::new();
        for entry in self.path.read_dir()? {
            let name = entry?.file_name();
            if let Some(id) = name.to_str().and_then(|it| it.strip_suffix(".tx")) {
                let damaged = format!("{id}.tx is damaged; see \"The log\" in group-services.md");
                let record = parse(id, &fs::read(self.path.join(&name))?);
                records.extend([record.ok_or_else(|| io::Error::other(damaged))?]);
            }
        }
        Ok(records)
    }

    fn write(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let temporary = self.path.join("new");
        let mut file = File::create(&temporary)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(temporary, self.path.join(name))?;
        self.handle.sync_all()
    }
}

impl Log for Directory {
    fn store(&mut self, id: TransactionId, record: Option<&Record>) -> Result<()> {
        let name = format!("{id}.tx");
        let result = match record.map(encode) {
            Some(bytes) => self.write(&name, &[&bytes[..], &hash(&bytes)].concat()),
            // A finished record that reappears after a power loss is pruned again.
            None => fs::remove_file(self.path.join(name)),
        };
        result.map_err(unusable(&self.path))
    }

    /// An inquiry follows the loss of all replicas, which ends every membership. So in a log's
    /// first membership it concerns an older transaction, or one whose outcome another log has.
    fn may_have_lost(&mut self, id: TransactionId) -> Result<bool> {
        let name = format!("{id}.lost");
        let result = match self.new_owner {
            Some(_) => self.write(&name, &[]).map(|()| true),
            None => self.path.join(name).try_exists(),
        };
        result.map_err(unusable(&self.path))
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        // A forked child shares the lock. It must neither keep it nor release it.
        if self.pid == std::process::id() {
            let _ = self.handle.unlock();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_opens_whole_and_only_for_its_owner() {
        let directory = tempfile::tempdir().unwrap();
        let open = |name| Directory::open(directory.path(), "g", name);
        let refusal = |name| open(name).unwrap_err().to_string();
        let (id, golden) = (TransactionId(7), b"\x01\x01a\x02xy\x01\x00\x00");
        let record: Record = decode(golden).unwrap();
        assert!(format!("{record:?}").contains("Some(Commit), is_finished: false"));
        let (mut log, _) = open("a").unwrap();
        log.claim().unwrap();
        log.store(id, Some(&record)).unwrap();
        assert!(refusal("a").contains("in use"));
        drop(log);
        assert!(refusal("b").contains("participant \"a\""));
        assert_eq!(open("a").unwrap().1, [(id, record)].into());

        let path = directory.path().join(format!("{id}.tx"));
        let mut bytes = fs::read(&path).unwrap();
        assert!(bytes.starts_with(golden));
        assert_eq!(hash(b"a"), 0xaf63_dc4c_8601_ec8c_u64.to_le_bytes());
        bytes[7] = 1;
        fs::write(path, bytes).unwrap();
        assert!(refusal("a").contains("damaged"));
    }

    #[test]
    fn a_new_log_does_not_abort_a_transaction_that_a_lost_one_may_have_committed() {
        use conclave_services::transaction::{Notice, Outcome, Participant};

        let directory = tempfile::tempdir().unwrap();
        let open = || Directory::open(directory.path(), "g", "a").unwrap();
        let answers = |id, notice| {
            let (mut log, records) = open();
            log.claim().unwrap();
            let mut participant = Participant::new(records);
            let notice = (TransactionId(id), notice);
            participant.handle(notice, &mut log).unwrap();
            participant.next_request().is_some()
        };
        // A join that fails.
        drop(open());
        assert!(!answers(7, Notice::Inquire));
        assert!(!answers(7, Notice::Inquire), "after a restart");
        assert!(answers(7, Notice::Decided(Outcome::Commit)));
        assert!(answers(8, Notice::Inquire), "a later transaction");
    }
}

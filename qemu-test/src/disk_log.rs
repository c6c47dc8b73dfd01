// SPDX-License-Identifier: GPL-2.0-only
//! Checks mutual exclusion and fencing tokens from what lock holders wrote to a shared disk.
//!
//! A holder (`lock-load`) writes `WRITER TOKEN SEQUENCE` to the first unused sector, and
//! counts from 0 after each grant. Two holders at once interleave their records or overwrite each
//! other's, and both break a sequence. The check needs no clock, and survives the writers' nodes.

use std::fs::File;
use std::io::BufReader;
use std::io::Read;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::stack::STEP_LIMIT;

/// Room for 131,072 records.
pub(crate) const DISK_MIB: u64 = 64;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// One write under a lock.
#[derive(Clone, Debug)]
pub(crate) struct Record {
    /// The name of the client.
    pub(crate) writer: String,
    token: u64,
    sequence: u64,
}

impl Record {
    fn parse(line: &str) -> Option<Self> {
        let mut words = line.split(' ');
        Some(Self {
            writer: words.next()?.to_owned(),
            token: words.next()?.parse().ok()?,
            sequence: words.next()?.parse().ok()?,
        })
    }

    fn may_follow(&self, last: &Self) -> bool {
        match self.sequence.checked_sub(1) {
            None => self.token > last.token,
            Some(previous) => {
                (&self.writer, self.token, previous) == (&last.writer, last.token, last.sequence)
            }
        }
    }
}

/// A shared disk, read from the host.
pub(crate) struct DiskLog(PathBuf);

impl DiskLog {
    /// The log on a cluster's shared disk with this index.
    pub(crate) fn new(cluster: &Cluster, disk: usize) -> Self {
        Self(cluster.shared_disks()[disk].clone())
    }

    pub(crate) fn read(&self) -> Result<Vec<Record>> {
        let mut disk = BufReader::new(File::open(&self.0)?);
        let (mut records, mut sector) = (Vec::new(), [0; 512]);
        loop {
            disk.read_exact(&mut sector)?;
            let end = sector.iter().position(|byte| matches!(byte, 0 | b'\n'));
            // A sector without a whole line is unused, or is being written.
            let Some(end) = end.filter(|end| sector[*end] == b'\n') else {
                return Ok(records);
            };
            let line = String::from_utf8_lossy(&sector[..end]);
            records.push(Record::parse(&line).with_context(|| format!("bad record {line:?}"))?);
        }
    }

    /// Waits until the records from index `start` on satisfy a condition.
    pub(crate) async fn wait(
        &self,
        start: usize,
        condition: impl Fn(&[Record]) -> bool,
    ) -> Result<()> {
        let begin = Instant::now();
        loop {
            let records = self.read()?;
            if records.get(start..).is_some_and(&condition) {
                return Ok(());
            }
            let last = records.last();
            ensure!(begin.elapsed() < STEP_LIMIT, "timed out after {last:?}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until each writer has appended `count` more records.
    pub(crate) async fn wait_for_writes(&self, writers: &[String], count: usize) -> Result<()> {
        let start = self.read()?.len();
        for writer in writers {
            let is_own = |record: &&Record| record.writer == *writer;
            let written = self.wait(start, |new| new.iter().filter(is_own).count() >= count);
            written
                .await
                .with_context(|| format!("waiting for {writer} to write"))?;
        }
        Ok(())
    }
}

/// Fails unless the holders wrote one after the other, with strictly growing tokens.
pub(crate) fn check(records: &[Record]) -> Result<()> {
    let mut pairs = records.iter().zip(records.iter().skip(1));
    match pairs.find(|(last, next)| !next.may_follow(last)) {
        None => Ok(()),
        Some((last, next)) if next.sequence == 0 => {
            bail!("the token did not grow: {next:?} follows {last:?}")
        }
        Some((last, next)) => bail!("two holders overlapped: {next:?} follows {last:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlaps_and_stale_tokens_are_found() {
        for (log, verdict) in [
            ("a 1 0,a 1 1,b 5 0,b 6 0,a 7 0,a 7 1", "ok"),
            ("a 1 0,b 2 0,a 1 1,a 1 2,b 2 1", "two holders"),
            ("a 1 0,a 1 1,b 2 1,b 2 2", "two holders"),
            ("a 1 0,b 1 1", "two holders"),
            ("a 1 0,a 1 0", "the token"),
            ("a 2 0,b 1 0", "the token"),
        ] {
            let records: Vec<_> = log.split(',').filter_map(Record::parse).collect();
            let found = check(&records).map_or_else(|it| it.to_string(), |()| "ok".to_owned());
            assert!(found.starts_with(verdict), "{log}: {found}");
        }
    }
}

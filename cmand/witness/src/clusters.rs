// SPDX-License-Identifier: GPL-2.0-only
//! The enrolled clusters in memory, and the reply to a query.
//!
//! A record is loaded once and stays for the life of the process, so there is one [`Record`] for
//! each enrolment, and a file that is replaced by an older copy cannot roll it back.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::sync::Mutex;
use std::time::Duration;
use std::time::Instant;

use cluster_rt::log;
use witness_core::Answer;
use witness_core::Enrolment;
use witness_core::EnrolmentId;
use witness_core::Record;
use witness_core::Request;
use witness_core::wire::Nonces;
use witness_core::wire::Query;
use witness_core::wire::Rejection;
use witness_core::wire::Reply;

use crate::store;
use crate::store::Store;

/// An unknown id may be a new enrolment, but anybody can send one. This limits the directory scans.
const SCAN_INTERVAL: Duration = Duration::from_millis(500);

struct Cluster {
    enrolment: Enrolment,
    /// Locked across the write and the sync.
    record: Mutex<Record>,
}

struct Index {
    /// `None` for an unusable file.
    clusters: BTreeMap<EnrolmentId, Option<Arc<Cluster>>>,
    scanned_at: Instant,
}

pub(crate) struct Clusters {
    store: Store,
    index: Mutex<Index>,
}

impl Index {
    fn is_loaded(&self, id: EnrolmentId) -> bool {
        matches!(self.clusters.get(&id), Some(Some(_)))
    }

    fn scan(&mut self, store: &Store) -> anyhow::Result<()> {
        self.scanned_at = Instant::now();
        let mut ids = store.ids()?;
        self.clusters
            .retain(|id, cluster| cluster.is_some() || ids.contains(id));
        ids.retain(|id| !self.is_loaded(*id));
        for id in ids {
            let cluster = store.read(id).map(|(enrolment, latest)| {
                let record = Mutex::new(Record::new(latest));
                Arc::new(Cluster { enrolment, record })
            });
            if let Err(error) = &cluster
                && !self.clusters.contains_key(&id)
            {
                tracing::error!(%id, %error, "not serving an enrolment");
            }
            self.clusters.insert(id, cluster.ok());
        }
        Ok(())
    }
}

impl Clusters {
    pub(crate) fn load(store: Store) -> anyhow::Result<Self> {
        let mut index = Index {
            clusters: BTreeMap::new(),
            scanned_at: Instant::now(),
        };
        index.scan(&store)?;
        tracing::info!(
            enrolments = index.clusters.values().flatten().count(),
            "loaded"
        );
        let index = Mutex::new(index);
        Ok(Self { store, index })
    }

    fn find(&self, id: EnrolmentId) -> Result<Arc<Cluster>, Rejection> {
        let mut index = self.index.lock().expect("a panic aborts the process");
        if !index.is_loaded(id)
            && index.scanned_at.elapsed() >= SCAN_INTERVAL
            && let Err(error) = index.scan(&self.store)
            && log::is_due("failed scans", "")
        {
            tracing::error!("{error:#}");
        }
        let cluster = index.clusters.get(&id).ok_or(Rejection::NotEnrolled)?;
        cluster.clone().ok_or(Rejection::Unusable)
    }

    /// The datagram that answers a query. `None` while another thread has the record, so that
    /// retransmissions during a slow sync do not occupy all threads.
    pub(crate) fn reply(
        &self,
        query: &Query,
        nonces: &mut Nonces,
    ) -> Result<Option<Vec<u8>>, Rejection> {
        let Cluster { enrolment, record } = &*self.find(query.id())?;
        let request = query.open(&enrolment.key)?;
        let Ok(mut record) = record.try_lock() else {
            return Ok(None);
        };
        // A ping opens the file too, to reveal a removed record or a read-only file system.
        let answer = match self.store.open(enrolment.id) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(Rejection::NotEnrolled);
            }
            Err(error) => {
                log_failure(enrolment, &error);
                Some(Answer::Unavailable)
            }
            Ok(file) => answer(enrolment, &mut record, &file, request),
        };
        let latest = record.latest().map_or(0, |latest| latest.number);
        Ok(Some(query.reply(
            &enrolment.key,
            nonces,
            Reply { answer, latest },
        )))
    }
}

fn answer(
    enrolment: &Enrolment,
    record: &mut Record,
    file: &File,
    request: Option<Request>,
) -> Option<Answer> {
    let write = |latest: Option<&Request>| {
        store::write(file, enrolment, latest)
            .inspect_err(|error| log_failure(enrolment, error))
            .is_ok()
    };
    let Some(request) = request else {
        return (!record.probe(write)).then_some(Answer::Unavailable);
    };
    let is_new = record.latest() != Some(&request);
    let answer = record.decide(&request, |request| write(Some(request)));
    let (cluster, id, view) = (enrolment.cluster(), enrolment.id, request.number);
    let nodes: Vec<u32> = request.nodes.iter().map(|node| node.0).collect();
    if answer == Answer::Granted && is_new {
        tracing::info!(cluster, %id, view, ?nodes, "granted");
    } else if answer == Answer::Refused && log::is_due("refused requests", id) {
        tracing::info!(cluster, %id, view, ?nodes, "refused");
    }
    Some(answer)
}

fn log_failure(enrolment: &Enrolment, error: &io::Error) {
    let (cluster, id) = (enrolment.cluster(), enrolment.id);
    if log::is_due("failed writes", id) {
        tracing::error!(cluster, %id, %error, "cannot write the record; granting nothing");
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! The connection to fenced, which outlives fenced: a fenced that was killed or restarted is back
//! soon, and lockspaces go on meanwhile. Recovery that needs fencing waits; nothing is taken for
//! fenced because nobody is there to say otherwise.

use std::collections::BTreeMap;
use std::path::Path;
use std::path::PathBuf;
use std::time::Duration;

use cluster_rt::client::ServerFrame;
use dlm_controld_core::node::EXIT_REASON;
use fenced_client::CallError;
use fenced_client::Connection;
use fenced_client::Event;
use fenced_client::Reply;
use fenced_client::Request;
use tokio::time::Instant;

/// How long fenced may be gone before lockspaces stop and this node is fenced by the others: many
/// times what a service manager needs, and no longer than a daemon that hangs is waited for.
pub(crate) const GONE_LIMIT: Duration = Duration::from_secs(30);

/// Between two attempts to reach it.
const PAUSE: Duration = Duration::from_millis(100);

/// A message from fenced, or a change of the connection to it.
#[derive(Debug)]
pub(crate) enum News {
    /// A reply or an event of fenced.
    Frame(Box<ServerFrame<Reply, Event>>),
    /// The connection has ended; it is made again.
    Gone(CallError),
    /// There is one again; to be given to [`Fenced::welcome`].
    Back(Connection),
}

/// fenced, whether it is there or not.
#[derive(Debug)]
pub(crate) struct Fenced {
    path: PathBuf,
    connection: Option<Connection>,
    /// How long it may be gone.
    limit: Duration,
    /// The time since which no fenced has known the state of the domain. A fenced that dies again
    /// and again counts as absent.
    gone: Option<Instant>,
    /// The fence master and its current victim, by the last status; 0 for none.
    pub(crate) activity: (u32, u32),
    /// The lockspaces whose disks are being checked, each with its request on this connection.
    covering: BTreeMap<String, Option<u64>>,
}

impl Fenced {
    /// Connects and subscribes. `limit`: how long it may be gone later.
    ///
    /// # Errors
    /// fenced cannot be reached.
    pub(crate) async fn connect(path: &Path, limit: Duration) -> Result<Self, CallError> {
        let connection = fenced_client::connect(path).await?;
        let mut fenced = Self {
            path: path.to_owned(),
            connection: None,
            limit,
            gone: None,
            activity: (0, 0),
            covering: BTreeMap::new(),
        };
        fenced.welcome(connection).await;
        Ok(fenced)
    }

    /// Makes itself known on a new connection.
    pub(crate) async fn welcome(&mut self, connection: Connection) {
        self.connection = Some(connection);
        let client = "dlm_controld".to_owned();
        self.send(&Request::Subscribe { client }).await;
        for lockspace in std::mem::take(&mut self.covering).into_keys() {
            self.cover(lockspace).await;
        }
    }

    /// Asks fenced to check and protect the disks of a lockspace.
    pub(crate) async fn cover(&mut self, name: String) {
        let id = self
            .send(&Request::Cover {
                lockspace: name.clone(),
            })
            .await;
        self.covering.insert(name, id);
    }

    /// The lockspace that has waited for the reply with this id.
    pub(crate) fn take_covered(&mut self, id: u64) -> Option<String> {
        Some(
            self.covering
                .extract_if(.., |_, it| *it == Some(id))
                .next()?
                .0,
        )
    }

    /// From now on this node is to be fenced when this daemon ends, if it has lockspaces.
    pub(crate) async fn fence_when_gone(&mut self, has_lockspaces: bool) {
        let reason = has_lockspaces.then(|| EXIT_REASON.to_owned());
        self.send(&Request::FenceWhenGone { reason }).await;
    }

    /// Says something. While fenced is gone it is lost: accusations are repeated, and questions are
    /// asked again after its next news.
    pub(crate) async fn send(&mut self, request: &Request) -> Option<u64> {
        let sent = self.connection.as_mut()?.0.send(request).await;
        // The next news says so, too.
        sent.inspect_err(|error| tracing::debug!(%error, "cannot send a request to fenced"))
            .ok()
    }

    /// Waits for the next news. Safe to cancel.
    ///
    /// # Errors
    /// fenced has been gone for too long.
    pub(crate) async fn next(&mut self) -> Result<News, CallError> {
        if let Some((_, receiver)) = &mut self.connection {
            return Ok(match receiver.next().await {
                Ok(frame) => {
                    if matches!(&frame, ServerFrame::Event(Event::State(state)) if state.view > 0) {
                        self.gone = None;
                    }
                    News::Frame(Box::new(frame))
                }
                Err(error) => {
                    self.connection = None;
                    self.gone.get_or_insert_with(Instant::now);
                    News::Gone(error)
                }
            });
        }
        let gone = *self.gone.get_or_insert_with(Instant::now);
        loop {
            match fenced_client::connect(&self.path).await {
                Ok(connection) => return Ok(News::Back(connection)),
                Err(error) if gone.elapsed() >= self.limit => return Err(error),
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        }
    }
}

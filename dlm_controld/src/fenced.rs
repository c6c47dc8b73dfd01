// SPDX-License-Identifier: GPL-2.0-only
//! The connection to fenced, which outlives fenced: a fenced that was killed or restarted is back
//! soon, and lockspaces go on meanwhile. Recovery that needs fencing waits; nothing is taken for
//! fenced because nobody is there to say otherwise.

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
    /// The connection has ended; it is made anew.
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
        };
        fenced.welcome(connection).await;
        Ok(fenced)
    }

    /// Makes itself known on a new connection.
    pub(crate) async fn welcome(&mut self, connection: Connection) {
        self.connection = Some(connection);
        let client = "dlm_controld".to_owned();
        self.send(&Request::Subscribe { client }).await;
    }

    /// From now on this node is to be fenced when this daemon ends, as so many lockspaces run here;
    /// with none no longer.
    pub(crate) async fn fence_when_gone(&mut self, lockspaces: u32) {
        let reason = (lockspaces > 0).then(|| EXIT_REASON.to_owned());
        self.send(&Request::FenceWhenGone { reason, lockspaces })
            .await;
    }

    /// Says something. While fenced is gone it is lost: accusations are repeated, and questions are
    /// asked again after its next news.
    pub(crate) async fn send(&mut self, request: &Request) {
        if let Some((sender, _)) = &mut self.connection
            && let Err(error) = sender.send(request).await
        {
            // The next news says so, too.
            tracing::debug!(%error, "cannot send a request to fenced");
        }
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

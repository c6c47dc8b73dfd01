// SPDX-License-Identifier: GPL-2.0-only
//! Shares one poll, and one rendering of each document, among all clients.
//!
//! Requests drive the polls, so an exporter without clients costs the daemons nothing.

use std::path::Path;
use std::time::Duration;
use std::time::Instant;

use cluster_observe::monitor::INTERVAL;
use cluster_observe::monitor::Monitor;
use cluster_observe::monitor::Observation;
use cluster_observe::overview::Overview;
use cluster_observe::stream::Stream;
use hyper::body::Bytes;

use crate::metrics;
use crate::metrics::Totals;
use crate::page;

/// With all daemons hung, these add up to well under Prometheus's default timeout of 10 s.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
const EVENTS_TIMEOUT: Duration = Duration::from_millis(500);

/// A response that depends on the cluster's state.
#[derive(Debug, Clone, Copy)]
pub enum Document {
    /// The metrics in the OpenMetrics text format.
    Metrics,
    /// The status page.
    Page,
}

/// The latest poll, and what is needed for the next.
#[derive(Debug)]
pub struct Cache {
    monitor: Monitor,
    events: Stream,
    totals: Totals,
    poll: Option<Poll>,
}

#[derive(Debug)]
struct Poll {
    observation: Observation,
    /// Indexed by [`Document`].
    rendered: [Option<Bytes>; 2],
    /// When the last rendering ended. Clients that queued behind a slow one must still share it.
    ready_at: Instant,
}

impl Cache {
    /// `socket` is cmand's.
    #[must_use]
    pub fn new(socket: &Path) -> Self {
        Self {
            monitor: Monitor::new(socket, STATUS_TIMEOUT),
            events: Stream::new(socket, EVENTS_TIMEOUT),
            totals: Totals::default(),
            poll: None,
        }
    }

    /// Returns a current document. This blocks while the daemons are polled.
    pub fn get(&mut self, document: Document) -> Bytes {
        self.poll.take_if(|it| it.ready_at.elapsed() >= INTERVAL);
        let poll = self.poll.get_or_insert_with(|| Poll {
            observation: self.monitor.poll(),
            rendered: [None, None],
            ready_at: Instant::now(),
        });
        let observation = &poll.observation;
        let render = || {
            let text = match document {
                Document::Page => {
                    // Clients must not see more because the exporter was started as root.
                    let waits = self.monitor.waits(nix::unistd::geteuid().is_root());
                    page::render(&Overview::new(observation, waits))
                }
                Document::Metrics => {
                    let records = self.events.poll().into_iter().map(|it| it.record);
                    self.totals.update(records, &observation.snapshot);
                    metrics::render(observation, &self.totals)
                }
            };
            poll.ready_at = Instant::now();
            Bytes::from(text)
        };
        poll.rendered[document as usize]
            .get_or_insert_with(render)
            .clone()
    }
}

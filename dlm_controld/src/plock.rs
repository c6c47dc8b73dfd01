// SPDX-License-Identifier: GPL-2.0-only
//! POSIX locks: the kernel's `dlm_plock` device, the log and the way to the groups.
//! `dlm_controld-core` decides the requests and when they are answered (`plock/desk.rs`).

pub(crate) mod cancel;
mod device;
mod history;
pub(crate) mod outgoing;
pub(crate) mod reader;

use cluster_rt::log;
use cmand_client::GroupView;
use dlm_controld_client::Plock;
use dlm_controld_client::PlockLock;
use dlm_controld_client::PlockState;
use dlm_controld_client::Plocks as Listing;
use dlm_controld_core::GROUP_PREFIX;
use dlm_controld_core::Instant;
use dlm_controld_core::NodeId;
use dlm_controld_core::plock;
use dlm_controld_core::plock::Listed;
use dlm_controld_core::plock::Standing;
use dlm_controld_core::plock::desk::Desk;
use dlm_controld_core::plock::desk::Effect;
use dlm_controld_core::plock::desk::Matching;
use dlm_controld_core::plock::desk::Record;
use dlm_controld_core::waits::PosixWait;

use device::Device;
use history::History;
use history::What;

/// Requests that are taken from the kernel at once before anything else is looked at.
const BATCH: usize = 256;

/// Locks that one answer lists: some two megabytes.
const LISTED_LIMIT: usize = 10_000;

/// The settings for POSIX locks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Settings {
    /// Keep them; otherwise every request is refused.
    pub(crate) enabled: bool,
    /// Requests taken from the kernel per second; 0: all.
    pub(crate) rate_limit: u32,
    /// The settings of the core.
    pub(crate) core: plock::Config,
}

/// A message for a lockspace's group.
pub(crate) type Message = (String, Vec<u8>);

/// The daemon's side of POSIX locks: the device, the cores and their messages.
pub(crate) struct Plocks {
    rate_limit: u32,
    desk: Desk,
    /// None until the kernel's was there.
    device: Option<Device>,
    history: History,
    /// When this was last called.
    now: Instant,
}

impl Plocks {
    /// Without lockspaces; requests come from [`reader::start`].
    pub(crate) fn new(settings: Settings, matching: Matching) -> Self {
        Self {
            rate_limit: settings.rate_limit,
            desk: Desk::new(settings.enabled, settings.core, matching),
            device: None,
            history: History::default(),
            now: Instant(0),
        }
    }

    /// Takes the settings that can change while locks are held: the rate and the drop rules.
    pub(crate) fn reconfigure(&mut self, now: Instant, settings: &Settings) {
        self.rate_limit = settings.rate_limit;
        self.desk.take_drop_rules(now, &settings.core);
    }

    /// The daemons have agreed on this version of their protocol; no lockspace is joined before.
    pub(crate) fn follow(&mut self, protocol: Option<u16>) {
        self.desk.follow(protocol);
    }

    /// Whether this node may act for the cluster.
    pub(crate) fn handle_quorum(&mut self, now: Instant, quorate: bool) -> Vec<Message> {
        self.now = now;
        self.step(|desk, fx| desk.handle_quorum(quorate, fx))
    }

    /// Handles the kernel's requests. Those that this node decides alone are answered at once;
    /// `more` gives the requests that have arrived by then.
    fn handle_requests(
        &mut self,
        now: Instant,
        records: Vec<Record>,
        more: impl FnMut() -> Option<Record>,
    ) -> Vec<Message> {
        self.now = now;
        let mut messages = Vec::new();
        let more = std::iter::from_fn(more).take(BATCH);
        for record in records.into_iter().chain(more) {
            self.history.note(now, What::Read, &record);
            messages.extend(self.step(|desk, fx| desk.handle_request(now, record, fx)));
        }
        messages.extend(self.step(Desk::flush));
        messages
    }

    /// A view of any group.
    pub(crate) fn handle_group(&mut self, now: Instant, view: &GroupView) -> Vec<Message> {
        self.now = now;
        self.step(|desk, fx| desk.handle_group(now, view, fx))
    }

    /// A message of a lockspace's group for which [`is_about_locks`] holds.
    pub(crate) fn handle_message(
        &mut self,
        now: Instant,
        group: &str,
        from: NodeId,
        payload: &[u8],
    ) -> Vec<Message> {
        self.now = now;
        self.step(|desk, fx| desk.handle_message(now, group, from, payload, fx))
    }

    /// A lockspace is started: the nodes that failed in that change are fenced.
    pub(crate) fn handle_start(&mut self, lockspace: &str, change: u64) -> Vec<Message> {
        self.step(|desk, fx| desk.handle_start(lockspace, change, fx))
    }

    /// See [`Desk::handle_withdrawal`].
    pub(crate) fn handle_withdrawal(&mut self, lockspace: &str) -> Vec<Message> {
        self.step(|desk, fx| desk.handle_withdrawal(lockspace, fx))
    }

    /// When [`Plocks::handle_timeout`] wants to be called.
    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        self.desk.next_timeout()
    }

    /// The time has come.
    pub(crate) fn handle_timeout(&mut self, now: Instant) -> Vec<Message> {
        self.now = now;
        self.step(|desk, fx| desk.handle_timeout(now, fx))
    }

    /// Lets the desk take a step, answers the kernel, and returns what is to be sent.
    fn step(&mut self, step: impl FnOnce(&mut Desk, &mut Vec<Effect>)) -> Vec<Message> {
        let mut effects = Vec::new();
        step(&mut self.desk, &mut effects);
        let mut messages = Vec::new();
        for effect in effects {
            match effect {
                Effect::Send { group, payload } => messages.push((group, payload)),
                Effect::Write(answer) => self.write(&answer),
                Effect::Notice { lockspace, notice } => tell(&lockspace, notice),
            }
        }
        messages
    }

    fn write(&mut self, answer: &Record) {
        self.history.note(self.now, What::Wrote, answer);
        // The request came from this device.
        let written = self.device.as_ref().map(|device| device.write(answer));
        if let Some(Err(error)) = written
            && log::is_due("plock device", "write")
        {
            tracing::error!(
                %error,
                "cannot write the result of a POSIX lock request to the kernel"
            );
        }
    }

    /// The locks of a lockspace, from the one of this index on; `None` if this node has no such
    /// lockspace.
    pub(crate) fn list(&self, lockspace: &str, skip: usize) -> Option<Listing> {
        let space = self.desk.lockspace(lockspace)?;
        let all = space.report();
        let locks: Vec<Plock> = all
            .iter()
            .skip(skip)
            .take(LISTED_LIMIT)
            .map(shown)
            .collect();
        let more = all.len().saturating_sub(skip.saturating_add(locks.len()));
        Some(Listing {
            ready: space.is_ready(),
            locks,
            more,
        })
    }

    /// See [`Desk::waits`].
    pub(crate) fn waits(&self, name: &str, now: Instant, limit: usize) -> (Vec<PosixWait>, usize) {
        self.desk.waits(name, now, limit)
    }

    /// The last requests and answers, one a line.
    pub(crate) fn log(&self, now: Instant) -> String {
        self.history.text(now, |fsid| self.desk.name(fsid))
    }
}

/// Whether a message of a group is for [`Plocks::handle_message`].
pub(crate) fn is_about_locks(group: &str, payload: &[u8]) -> bool {
    group.starts_with(GROUP_PREFIX) && plock::is_plock_message(payload)
}

fn tell(lockspace: &str, notice: plock::Notice) {
    match notice {
        plock::Notice::Ready { .. } | plock::Notice::Purged { .. } => {
            tracing::info!(lockspace, "POSIX locks: {notice}");
        }
        plock::Notice::AskedAgain { .. } => tracing::warn!(lockspace, "POSIX locks: {notice}"),
        plock::Notice::TooLarge(_) => tracing::error!(lockspace, "POSIX locks: {notice}"),
        plock::Notice::Dropped { from } => {
            if log::is_due("plock message", from) {
                tracing::warn!(lockspace, "POSIX locks: {notice}");
            }
        }
    }
}

fn shown(listed: &Listed) -> Plock {
    match listed {
        Listed::Cached { number, keeper } => Plock {
            number: *number,
            keeper: *keeper,
            lock: None,
        },
        Listed::Lock {
            number,
            owner,
            pid,
            exclusive,
            range,
            standing,
            keeper,
        } => Plock {
            number: *number,
            keeper: *keeper,
            lock: Some(PlockLock {
                node: owner.node,
                pid: *pid,
                owner: owner.id,
                exclusive: *exclusive,
                start: range.start,
                end: range.end,
                state: match standing {
                    Standing::Held => PlockState::Held,
                    Standing::Waiting => PlockState::Waiting,
                    Standing::Pending => PlockState::Pending,
                },
            }),
        },
    }
}

#[cfg(test)]
mod tests;

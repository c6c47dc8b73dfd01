// SPDX-License-Identifier: GPL-2.0-only
//! Switches on what a fencing has switched off.
//!
//! A power method fences by `off`. Its `on` is not part of the fencing: it is a *debt*, which
//! begins with the `off` and outlasts a failure, a cancellation and the daemon itself. Other
//! daemons take it over if this one is lost (`power/sureties.rs`).
//!
//! 1. The `on` runs when the method has succeeded. Many devices serve one login at a time, so other
//!    victims on the same device go first, and one `on` runs at a time.
//! 2. Otherwise it waits while the node is still being fenced. A slow device may yet carry out the
//!    `off`, and the next attempt then succeeds.
//! 3. An `on` that begins before the `off` is confirmed or has timed out is repeated after that,
//!    because the device may carry out the two in the wrong order. A restarted daemon first waits
//!    for the timeout, and meanwhile learns whether the node is still being fenced.
//! 4. After [`ATTEMPTS`] failures, or an operator's acknowledgement, somebody may be working on the
//!    machine. The status is then only read, and the debt is reported until the device is on.
//! 5. The same holds for a device that calls a suspended guest "off", until its agent reports that
//!    it has switched the guest off. An `on` would otherwise resume a boot that counts as fenced.
//!    A guest that runs when its fencing is cancelled is not suspended: if it goes off, the
//!    cancelled `off` was the cause.

mod sureties;

pub(crate) use sureties::Sureties;

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::Serialize;

use crate::Instant;
use crate::NodeId;

/// How often a failing `on` is tried.
pub const ATTEMPTS: u32 = 3;

/// The pause after a failure. It gives a management controller time to boot after its PDU.
pub const RETRY_MS: u64 = 30_000;

/// The pause after a failed read of the status, whose cause may be a wrong password.
const FAILED_READ_MS: u64 = 300_000;

/// One power method of one node. Unlike its index, a method's name survives a push.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Switch {
    /// The node that the method fences.
    pub node: NodeId,
    /// The name of the method.
    pub method: String,
}

/// The stored form of a debt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owed {
    /// What has to be switched on.
    #[serde(flatten)]
    pub switch: Switch,
    /// How often `on` may still be tried.
    pub attempts_left: u32,
    /// The timeout of the `off`, in milliseconds.
    pub off_ms: u64,
}

/// What is known about an `off` before it begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cut {
    /// Its timeout, in milliseconds.
    pub limit_ms: u64,
    /// The `on` would resume a guest that is only suspended.
    pub may_resume: bool,
    /// Another node may run the `on`, because no `on` can make the method succeed wrongly. That
    /// needs one device, or a status of each after the last `off`.
    pub is_transferable: bool,
}

/// What the agents report.
#[derive(Debug, Clone)]
pub enum Input {
    /// An `off` begins.
    SwitchingOff(Switch, Cut),
    /// The method has succeeded: it has switched all its devices off.
    Off(Switch),
    /// The method has succeeded, but a device was off already.
    FoundOff(Switch),
    /// The result of the [`Job`] with this number.
    Ended(u64, Result<(), String>),
    /// The devices of that job have answered, but this text says which of them are off.
    StillOff(u64, String),
}

/// A run of agents that pays a debt, or checks it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Job {
    /// Identifies its result.
    pub number: u64,
    /// The devices.
    pub switch: Switch,
    /// Read their status instead of switching them. The job succeeds if all are on.
    pub only_reads: bool,
    /// An earlier job has failed, but the node runs, so at least one of its supplies is on.
    pub is_node_running: bool,
}

/// An action for the driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Start this job: [`Input::Ended`].
    Start(Job),
    /// Kill the agent of the job with this number.
    Cancel(u64),
    /// Store the debts durably.
    Save(Vec<Owed>),
}

/// What the fence domain is doing, as far as it concerns the debts for one node.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Activity {
    /// An agent runs against the node, or another attempt is going to follow.
    pub(crate) is_being_fenced: bool,
    /// Another victim needs one of its devices.
    pub(crate) is_device_needed: bool,
    /// It is a member of the cluster, in a boot that was not fenced.
    pub(crate) is_running: bool,
    /// An operator has acknowledged its fencing, and it has not joined since.
    pub(crate) is_acknowledged: bool,
}

#[derive(Debug, Clone, Copy)]
struct Running {
    number: u64,
    started_at: Instant,
}

#[derive(Debug)]
struct Debt {
    /// The method has reported that its devices are off.
    is_confirmed: bool,
    /// Until this time, a device may carry out the `off`: its confirmation, or else its timeout.
    late_off_until: Instant,
    /// The `off` began while an earlier one could still be carried out. A confirmation then does
    /// not say which of the two has had its effect.
    overlaps_earlier_off: bool,
    /// The timeout of the `off`.
    off_ms: u64,
    attempts_left: u32,
    /// It gets its attempts when the method has switched the devices off.
    is_withheld: bool,
    /// The node was running after a cancelled `off`, which may still be carried out.
    was_spared: bool,
    /// See [`Cut::is_transferable`].
    is_transferable: bool,
    /// The earliest start of the next job.
    not_before: Instant,
    running: Option<Running>,
    /// The error of the last job, unless that has succeeded.
    failure: Option<String>,
    /// The last job has only read, and an agent has failed.
    has_failed_to_read: bool,
}

impl Debt {
    fn new(now: Instant, off_ms: u64, attempts_left: u32) -> Self {
        Self {
            is_confirmed: false,
            late_off_until: now.after(off_ms),
            overlaps_earlier_off: false,
            off_ms,
            attempts_left,
            is_withheld: false,
            was_spared: false,
            is_transferable: false,
            not_before: Instant::default(),
            running: None,
            failure: None,
            has_failed_to_read: false,
        }
    }

    fn confirm(&mut self, now: Instant) {
        self.is_confirmed = true;
        self.was_spared = false;
        if !self.overlaps_earlier_off {
            self.late_off_until = now;
        }
    }

    fn release(&mut self) {
        if std::mem::take(&mut self.is_withheld) {
            self.attempts_left = ATTEMPTS;
        }
    }

    fn note_spared(&mut self) {
        self.was_spared = true;
        self.release();
    }

    fn owed(&self, switch: &Switch) -> Owed {
        Owed {
            switch: switch.clone(),
            attempts_left: self.attempts_left,
            off_ms: self.off_ms,
        }
    }

    /// When the next job starts; `None` while it waits for something other than time.
    fn due(&self, activity: Activity) -> Option<Instant> {
        let awaits_confirmation = activity.is_being_fenced && !self.is_confirmed;
        if awaits_confirmation || activity.is_device_needed {
            return None;
        }
        if self.has_failed_to_read && !activity.is_running {
            return Some(self.not_before.after(FAILED_READ_MS - RETRY_MS));
        }
        Some(self.not_before)
    }
}

/// The debts of one daemon.
#[derive(Debug, Default)]
pub(crate) struct Debts {
    all: BTreeMap<Switch, Debt>,
    /// The debts of the previous daemon, until the first poll gives them a time.
    inherited: Vec<Owed>,
    /// The last [`Output::Save`].
    saved: Vec<Owed>,
    last_number: u64,
}

impl Debts {
    /// Takes over the debts of the previous daemon.
    pub(crate) fn new(saved: Vec<Owed>) -> Self {
        Self {
            inherited: saved.clone(),
            saved,
            ..Self::default()
        }
    }

    pub(crate) fn handle(&mut self, now: Instant, input: Input) -> Option<Output> {
        match input {
            Input::SwitchingOff(switch, cut) => {
                let attempts = if cut.may_resume { 0 } else { ATTEMPTS };
                let mut debt = Debt::new(now, cut.limit_ms, attempts);
                debt.is_withheld = cut.may_resume;
                debt.is_transferable = cut.is_transferable;
                if let Some(earlier) = self.all.get(&switch) {
                    if earlier.was_spared && earlier.attempts_left > 0 {
                        debt.note_spared();
                    }
                    debt.overlaps_earlier_off = now < earlier.late_off_until;
                    debt.late_off_until = debt.late_off_until.max(earlier.late_off_until);
                }
                let earlier = self.all.insert(switch, debt)?;
                return Some(Output::Cancel(earlier.running?.number));
            }
            Input::Off(switch) => {
                let debt = self.all.get_mut(&switch)?;
                debt.confirm(now);
                debt.release();
            }
            Input::FoundOff(switch) => self.all.get_mut(&switch)?.confirm(now),
            Input::Ended(number, result) => self.finish(now, number, result.is_ok(), result),
            Input::StillOff(number, text) => self.finish(now, number, true, Err(text)),
        }
        None
    }

    fn finish(
        &mut self,
        now: Instant,
        number: u64,
        has_answered: bool,
        result: Result<(), String>,
    ) {
        self.all.retain(|_, debt| {
            let Some(running) = debt.running.take_if(|running| running.number == number) else {
                return true;
            };
            debt.failure = result.clone().err();
            debt.has_failed_to_read = debt.attempts_left == 0 && !has_answered;
            if result.is_err() {
                debt.attempts_left = debt.attempts_left.saturating_sub(1);
                debt.not_before = now.after(RETRY_MS);
                return true;
            }
            debt.not_before = debt.late_off_until;
            running.started_at < debt.late_off_until
        });
    }

    /// An operator has switched the node off, so it must stay off.
    pub(crate) fn note_acknowledged(&mut self, node: NodeId) {
        for (switch, debt) in &mut self.all {
            if switch.node == node {
                debt.attempts_left = 0;
                debt.is_withheld = false;
            }
        }
    }

    /// Takes over a debt that another daemon announced at this time. That daemon may still be
    /// switching off until the timeout.
    fn adopt(&mut self, announced_at: Instant, owed: Owed) {
        let mut debt = Debt::new(announced_at, owed.off_ms, owed.attempts_left);
        debt.not_before = debt.late_off_until;
        debt.is_transferable = true;
        self.all.entry(owed.switch).or_insert(debt);
    }

    /// The debts that another daemon may take over.
    fn transferable(&self) -> Vec<Owed> {
        let debts = self.all.iter().filter(|(_, debt)| debt.is_transferable);
        debts.map(|(switch, debt)| debt.owed(switch)).collect()
    }

    pub(crate) fn switches(&self) -> impl Iterator<Item = &Switch> {
        self.all.keys()
    }

    /// Starts the next job, if it is due.
    pub(crate) fn poll(
        &mut self,
        now: Instant,
        activity: impl Fn(NodeId) -> Activity,
    ) -> Vec<Output> {
        for owed in self.inherited.drain(..) {
            let mut debt = Debt::new(now, owed.off_ms, owed.attempts_left);
            debt.not_before = now.after(owed.off_ms);
            self.all.entry(owed.switch).or_insert(debt);
        }
        let mut out = Vec::new();
        if let Some((due, switch)) = self.next_job(&activity)
            && due <= now
        {
            let activity = activity(switch.node);
            out.push(Output::Start(self.start(now, switch, activity)));
        }
        let owed = Vec::from_iter(self.all.iter().map(|(switch, debt)| debt.owed(switch)));
        if owed != self.saved {
            self.saved = owed.clone();
            out.push(Output::Save(owed));
        }
        out
    }

    fn start(&mut self, now: Instant, switch: Switch, activity: Activity) -> Job {
        let debt = self.all.get_mut(&switch).expect("it is due");
        if activity.is_running && !debt.is_confirmed && now < debt.late_off_until {
            debt.note_spared();
        }
        // This daemon may have been down during the acknowledgement.
        if activity.is_acknowledged {
            debt.attempts_left = 0;
        }
        self.last_number += 1;
        debt.running = Some(Running {
            number: self.last_number,
            started_at: now,
        });
        Job {
            number: self.last_number,
            switch,
            only_reads: debt.attempts_left == 0,
            is_node_running: activity.is_running && debt.failure.is_some(),
        }
    }

    /// The debt that is due first, unless a job runs.
    fn next_job(&self, activity: impl Fn(NodeId) -> Activity) -> Option<(Instant, Switch)> {
        if self.all.values().any(|debt| debt.running.is_some()) {
            return None;
        }
        let debts = self.all.iter();
        debts
            .filter_map(|(switch, debt)| Some((debt.due(activity(switch.node))?, switch.clone())))
            .min()
    }

    pub(crate) fn next_timeout(&self, activity: impl Fn(NodeId) -> Activity) -> Option<Instant> {
        let (due, _) = self.next_job(activity)?;
        Some(due)
    }

    /// The debts whose last job has failed, each with the error.
    pub(crate) fn failures(&self) -> impl Iterator<Item = (&Switch, &str)> {
        let debts = self.all.iter();
        debts.filter_map(|(switch, debt)| Some((switch, debt.failure.as_deref()?)))
    }
}

#[cfg(test)]
mod tests;

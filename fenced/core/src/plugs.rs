// SPDX-License-Identifier: GPL-2.0-only
//! Asks power methods for the status of members, and decides what their answers are worth.
//!
//! **A wrong "off".** A device with a wrong plug, or on the former host of a guest, says "off" for
//! a node that runs. Its method would succeed at once, and in a network partition nothing would
//! show that the node still writes. So an "off" in a periodic check has all devices of the method
//! read, and then the node probed. If it answers, the method is not used until a device says "on".
//!
//! **Evidence of death.** A member that misses a heartbeat has its method with `ask_early` read. An
//! "off" shortens its timeout, and no answer moves the method to the end. The same device then
//! accuses the node and confirms its fencing. So it is asked only while it is *trusted*: its last
//! check has promptly said "on", in the member's current boot.
//!
//! **A resumed guest.** A suspended guest is "off" too. If a method has found it so, and somebody
//! resumes it, the method is refuted although its plug is right. It gets one more try after an
//! "on".
//!
//! Each daemon asks for itself, with one question at a time for each method. One that finds a wrong
//! plug has the others check it too.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use crate::BootId;
use crate::Config;
use crate::Domain;
use crate::Effect;
use crate::Instant;
use crate::NodeId;
use crate::Outcome;
use crate::power::Switch;

/// The pause between two checks of a method that is in doubt.
pub const RECHECK_MS: u64 = 30_000;

/// The shortest time from one question to the next. Some controllers crash otherwise.
const SPACING_MS: u64 = 5000;

/// A method that needs longer for its status is of no use before the regular timeout.
pub const PROMPT_MS: u64 = 2000;

/// A method that has not answered for this long goes last.
pub const SILENT_MS: u64 = 5000;

/// A power method whose devices all report a status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Readable {
    /// Its position among the node's methods.
    pub index: u32,
    /// It is asked when the node misses a heartbeat. A node has at most one such method.
    pub asks_early: bool,
    /// Its agents and their options, without secrets. A wrong plug is corrected by changing them.
    pub target: String,
}

/// What cmand and the agents report.
#[derive(Debug, Clone)]
pub enum Input {
    /// The members that have missed a heartbeat.
    Late(Vec<NodeId>),
    /// One device of a method has answered a periodic check or a test.
    Checked {
        /// The method.
        switch: Switch,
        /// The device's status.
        outcome: Outcome,
        /// The time of its agent.
        took_ms: u64,
    },
    /// Another daemon has seen the method say "off" for a running node.
    Suspected(Switch),
    /// A power method has reported success.
    Succeeded {
        /// The method.
        switch: Switch,
        /// One of its devices was off already.
        found_off: bool,
    },
    /// The result of an [`Output::Read`], for each device.
    Read(Switch, Vec<Outcome>),
    /// The result of an [`Output::Probe`]: whether the node has answered.
    Probed(Switch, bool),
}

/// An action for the driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Read the status of each power device of this method, without a shorter timeout.
    Read(Switch),
    /// Ask cmand whether this boot of the method's node answers.
    Probe(Switch, BootId),
    /// Tell cmand that a device says "off" for this node.
    ReportOff(NodeId),
}

/// What a late member's method has said.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Answer {
    /// Nothing since it was asked at this time.
    Awaited(Instant),
    On,
    Off,
}

/// It lasts while the boot is late or a victim.
#[derive(Debug, Clone, Copy)]
struct Evidence {
    boot: BootId,
    answer: Answer,
}

/// An open read, or the probe that follows it.
#[derive(Debug, Clone, Copy)]
struct Question {
    began_at: Instant,
    /// The boot that was a member before the devices were asked. A later one would prove nothing.
    boot: Option<BootId>,
    /// A push has changed the configuration since, so the answer may be about another plug.
    is_outdated: bool,
}

/// What this daemon knows about one method.
#[derive(Debug, Default)]
struct Plug {
    /// A device has said "off", and the node has not been seen to contradict that yet.
    is_suspect: bool,
    /// All devices have said "off", and the node has answered afterwards.
    is_wrong: bool,
    /// The boot for which the method is refuted only because it has said "off".
    found_off: Option<BootId>,
    /// The boot for which it was last checked, and whether it has promptly said "on".
    trust: Option<(BootId, bool)>,
    evidence: Option<Evidence>,
    question: Option<Question>,
    /// The earliest start of the next question.
    spaced_at: Instant,
    /// The same for a question that only settles a doubt.
    recheck_at: Instant,
}

impl Plug {
    /// Whether the method is refuted for the boot that it has called "off".
    fn has_returned(&self, switch: &Switch, method: &Readable, domain: &Domain) -> bool {
        self.found_off.is_some()
            && self.found_off == domain.boot_of(switch.node)
            && domain.is_refuted(switch.node, method.index)
    }

    /// Whether a late member is still worth a question.
    fn needs_evidence(&self, switch: &Switch, domain: &Domain) -> bool {
        let is_trusted = |boot| self.trust == Some((boot, true));
        domain.member_boot(switch.node).is_some_and(is_trusted)
            && !domain.has_begun_fencing(switch.node)
    }

    /// When the next question begins.
    fn due(&self, switch: &Switch, is_late: bool, domain: &Domain) -> Option<Instant> {
        let method = domain.config().readable.get(switch)?;
        if self.question.is_some() {
            return None;
        }
        let boot = domain.member_boot(switch.node);
        if method.asks_early && domain.is_first_other_member(switch.node) {
            let is_unchecked = self.trust.map(|(checked, _)| checked) != boot;
            let is_wanted = if is_late {
                self.needs_evidence(switch, domain)
            } else {
                is_unchecked && boot.is_some() && !domain.has_begun_fencing(switch.node)
            };
            if is_wanted {
                return Some(self.spaced_at);
            }
        }
        let is_in_doubt = self.is_wrong
            || self.is_suspect && boot.is_some() && !is_late
            || self.has_returned(switch, method, domain);
        is_in_doubt.then_some(self.recheck_at)
    }

    fn note_check(&mut self, outcome: &Outcome, took_ms: u64) {
        self.is_suspect |= *outcome == Outcome::Off;
        if self.is_wrong && *outcome == Outcome::Success {
            self.recheck_at = Instant::default();
        }
        let is_prompt = *outcome == Outcome::Success && took_ms <= PROMPT_MS;
        match &mut self.trust {
            // This was only one of its devices, so all are read again.
            Some((_, false)) if is_prompt => self.trust = None,
            Some((_, is_trusted)) => *is_trusted &= is_prompt,
            None => {}
        }
    }

    /// Ends the doubts about a method with a device that says "on".
    fn note_on(&mut self, now: Instant, switch: &Switch, domain: &mut Domain) {
        self.is_suspect = false;
        self.is_wrong = false;
        self.recheck_at = now;
        if let Some(method) = domain.config().readable.get(switch)
            && self.has_returned(switch, method, domain)
        {
            domain.allow_method(switch.node, method.index);
            self.found_off = None;
        }
    }
}

/// The methods of the other nodes.
#[derive(Debug, Default)]
pub(crate) struct Plugs {
    all: BTreeMap<Switch, Plug>,
    late: BTreeSet<NodeId>,
    /// The methods that were found wrong since the other daemons were last told.
    unannounced: BTreeSet<Switch>,
}

impl Plugs {
    pub(crate) fn handle(
        &mut self,
        now: Instant,
        input: Input,
        domain: &mut Domain,
    ) -> Vec<Output> {
        match input {
            Input::Late(nodes) => self.late = nodes.into_iter().collect(),
            Input::Checked {
                switch,
                outcome,
                took_ms,
            } => {
                self.all
                    .entry(switch)
                    .or_default()
                    .note_check(&outcome, took_ms);
            }
            // A node cannot probe itself, and never fences itself.
            Input::Suspected(switch) if switch.node == domain.config().node => {}
            Input::Suspected(switch) => self.all.entry(switch).or_default().is_suspect = true,
            Input::Succeeded { switch, found_off } => {
                let node = switch.node;
                self.all.entry(switch).or_default().found_off =
                    domain.boot_of(node).filter(|_| found_off);
                return vec![Output::ReportOff(node)];
            }
            Input::Read(switch, outcomes) => return self.note_read(now, switch, &outcomes, domain),
            Input::Probed(switch, is_alive) => {
                let plug = self.all.entry(switch.clone()).or_default();
                let question = plug.question.take();
                if is_alive && question.is_some_and(|question| !question.is_outdated) {
                    plug.is_wrong = true;
                    plug.evidence = None;
                    self.unannounced.insert(switch);
                }
            }
        }
        Vec::new()
    }

    fn note_read(
        &mut self,
        now: Instant,
        switch: Switch,
        outcomes: &[Outcome],
        domain: &mut Domain,
    ) -> Vec<Output> {
        let plug = self.all.entry(switch.clone()).or_default();
        let Some(question) = plug
            .question
            .take()
            .filter(|question| !question.is_outdated)
        else {
            return Vec::new();
        };
        let all_say = |wanted| !outcomes.is_empty() && outcomes.iter().all(|said| *said == wanted);
        let is_prompt = all_say(Outcome::Success) && now.since(question.began_at) <= PROMPT_MS;
        plug.trust = question.boot.map(|boot| (boot, is_prompt));
        plug.recheck_at = now.after(RECHECK_MS);
        let mut out = Vec::new();
        if outcomes.contains(&Outcome::Success) {
            plug.note_on(now, &switch, domain);
            plug.evidence
                .iter_mut()
                .for_each(|evidence| evidence.answer = Answer::On);
        } else if all_say(Outcome::Off) {
            if let Some(evidence) = &mut plug.evidence {
                evidence.answer = Answer::Off;
                out.push(Output::ReportOff(switch.node));
            }
            if let Some(boot) = question.boot {
                plug.is_suspect = true;
                plug.question = Some(question);
                out.push(Output::Probe(switch, boot));
            }
        }
        out
    }

    /// A new configuration may have corrected a plug, or have changed one that was trusted.
    pub(crate) fn note_reconfigured(&mut self, now: Instant, old: &Config, new: &Config) {
        self.all.retain(|switch, plug| {
            let question = plug.question.map(|open| Question {
                is_outdated: true,
                ..open
            });
            let [before, after] =
                [old, new].map(|config| config.readable.get(switch).map(|method| &method.target));
            *plug = Plug {
                is_suspect: plug.is_suspect,
                is_wrong: plug.is_wrong && before == after,
                question,
                recheck_at: now,
                ..Plug::default()
            };
            after.is_some() || question.is_some()
        });
    }

    /// Starts the questions that are due, and passes on to the domain what it must know.
    pub(crate) fn poll(
        &mut self,
        now: Instant,
        domain: &mut Domain,
        fx: &mut Vec<Effect>,
    ) -> Vec<Output> {
        for (switch, method) in &domain.config().readable {
            if method.asks_early && !self.all.contains_key(switch) {
                self.all.insert(switch.clone(), Plug::default());
            }
        }
        let mut out = Vec::new();
        let mut off = BTreeSet::new();
        for (switch, plug) in &mut self.all {
            let node = switch.node;
            let is_late = self.late.contains(&node);
            let boot = domain.member_boot(node);
            let pending = domain.boot_of(node).or(boot.filter(|_| is_late));
            plug.evidence
                .take_if(|evidence| Some(evidence.boot) != pending);
            if plug
                .due(switch, is_late, domain)
                .is_some_and(|due| due <= now)
            {
                if let Some(boot) = boot.filter(|_| is_late && plug.needs_evidence(switch, domain))
                {
                    let answer = Answer::Awaited(now);
                    plug.evidence = Some(Evidence { boot, answer });
                }
                plug.question = Some(Question {
                    began_at: now,
                    boot,
                    is_outdated: false,
                });
                plug.spaced_at = now.after(SPACING_MS);
                out.push(Output::Read(switch.clone()));
            }
            if plug
                .evidence
                .is_some_and(|evidence| evidence.answer == Answer::Off)
            {
                off.insert(node);
            }
            // A daemon that starts later could no longer find out that the plug is wrong.
            if plug.is_wrong
                && domain.victim(node).is_some()
                && let Some(index) = domain
                    .config()
                    .readable
                    .get(switch)
                    .map(|method| method.index)
                && !domain.is_refuted(node, index)
            {
                plug.found_off = domain.boot_of(node);
                domain.handle_refuted(node, index, fx);
            }
        }
        domain.set_off(now, off, fx);
        out
    }

    pub(crate) fn next_timeout(&self, domain: &Domain) -> Option<Instant> {
        let plugs = self.all.iter();
        plugs
            .filter_map(|(switch, plug)| plug.due(switch, self.late.contains(&switch.node), domain))
            .min()
    }

    /// The methods that the other daemons should check.
    pub(crate) fn take_announcements(&mut self) -> Vec<Switch> {
        std::mem::take(&mut self.unannounced).into_iter().collect()
    }

    /// The methods that must not be used.
    pub(crate) fn wrong(&self) -> impl Iterator<Item = &Switch> {
        let wrong = self.all.iter().filter(|(_, plug)| plug.is_wrong);
        wrong.map(|(switch, _)| switch)
    }

    /// Where a method belongs in the order of a node's methods.
    pub(crate) fn rank(&self, now: Instant, switch: &Switch) -> Rank {
        let evidence = self.all.get(switch).and_then(|plug| plug.evidence);
        match evidence.map(|evidence| evidence.answer) {
            Some(Answer::Off) => Rank::SaidOff,
            Some(Answer::Awaited(since)) if now.since(since) >= SILENT_MS => Rank::Silent,
            Some(Answer::Awaited(_) | Answer::On) | None => Rank::Usual,
        }
    }
}

/// The evidence about a method, in the order in which methods are tried.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    SaidOff,
    Usual,
    Silent,
}

#[cfg(test)]
mod tests;

// SPDX-License-Identifier: GPL-2.0-only
//! The steps of a run against a node, in order. The run follows them, and an operator who asks
//! beforehand is shown the same steps, so that there is no second description of the run.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_rt::config::Action;
use cluster_rt::config::Watchdog;
use fenced_core::sequence;
use fenced_core::sequence::RETRY_PAUSE_MS;
use watchdog_core::Terms;
use watchdog_core::fencing::PENDING_TIMEOUT_MS;
use watchdog_core::pill::DISK_TIMEOUT_S;

use crate::End;
use crate::Role;
use crate::metadata::Metadata;
use crate::method::Delay;
use crate::method::Method;
use crate::method::NOTHING;
use crate::method::Step;
use crate::run::AgentCall;

/// The purpose of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// The node is a victim.
    Victim,
    /// Two nodes vote, and this one is to go on without it: only a method that cuts power counts.
    Tie,
}

/// The methods against a node, in the order in which a run tries them until one succeeds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Course {
    /// To be waited for before the first run against a node.
    pub delay: Delay,
    /// They are tried in this order.
    pub levels: Vec<Level>,
}

/// A method in the course of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Level {
    /// The index among the node's methods, in their order in the configuration.
    pub index: u32,
    /// The method's name in the configuration.
    pub name: String,
    /// The steps of each attempt.
    pub steps: Vec<Step>,
    /// How often it is tried before the next method is.
    pub attempts: u32,
    /// How long all attempts together may take until the node is fenced; none: as long as their
    /// agents may.
    pub timeout: Option<Duration>,
    /// The guaranteed state of the node afterwards, or why the method is left out.
    pub end: Result<End, &'static str>,
    /// The configured terms, if this is the method of `[watchdog]`. That has no steps: fenced runs
    /// it itself.
    pub watchdog: Option<Terms>,
    /// The timeout of the pill disks, if the method has any.
    pub disk_timeout: Option<Duration>,
    /// In a tie, no node has the quorum to change a reservation, and the other steps end the boot.
    /// Skipped steps still count in the limit, from which all releases compute the same turns.
    skips_reservations: bool,
}

/// The current step of a method, for display.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress {
    /// Name of the method.
    pub method: String,
    /// Name of the device.
    pub device: String,
    /// The action requested of the device.
    pub action: Action,
    /// Longest time the run may take, together with the reads of the status that follow it.
    pub limit: Duration,
}

impl Course {
    /// `known`: the agents' metadata, by name.
    #[must_use]
    pub fn new(purpose: Purpose, methods: &[Method], known: &BTreeMap<String, Metadata>) -> Self {
        let delay = methods.first().map(|method| method.delay);
        let levels = (0..).zip(methods).map(|(index, method)| {
            let end = match (method.end(known), purpose) {
                (None, _) => Err(NOTHING),
                (Some(End::CutOff { .. }), Purpose::Tie) => Err(
                    "fabric fencing leaves the node running, so the two nodes could fence each \
                     other; only power fencing resolves a tie",
                ),
                (Some(end), _) => Ok(end),
            };
            Level {
                index,
                name: method.name.clone(),
                steps: method.steps(known),
                attempts: method.attempts,
                timeout: method.timeout,
                end,
                watchdog: None,
                disk_timeout: None,
                skips_reservations: purpose == Purpose::Tie,
            }
        });
        Self {
            delay: delay.unwrap_or_default(),
            levels: levels.collect(),
        }
    }

    /// How long it takes at most until the node is fenced or every method has failed. `proof`: how
    /// long it may take to find out that a node is silent whose boot has ended.
    #[must_use]
    pub fn limit(&self, proof: Duration) -> Duration {
        let limits = self.levels.iter().map(|level| match level.end {
            Ok(End::Boot) => level.limit().saturating_add(proof),
            Ok(End::CutOff { .. }) => level.limit(),
            Err(_) => Duration::ZERO,
        });
        limits.fold(self.delay.most, Duration::saturating_add)
    }
}

impl Level {
    pub(crate) fn of_watchdog(index: usize, watchdog: &Watchdog) -> Self {
        Self {
            index: u32::try_from(index).unwrap_or(u32::MAX),
            name: watchdog.method().to_owned(),
            steps: Vec::new(),
            attempts: 1,
            timeout: None,
            end: Ok(End::Boot),
            watchdog: Some(watchdog.terms),
            disk_timeout: (!watchdog.disks.is_empty()).then_some(watchdog.disk_timeout),
            skips_reservations: false,
        }
    }

    /// How long it takes at most until the node is fenced or it has failed.
    #[must_use]
    pub fn limit(&self) -> Duration {
        if let Some(terms) = self.watchdog {
            // The default adds nothing. Both nodes of a tie compute their turns from this limit.
            let default = Duration::from_secs(DISK_TIMEOUT_S.into());
            let extra = self.disk_timeout.unwrap_or(default).saturating_sub(default);
            return Duration::from_millis(terms.wait_ms() + PENDING_TIMEOUT_MS) + 2 * extra;
        }
        let before = self.steps.iter().filter(|step| !step.role.is_after());
        let once: Duration = before.map(|step| step.call.timeout).sum();
        let pauses =
            Duration::from_millis(RETRY_PAUSE_MS).saturating_mul(self.attempts.saturating_sub(1));
        let all = once.saturating_mul(self.attempts).saturating_add(pauses);
        self.timeout.map_or(all, |timeout| timeout.min(all))
    }

    /// The calls that switch the node on again.
    pub fn power_on(&self) -> impl Iterator<Item = &AgentCall> {
        self.calls_of(Role::PowerOn)
    }

    fn calls_of(&self, role: Role) -> impl Iterator<Item = &AgentCall> {
        let steps = self.steps.iter().filter(move |step| step.role == role);
        steps.map(|step| &step.call)
    }

    /// The steps that an operation runs, in the order of [`Self::for_core`].
    pub fn used_steps(&self) -> impl Iterator<Item = &Step> {
        let steps = self.steps.iter();
        steps.filter(|step| !(self.skips_reservations && step.call.is_reservation()))
    }

    /// The method without its agents' options.
    #[must_use]
    pub fn for_core(&self) -> sequence::Method {
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let steps = self
            .used_steps()
            .map(|Step { call, action, role }| sequence::Step {
                role: *role,
                timeout_ms: ms(call.timeout),
                label: format!("device {}: agent {}: {action}", call.device, call.agent),
            });
        let is_confirmed = |call: &AgentCall| self.calls_of(Role::Confirm).any(|read| read == call);
        sequence::Method {
            index: self.index,
            name: self.name.clone(),
            end: self.end,
            steps: steps.collect(),
            attempts: self.attempts,
            timeout_ms: self.timeout.map(ms),
            may_resume: self.power_on().any(AgentCall::may_resume),
            confirms_all_supplies: self.calls_of(Role::PowerOff).all(is_confirmed),
            is_watchdog: self.watchdog.is_some(),
        }
    }
}

#[cfg(test)]
mod tests {
    use cluster_rt::config::Options;

    use super::*;

    const FABRIC: &str = "<resource-agent><actions><action name=\"off\"/><action name=\"on\"/>\
        </actions></resource-agent>";

    fn method(name: &str, agent: &str) -> Method {
        let call = AgentCall {
            source: None,
            helpers: None,
            device: "d".into(),
            agent: agent.into(),
            options: Options::default(),
            timeout: Duration::from_secs(5),
        };
        Method {
            name: name.into(),
            calls: vec![(call, Some(Action::Off))],
            attempts: 1,
            timeout: None,
            delay: Delay::default(),
        }
    }

    fn course(purpose: Purpose, methods: &[Method]) -> Course {
        let known = BTreeMap::from([("san".to_owned(), Metadata::parse(FABRIC).unwrap())]);
        Course::new(purpose, methods, &known)
    }

    const POWER: &str = "<resource-agent><actions><action name='off'/><action name='on'/>\
        <action name='reboot'/><action name='status'/></actions></resource-agent>";

    /// The level of a method with this many devices of one agent.
    fn level(agent: &str, metadata: &str, devices: usize) -> Level {
        let known = BTreeMap::from([(agent.to_owned(), Metadata::parse(metadata).unwrap())]);
        let mut method = method("m", agent);
        method.calls = vec![(method.calls[0].0.clone(), None); devices];
        Course::new(Purpose::Tie, &[method], &known)
            .levels
            .remove(0)
    }

    /// The turns of a tie follow from these limits, so all members must have the same.
    #[test]
    fn one_device_has_one_timeout_and_several_have_two_each() {
        let limits = [1, 2].map(|devices| level("pdu", POWER, devices).limit().as_secs());
        assert_eq!(limits, [5, 20]);
    }

    #[test]
    fn the_core_learns_what_makes_an_on_dangerous() {
        let blind = POWER.replace("<action name='status'/>", "");
        assert!(level("pdu", POWER, 2).for_core().confirms_all_supplies);
        assert!(!level("pdu", &blind, 2).for_core().confirms_all_supplies);
        assert!(level("fence_virsh", POWER, 1).for_core().may_resume);
        assert!(!level("pdu", POWER, 1).for_core().may_resume);
    }

    #[test]
    fn the_limit_counts_attempts_pauses_proofs_and_no_method_that_is_left_out() {
        let mut power = method("power", "pdu");
        power.attempts = 3;
        let both = [method("san", "san"), power.clone()];
        let proof = Duration::from_secs(10);
        let limit = |purpose, methods: &[Method]| course(purpose, methods).limit(proof).as_secs();
        assert_eq!(limit(Purpose::Victim, &both), 5 + 3 * 5 + 2 + 10);
        assert_eq!(limit(Purpose::Tie, &both), 3 * 5 + 2 + 10);
        power.timeout = Some(Duration::from_secs(7));
        assert_eq!(limit(Purpose::Tie, &[power]), 7 + 10);
    }

    #[test]
    fn tie_skips_the_reservation_of_a_power_method() {
        let mut both = [method("m", "pdu")];
        both[0].calls.extend(method("m", "fence_scsi").calls);
        for (purpose, count) in [(Purpose::Victim, 2), (Purpose::Tie, 1)] {
            let level = course(purpose, &both).levels.remove(0);
            let agents = Vec::from_iter(level.used_steps().map(|step| &step.call.agent));
            assert_eq!(agents, ["pdu", "fence_scsi"][..count]);
            assert_eq!(level.limit().as_secs(), 10);
        }
    }

    #[test]
    fn the_delay_is_that_of_the_first_method_and_counts() {
        let mut slow = method("slow", "pdu");
        let (least, most) = (Duration::from_secs(2), Duration::from_secs(4));
        slow.delay = Delay { least, most };
        let both = [slow, method("m", "pdu")];
        let first = course(Purpose::Victim, &both);
        assert_eq!(first.limit(Duration::ZERO).as_secs(), 4 + 5 + 5);
        let delays = [0, 1, 2000, 2001, u64::MAX].map(|random| first.delay.at(random));
        assert_eq!((delays[0], delays[2], delays[3]), (least, most, least));
        assert!(delays.iter().all(|delay| (least..=most).contains(delay)));
        assert_eq!(Delay::default().at(u64::MAX), Duration::ZERO);
    }
}

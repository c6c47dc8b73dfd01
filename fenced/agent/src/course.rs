// SPDX-License-Identifier: GPL-2.0-only
//! The steps of a run against a node, in order. The run follows them, and an operator who asks
//! beforehand is shown the same steps, so that there is no second description of the run.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_rt::config::Action;
use cluster_rt::config::Watchdog;
use fenced_core::power::Cut;
use tokio::time::Instant;
use watchdog_core::Terms;
use watchdog_core::fencing::PENDING_TIMEOUT_MS;
use watchdog_core::pill::DISK_TIMEOUT_S;

use crate::metadata::Metadata;
use crate::method::Delay;
use crate::method::End;
use crate::method::Method;
use crate::method::NOTHING;
use crate::method::Role;
use crate::method::Step;
use crate::run::AgentCall;
use crate::run::Outcome;

/// Pause between two attempts of a method: a device that was busy or has just restarted answers
/// then.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Shortest time worth starting an agent for.
const SHORTEST: Duration = Duration::from_millis(100);

/// The pause between two reads of a status that is still "on".
const STATUS_PAUSE: Duration = Duration::from_secs(1);

const STILL_ON: &str = "the device still reports on after the off action; check that the plug \
                        belongs to the node, and that timeout_s suffices for the device";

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
    /// Set if it cuts power that the caller must switch on again: see [`Level::power_on`].
    pub cut: Option<Cut>,
}

/// The success of a method.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Fenced {
    /// An agent has switched nothing, because its device was off already.
    pub found_off: bool,
}

/// Why an attempt did not fence the node.
enum Failure {
    /// The agent's own words, or ours, without secrets.
    Said(String),
    /// The run has no business any more, and must start nothing else.
    NoLeave(String),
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
        let pauses = RETRY_PAUSE.saturating_mul(self.attempts.saturating_sub(1));
        let all = once.saturating_mul(self.attempts).saturating_add(pauses);
        self.timeout.map_or(all, |timeout| timeout.min(all))
    }

    /// The calls that switch the node on again. [`Self::run`] leaves them to the caller.
    pub fn power_on(&self) -> impl Iterator<Item = &AgentCall> {
        let steps = self.steps.iter().filter(|step| step.role == Role::PowerOn);
        steps.map(|step| &step.call)
    }

    /// Runs it against the node, again if it fails, as often and as long as it may. `run` executes
    /// each agent, and `leave` is asked before each one that switches something. A status needs no
    /// permission: that takes the total order, which stalls when the victim was a member.
    ///
    /// # Errors
    /// The last failure before the node was fenced, as text without secrets, or the error of
    /// `leave`.
    pub async fn run<F, G>(
        &self,
        node: &str,
        leave: impl Fn(Progress) -> F,
        run: impl Fn(AgentCall, Action) -> G,
    ) -> Result<Fenced, String>
    where
        F: Future<Output = Result<(), String>>,
        G: Future<Output = Outcome>,
    {
        assert!(
            self.watchdog.is_none(),
            "only a method with agents proves anything here"
        );
        let begun = Instant::now();
        let left = || match self.timeout {
            Some(timeout) => timeout.saturating_sub(begun.elapsed()),
            None => Duration::MAX,
        };
        let mut attempt = 1;
        loop {
            let why = match self.attempt(node, &left, &leave, &run).await {
                Ok(fenced) => return Ok(fenced),
                Err(Failure::NoLeave(why)) => return Err(why),
                Err(Failure::Said(why)) => why,
            };
            if attempt >= self.attempts || left() < RETRY_PAUSE + SHORTEST {
                return Err(match attempt {
                    1 => why,
                    _ => format!("{attempt} attempts failed, the last with: {why}"),
                });
            }
            tracing::debug!(%node, method = self.name, attempt, why, "retrying the fence method");
            tokio::time::sleep(RETRY_PAUSE).await;
            attempt += 1;
        }
    }

    async fn attempt<F, G>(
        &self,
        node: &str,
        left: &impl Fn() -> Duration,
        leave: &impl Fn(Progress) -> F,
        run: &impl Fn(AgentCall, Action) -> G,
    ) -> Result<Fenced, Failure>
    where
        F: Future<Output = Result<(), String>>,
        G: Future<Output = Outcome>,
    {
        let mut fenced = Fenced::default();
        for (index, step) in self.steps.iter().enumerate() {
            if step.role == Role::PowerOn || self.skips_reservations && step.call.is_reservation() {
                continue;
            }
            let mut call = step.call.clone();
            if !step.role.is_after() {
                call.timeout = call.timeout.min(left());
                if call.timeout < SHORTEST {
                    let text = format!("the method timed out after {} s", self.limit().as_secs());
                    return Err(Failure::Said(text));
                }
            }
            let result = if step.action == Action::Status {
                await_off(node, call, run).await
            } else {
                let progress = self.progress(index, call.timeout, left());
                leave(progress).await.map_err(Failure::NoLeave)?;
                match run_logged(node, &call, step.action, run).await {
                    Outcome::Success => Ok(()),
                    Outcome::Off => {
                        fenced.found_off |= step.role == Role::PowerOff;
                        Ok(())
                    }
                    Outcome::Failure(why) => Err(why),
                }
            };
            if let Err(why) = result {
                let AgentCall { device, agent, .. } = &step.call;
                let why = format!("device {device}: agent {agent}: {}: {why}", step.action);
                if !step.role.is_after() {
                    return Err(Failure::Said(why));
                }
                tracing::warn!(
                    %node, why,
                    "the node is fenced, but a device was not switched on again; switch it on by \
                     hand"
                );
            }
        }
        Ok(fenced)
    }

    /// Describes the step with this index and timeout. `left` is the method's remaining time.
    fn progress(&self, index: usize, timeout: Duration, left: Duration) -> Progress {
        let step = &self.steps[index];
        let following = self.steps[index + 1..].iter();
        let reads = following.take_while(|step| step.action == Action::Status);
        let reading: Duration = reads.map(|step| step.call.timeout).sum();
        let limit = timeout + reading.min(left.saturating_sub(timeout));
        let owes_power_on = step.role == Role::PowerOff && self.power_on().next().is_some();
        Progress {
            method: self.name.clone(),
            device: step.call.device.clone(),
            action: step.action,
            limit,
            cut: owes_power_on.then(|| self.cut(limit)),
        }
    }

    fn cut(&self, limit: Duration) -> Cut {
        let calls_of = |role: Role| {
            let steps = self.steps.iter().filter(move |step| step.role == role);
            steps.map(|step| &step.call)
        };
        let is_confirmed = |call: &AgentCall| calls_of(Role::Confirm).any(|read| read == call);
        Cut {
            limit_ms: u64::try_from(limit.as_millis()).unwrap_or(u64::MAX),
            may_resume: self.power_on().any(AgentCall::may_resume),
            is_transferable: calls_of(Role::PowerOff).count() == 1
                || calls_of(Role::PowerOff).all(is_confirmed),
        }
    }
}

async fn run_logged<G: Future<Output = Outcome>>(
    node: &str,
    call: &AgentCall,
    action: Action,
    run: &impl Fn(AgentCall, Action) -> G,
) -> Outcome {
    let begun = Instant::now();
    let outcome = run(call.clone(), action).await;
    let ms = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
    let AgentCall { device, agent, .. } = call;
    tracing::debug!(%node, device, agent, %action, ms, ?outcome, "agent exited");
    outcome
}

/// Reads the status until the call's timeout, because a device may accept `off` and act later.
async fn await_off<G: Future<Output = Outcome>>(
    node: &str,
    mut call: AgentCall,
    run: &impl Fn(AgentCall, Action) -> G,
) -> Result<(), String> {
    let deadline = Instant::now() + call.timeout;
    let mut was_on = false;
    while call.timeout >= SHORTEST {
        match run_logged(node, &call, Action::Status, run).await {
            Outcome::Off => return Ok(()),
            Outcome::Success => was_on = true,
            // The last read had only the rest of the time.
            Outcome::Failure(_) if was_on && Instant::now() >= deadline => break,
            Outcome::Failure(why) => return Err(why),
        }
        tokio::time::sleep_until(deadline.min(Instant::now() + STATUS_PAUSE)).await;
        call.timeout = deadline.saturating_duration_since(Instant::now());
    }
    Err(STILL_ON.to_owned())
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use cluster_rt::config::Options;

    use super::*;
    use crate::run::AgentCall;

    const FABRIC: &str = "<resource-agent><actions><action name=\"off\"/><action name=\"on\"/>\
        </actions></resource-agent>";

    fn method(name: &str, agent: &str) -> Method {
        let call = AgentCall {
            source: None,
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

    /// Runs a method with these devices, each with a timeout of 5 s. Its `off` returns after 1 s,
    /// and takes effect after `acts_s`. Returns the result, and the announcements.
    async fn fence_late(devices: usize, acts_s: u64) -> (Result<Fenced, String>, Vec<Progress>) {
        let known = BTreeMap::from([("bmc".to_owned(), Metadata::parse(POWER).unwrap())]);
        let mut method = method("m", "bmc");
        method.calls = vec![(method.calls[0].0.clone(), None); devices];
        let level = Course::new(Purpose::Tie, &[method], &known)
            .levels
            .remove(0);
        assert_eq!(level.power_on().count(), devices);
        let begun = Instant::now();
        let announced = RefCell::new(Vec::new());
        let leave = async |progress| {
            announced.borrow_mut().push(progress);
            Ok(())
        };
        let run = async |_, action| match action {
            Action::Off => {
                tokio::time::sleep(Duration::from_secs(1)).await;
                Outcome::Success
            }
            Action::Status if begun.elapsed().as_secs() < acts_s => Outcome::Success,
            Action::Status => Outcome::Off,
            Action::On | Action::Reboot | Action::Monitor => panic!("{action}"),
        };
        let result = level.run("n2", leave, run).await;
        assert!(begun.elapsed() <= level.limit());
        // The turns of a tie follow from these limits, so all members must have the same.
        assert_eq!(level.limit().as_secs(), [5, 20][devices - 1]);
        (result, announced.into_inner())
    }

    #[tokio::test(start_paused = true)]
    async fn the_off_of_one_device_is_believed_and_those_of_several_are_confirmed() {
        let (result, announced) = fence_late(1, 99).await;
        assert_eq!(result, Ok(Fenced::default()));
        assert!(matches!(&announced[..], [off] if off.cut.is_some() && off.limit.as_secs() == 5));
        let (result, _) = fence_late(2, 99).await;
        assert!(result.unwrap_err().contains("still reports on"));
    }

    #[test]
    fn only_an_on_that_the_method_would_notice_may_come_from_another_node() {
        let cut = |agent: &str, metadata: &str, devices| {
            let known = BTreeMap::from([(agent.to_owned(), Metadata::parse(metadata).unwrap())]);
            let mut method = method("m", agent);
            method.calls = vec![(method.calls[0].0.clone(), None); devices];
            Course::new(Purpose::Victim, &[method], &known).levels[0].cut(Duration::ZERO)
        };
        let blind = POWER.replace("<action name='status'/>", "");
        assert!(cut("pdu", POWER, 1).is_transferable && cut("pdu", POWER, 2).is_transferable);
        assert!(!cut("pdu", &blind, 2).is_transferable);
        assert!(cut("fence_virsh", POWER, 1).may_resume && !cut("pdu", POWER, 1).may_resume);
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_off_of_several_announces_all_reads() {
        let (result, announced) = fence_late(2, 6).await;
        assert_eq!(result, Ok(Fenced::default()));
        let limits = announced.iter().map(|progress| progress.limit.as_secs());
        assert!(limits.eq([5, 15]));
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

    #[tokio::test]
    async fn tie_skips_the_reservation_of_a_power_method() {
        let mut both = [method("m", "pdu")];
        both[0].calls.extend(method("m", "fence_scsi").calls);
        for (purpose, count) in [(Purpose::Victim, 2), (Purpose::Tie, 1)] {
            let (level, agents) = (
                course(purpose, &both).levels.remove(0),
                RefCell::new(Vec::new()),
            );
            let run = |call: AgentCall, _| {
                agents.borrow_mut().push(call.agent);
                async { Outcome::Success }
            };
            level.run("n2", |_| async { Ok(()) }, run).await.unwrap();
            assert_eq!(agents.take(), ["pdu", "fence_scsi"][..count]);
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

    #[tokio::test]
    async fn a_method_is_tried_as_often_as_it_may_and_no_longer() {
        let tries = async |attempts, timeout: Option<u64>, is_left: bool| {
            let mut method = method("m", "false");
            method.attempts = attempts;
            method.timeout = timeout.map(Duration::from_secs);
            let asked = RefCell::new(Vec::new());
            let leave = async |progress: Progress| {
                asked.borrow_mut().push(progress.limit);
                is_left.then_some(()).ok_or_else(|| "not now".to_owned())
            };
            let level = course(Purpose::Victim, &[method]).levels.remove(0);
            let said = level
                .run("n2", leave, async |call, action| {
                    crate::run(&call, action).await
                })
                .await
                .unwrap_err();
            (asked.into_inner().len(), said)
        };
        let (count, said) = tries(2, None, true).await;
        assert!(
            count == 2 && said.starts_with("2 attempts failed, the last with: device d"),
            "{said}"
        );
        // The rest of the second is no more than the pause.
        assert_eq!(tries(9, Some(1), true).await.0, 1);
        assert_eq!(tries(9, None, false).await, (1, "not now".to_owned()));
    }

    #[tokio::test(start_paused = true)]
    async fn an_agent_has_no_more_time_than_its_method_and_what_comes_too_late_is_a_failure() {
        let agent = crate::run::tests::script("too-late", "exec sleep 1000");
        let mut method = method("m", agent.to_str().unwrap());
        let timeout = Duration::from_secs(100);
        method.timeout = Some(timeout);
        method.calls[0].0.timeout = 2 * timeout;
        let level = course(Purpose::Victim, &[method]).levels.remove(0);
        let limit = RefCell::new(Duration::ZERO);
        let leave = async |progress: Progress| {
            limit.replace(progress.limit);
            Ok(())
        };
        let said = level
            .run("n2", leave, async |call, action| {
                crate::run(&call, action).await
            })
            .await
            .unwrap_err();
        assert!(said.contains("killed"), "{said}");
        assert!(limit.into_inner() <= timeout);
    }
}

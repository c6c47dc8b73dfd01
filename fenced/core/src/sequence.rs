// SPDX-License-Identifier: GPL-2.0-only
//! The steps of one fencing operation: which agent runs next, and what its result means.
//!
//! A [`Sequence`] tries a node's methods in order, until one has succeeded and the node is silent.
//! Its driver carries out one [`Task`] at a time, and passes the [`Outcome`] back.
//!
//! ```text
//! each method:   attempt -- failed: pause, while attempts are left --> attempt --> probe
//! each attempt:  announce, off;  announce, off;  status until "off";  status until "off"
//! ```
//!
//! A status needs no announcement. That takes the total order, which stalls once a victim that was
//! a member is off. The "on" is not a step: see [`power`].

use crate::Instant;
use crate::NodeId;
use crate::Outcome;
use crate::node::Input;
use crate::plugs;
use crate::power;
use crate::power::Cut;
use crate::power::Switch;
use crate::victim::CutOff;
use crate::victim::Success;

/// The pause between two attempts of a method, for a device that was busy or has just restarted.
pub const RETRY_PAUSE_MS: u64 = 1000;

/// The shortest time worth starting an agent for.
const SHORTEST_MS: u64 = 100;

/// The pause between two reads of a status that is still "on".
const STATUS_PAUSE_MS: u64 = 1000;

const STILL_ON: &str = "the device still reports on after the off action; check that the plug \
                        belongs to the node, and that timeout_s suffices for the device";

const STILL_ALIVE: &str = "the agent reported success, but the node still answers heartbeats; \
                           check that the plug belongs to the node";

/// The part of a step in its method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Switches a power device off.
    PowerOff,
    /// Any other action that fences, or that is a condition for it.
    Fence,
    /// Reads the status until it is "off".
    Confirm,
    /// Switches on something other than power. It runs only after the node was seen to be off.
    Restore,
    /// Switches a power device on. This follows the fencing operation, whatever its result.
    PowerOn,
}

impl Role {
    /// Whether the node is fenced before this step, so that its result does not matter.
    #[must_use]
    pub fn is_after(self) -> bool {
        matches!(self, Self::Restore | Self::PowerOn)
    }
}

/// The state of a node after a method has succeeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The boot it was in has ended.
    Boot,
    /// The node is cut off from storage or network, and may run on.
    CutOff {
        /// It is unfenced when it joins the cluster in another boot, without an operator.
        unfences_at_start: bool,
    },
}

/// One run of an agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// Its part in the method.
    pub role: Role,
    /// The timeout of its device.
    pub timeout_ms: u64,
    /// The device, the agent and the action, for errors.
    pub label: String,
}

/// One way to fence a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Method {
    /// Its position among the node's methods in the configuration.
    pub index: u32,
    /// Its name in the configuration.
    pub name: String,
    /// What its success proves, or why it is skipped.
    pub end: Result<End, &'static str>,
    /// The steps of each attempt.
    pub steps: Vec<Step>,
    /// How often it is tried before the next method.
    pub attempts: u32,
    /// The limit for all attempts together, if there is one.
    pub timeout_ms: Option<u64>,
    /// Its "on" would resume a guest that is only suspended.
    pub may_resume: bool,
    /// Each [`Role::PowerOff`] has a [`Role::Confirm`].
    pub confirms_all_supplies: bool,
    /// It is the method of `[watchdog]`, which has no steps.
    pub is_watchdog: bool,
}

impl Method {
    fn count(&self, role: Role) -> usize {
        self.steps.iter().filter(|step| step.role == role).count()
    }

    /// The debt that a step begins, if it takes up to this long.
    fn cut(&self, step: &Step, limit_ms: u64) -> Option<Cut> {
        let is_owed = step.role == Role::PowerOff && self.count(Role::PowerOn) > 0;
        is_owed.then_some(Cut {
            limit_ms,
            may_resume: self.may_resume,
            is_transferable: self.count(Role::PowerOff) == 1 || self.confirms_all_supplies,
        })
    }
}

/// Names a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The [`Method::index`].
    pub method: u32,
    /// The position in [`Method::steps`].
    pub step: usize,
}

/// What the driver has to do next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Task {
    /// Have the domain announce an agent. A failure ends the operation.
    Announce {
        /// The agent's step.
        at: Position,
        /// Its longest time, with that of the status reads that follow it.
        limit_ms: u64,
    },
    /// Run an agent.
    Run {
        /// Its step.
        at: Position,
        /// The time after which it is killed.
        timeout_ms: u64,
    },
    /// Announce and run the method of `[watchdog]`, which has this index.
    Watchdog(u32),
    /// Ask cmand whether the node answers.
    Probe,
    /// Wait for this many milliseconds.
    Pause(u64),
    /// The operation is over. An error says what each method has said.
    Finish(Result<Done, String>),
}

/// The method that has fenced a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Done {
    /// Its name in the configuration.
    pub name: String,
    /// The result for the domain.
    pub success: Success,
    /// The errors of the methods before it.
    pub failures: Vec<String>,
}

/// What the driver has to pass on before it begins the next task.
#[derive(Debug)]
pub enum Notice {
    /// An input for the daemon's core.
    Input(Input),
    /// The method with this name has failed with this error.
    MethodFailed(String, String),
    /// The node is fenced, but a [`Role::Restore`] has failed with this error.
    NotRestored(String),
}

/// The task whose outcome is awaited.
#[derive(Debug, Clone, Copy)]
enum Stage {
    Start,
    Announcing { timeout_ms: u64, limit_ms: u64 },
    Running,
    Reading { deadline: Instant, was_on: bool },
    BetweenReads { deadline: Instant },
    BetweenAttempts,
    Watchdog,
    Probing,
}

/// The progress of one fencing operation.
#[derive(Debug)]
pub struct Sequence {
    node: NodeId,
    methods: Vec<Method>,
    /// The position of the current method in `methods`.
    current: usize,
    /// When the first attempt of that method began.
    began_at: Instant,
    /// The number of the current attempt, from 1.
    attempt: u32,
    step: usize,
    /// An "off" of this attempt has switched nothing, because its device was off already.
    found_off: bool,
    stage: Stage,
    failures: Vec<String>,
    notices: Vec<Notice>,
}

impl Sequence {
    /// An operation with methods that [`Node::arrange`](crate::Node::arrange) has ordered.
    #[must_use]
    pub fn new(node: NodeId, methods: Vec<Method>) -> Self {
        Self {
            node,
            methods,
            current: 0,
            began_at: Instant::default(),
            attempt: 1,
            step: 0,
            found_off: false,
            stage: Stage::Start,
            failures: Vec::new(),
            notices: Vec::new(),
        }
    }

    /// Takes the outcome of the last task, which does not matter at the start or after a pause.
    pub fn advance(&mut self, now: Instant, outcome: Outcome) -> (Vec<Notice>, Task) {
        let task = self.next_task(now, outcome);
        (std::mem::take(&mut self.notices), task)
    }

    fn next_task(&mut self, now: Instant, outcome: Outcome) -> Task {
        match (self.stage, outcome) {
            (Stage::Start, _) => self.begin_method(now),
            (Stage::BetweenAttempts, _) => self.begin_attempt(now),
            (Stage::Announcing { .. }, Outcome::Failure(why)) => Task::Finish(Err(why)),
            (
                Stage::Announcing {
                    timeout_ms,
                    limit_ms,
                },
                _,
            ) => self.run(timeout_ms, limit_ms),
            (Stage::Running, Outcome::Success) => self.next_step(now),
            (Stage::Running, Outcome::Off) => {
                self.found_off |= self.method().steps[self.step].role == Role::PowerOff;
                self.next_step(now)
            }
            (Stage::Reading { .. }, Outcome::Off) => self.next_step(now),
            // A device may accept the "off", and act later.
            (Stage::Reading { deadline, .. }, Outcome::Success) => {
                self.stage = Stage::BetweenReads { deadline };
                Task::Pause(STATUS_PAUSE_MS.min(deadline.since(now)))
            }
            (Stage::BetweenReads { deadline }, _) => self.read(now, deadline, true),
            // The last read had only the rest of the time.
            (Stage::Reading { deadline, was_on }, Outcome::Failure(_))
                if was_on && now >= deadline =>
            {
                self.fail_step(now, STILL_ON)
            }
            (Stage::Running | Stage::Reading { .. }, Outcome::Failure(why)) => {
                self.fail_step(now, &why)
            }
            (Stage::Watchdog, Outcome::Failure(why)) => self.fail_method(now, why),
            (Stage::Watchdog, _) => self.probe(),
            (Stage::Probing, outcome) => self.conclude(now, outcome),
        }
    }

    fn method(&self) -> &Method {
        &self.methods[self.current]
    }

    fn position(&self) -> Position {
        Position {
            method: self.method().index,
            step: self.step,
        }
    }

    fn switch(&self) -> Switch {
        Switch {
            node: self.node,
            method: self.method().name.clone(),
        }
    }

    /// The time that the current method has left.
    fn left_ms(&self, now: Instant) -> u64 {
        match self.method().timeout_ms {
            Some(timeout_ms) => timeout_ms.saturating_sub(now.since(self.began_at)),
            None => u64::MAX,
        }
    }

    fn begin_method(&mut self, now: Instant) -> Task {
        while let Some(Method {
            name,
            end: Err(why),
            ..
        }) = self.methods.get(self.current)
        {
            self.failures.push(format!("method {name}: {why}"));
            self.current += 1;
        }
        let Some(method) = self.methods.get(self.current) else {
            return Task::Finish(Err(self.failures.join("; ")));
        };
        if method.is_watchdog {
            self.stage = Stage::Watchdog;
            return Task::Watchdog(method.index);
        }
        self.began_at = now;
        self.attempt = 1;
        self.begin_attempt(now)
    }

    fn begin_attempt(&mut self, now: Instant) -> Task {
        self.step = 0;
        self.found_off = false;
        self.begin_step(now)
    }

    fn next_step(&mut self, now: Instant) -> Task {
        self.step += 1;
        self.begin_step(now)
    }

    fn begin_step(&mut self, now: Instant) -> Task {
        let left_ms = self.left_ms(now);
        let Some((step, following)) = self.method().steps[self.step..].split_first() else {
            return self.end_steps();
        };
        let timeout_ms = match step.role {
            Role::PowerOn => return self.next_step(now),
            Role::Restore => step.timeout_ms,
            Role::PowerOff | Role::Fence | Role::Confirm => step.timeout_ms.min(left_ms),
        };
        if timeout_ms < SHORTEST_MS {
            let seconds = self.method().timeout_ms.unwrap_or(0) / 1000;
            return self.fail_attempt(now, format!("the method timed out after {seconds} s"));
        }
        if step.role == Role::Confirm {
            return self.read(now, now.after(timeout_ms), false);
        }
        let reads = following
            .iter()
            .take_while(|step| step.role == Role::Confirm);
        let reading_ms: u64 = reads.map(|step| step.timeout_ms).sum();
        let limit_ms = timeout_ms + reading_ms.min(left_ms.saturating_sub(timeout_ms));
        self.stage = Stage::Announcing {
            timeout_ms,
            limit_ms,
        };
        Task::Announce {
            at: self.position(),
            limit_ms,
        }
    }

    fn run(&mut self, timeout_ms: u64, limit_ms: u64) -> Task {
        let method = self.method();
        if let Some(cut) = method.cut(&method.steps[self.step], limit_ms) {
            self.tell(Input::Power(power::Input::SwitchingOff(self.switch(), cut)));
        }
        self.stage = Stage::Running;
        Task::Run {
            at: self.position(),
            timeout_ms,
        }
    }

    fn read(&mut self, now: Instant, deadline: Instant, was_on: bool) -> Task {
        let timeout_ms = deadline.since(now);
        if timeout_ms < SHORTEST_MS {
            return self.fail_step(now, STILL_ON);
        }
        self.stage = Stage::Reading { deadline, was_on };
        Task::Run {
            at: self.position(),
            timeout_ms,
        }
    }

    fn fail_step(&mut self, now: Instant, why: &str) -> Task {
        let step = &self.method().steps[self.step];
        let why = format!("{}: {why}", step.label);
        if step.role.is_after() {
            self.notices.push(Notice::NotRestored(why));
            return self.next_step(now);
        }
        self.fail_attempt(now, why)
    }

    fn fail_attempt(&mut self, now: Instant, why: String) -> Task {
        let has_time = self.left_ms(now) >= RETRY_PAUSE_MS + SHORTEST_MS;
        if self.attempt < self.method().attempts && has_time {
            self.attempt += 1;
            self.stage = Stage::BetweenAttempts;
            return Task::Pause(RETRY_PAUSE_MS);
        }
        let why = match self.attempt {
            1 => why,
            count => format!("{count} attempts failed, the last with: {why}"),
        };
        self.fail_method(now, why)
    }

    fn fail_method(&mut self, now: Instant, why: String) -> Task {
        let name = self.method().name.clone();
        self.failures.push(format!("method {name}: {why}"));
        self.notices.push(Notice::MethodFailed(name, why));
        self.current += 1;
        self.begin_method(now)
    }

    /// All agents of an attempt have succeeded.
    fn end_steps(&mut self) -> Task {
        if let Ok(End::CutOff { unfences_at_start }) = self.method().end {
            let cut_off = if unfences_at_start {
                CutOff::Unfenced
            } else {
                CutOff::Fenced
            };
            return self.succeed(Some(cut_off));
        }
        let switch = self.switch();
        let found_off = self.found_off;
        self.tell(Input::Plug(plugs::Input::Succeeded { switch, found_off }));
        self.probe()
    }

    fn probe(&mut self) -> Task {
        self.stage = Stage::Probing;
        Task::Probe
    }

    fn conclude(&mut self, now: Instant, probe: Outcome) -> Task {
        if probe == Outcome::Success && !self.method().is_watchdog {
            self.tell(Input::Refuted(self.node, self.method().index));
        }
        // This also restores the power of a machine behind a wrong plug.
        if self.method().count(Role::PowerOn) > 0 {
            let confirmation = if self.found_off {
                power::Input::FoundOff(self.switch())
            } else {
                power::Input::Off(self.switch())
            };
            self.tell(Input::Power(confirmation));
        }
        match probe {
            Outcome::Off => self.succeed(None),
            Outcome::Success => self.fail_method(now, STILL_ALIVE.to_owned()),
            Outcome::Failure(why) => self.fail_method(now, why),
        }
    }

    fn succeed(&mut self, cut_off: Option<CutOff>) -> Task {
        let method = self.method().index;
        Task::Finish(Ok(Done {
            name: self.method().name.clone(),
            success: Success { method, cut_off },
            failures: std::mem::take(&mut self.failures),
        }))
    }

    fn tell(&mut self, input: Input) {
        self.notices.push(Notice::Input(input));
    }
}

#[cfg(test)]
mod tests;

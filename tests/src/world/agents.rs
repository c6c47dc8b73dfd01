// SPDX-License-Identifier: GPL-2.0-only
//! Fence agents and their devices.

use fenced_core::NodeId;
use fenced_core::Success;
use fenced_core::node::Input;
use fenced_core::victim::CutOff;

use super::Event;
use super::World;
use super::machine::Lie;
use super::machine::Mount;
use super::process::Line;
use super::process::Process;
use super::process::Who;
use super::trace;
use crate::Feature;
use crate::Mistake;
use crate::Violation;

/// How long a fence agent takes at most, ms.
pub(super) const AGENT_MS: u64 = 3_000;

/// How long an agent waits for its device in a run with an outage, ms.
const CONNECT_MS: u64 = 4_000;

/// How long the end of an agent may take to be heard of, ms.
const AFTER_MS: u64 = 2_000;

impl World {
    /// How long an agent waits for a device that does not answer, ms.
    pub(super) fn connect_ms(&self) -> u64 {
        if self.plan.has(Feature::DeviceOutage) {
            CONNECT_MS
        } else {
            0
        }
    }

    /// A run asks whether it may start its agent.
    pub(super) fn announce_agent(
        &mut self,
        node: u32,
        own: Process,
        victim: NodeId,
        run: u64,
    ) -> Result<(), Violation> {
        let limit_ms = self.connect_ms() + AGENT_MS + self.plan.agent_ms + AFTER_MS;
        let limit_ms = limit_ms.max(self.watchdog_limit_ms(node, victim)?);
        let ready = Input::AgentReady {
            node: victim,
            run,
            limit_ms,
            step: String::new(),
        };
        self.say_to(node, own, own, Line::Fenced(ready));
        Ok(())
    }

    /// An agent is started; it acts after a while, and says so later.
    pub(super) fn run_agent(&mut self, node: u32, victim: u32, run: u64) {
        let Some((_, process)) = self.running(node, Who::Fenced) else {
            return;
        };
        let act_ms = self.random.within(10, AGENT_MS);
        // The agent may take a long time to verify its action.
        let say_ms = act_ms + self.random.within(0, self.plan.agent_ms);
        let reached = self.wait_for_device(self.connect_ms());
        let say_ms = reached.map_or_else(|after_ms| after_ms, |wait_ms| wait_ms + say_ms);
        let fails = !self.healed && self.random.percent(self.plan.agent_fails_percent);
        let fails = fails || reached.is_err();
        trace!(
            self,
            "node {node}: an agent runs against node {victim}, fails: {fails}"
        );
        let boot = self.machine(node).boot;
        let lies = !fails && self.lies_about(node, victim);
        let lies_in_tie = !fails && self.lies_in_tie(node, victim);
        let cuts_off = !fails && !lies && !lies_in_tie && self.cuts_off(node, victim);
        self.machine(victim).is_spared |= lies || lies_in_tie || cuts_off;
        let cut_off = match self.plan.has(Feature::Unfencing) {
            true => CutOff::Unfenced,
            false => CutOff::Fenced,
        };
        if lies_in_tie {
            trace!(self, "node {node}: the agent lies in the tie");
        } else if cuts_off {
            trace!(self, "node {node}: the agent cuts off node {victim}");
        } else if lies {
            trace!(self, "node {node}: the agent lies about node {victim}");
            self.machine(victim).lie = Lie::Told;
        } else if !fails && self.mistake != Some(Mistake::AgentLies) {
            match reached.unwrap_or(0) {
                0 => self.request_reset(node, victim, act_ms),
                wait_ms => {
                    let connects = Event::AgentConnects {
                        node,
                        boot,
                        victim,
                        act_ms,
                    };
                    self.after(wait_ms, connects);
                }
            }
        }
        self.after(
            say_ms,
            Event::AgentSays {
                node,
                process,
                victim,
                run,
                success: (!fails).then_some(Success {
                    method: 0,
                    cut_off: cuts_off.then_some(cut_off),
                }),
                is_lie: lies,
            },
        );
    }

    /// Whether an agent lies about a victim. It never does about one that holds something: no
    /// daemon can see through that while the victim is silent.
    fn lies_about(&mut self, node: u32, victim: u32) -> bool {
        let percent = self.plan.agent_lies_percent;
        self.is_idle(node, victim) && self.random.percent(percent)
    }

    /// Whether an agent cuts a victim off from storage and leaves it its power.
    fn cuts_off(&mut self, node: u32, victim: u32) -> bool {
        let percent = self.plan.cut_off_percent;
        self.is_idle(node, victim) && self.random.percent(percent)
    }

    /// Whether a machine has power and holds nothing, nor will in the incarnation that failed,
    /// while things go wrong.
    fn is_idle(&mut self, node: u32, victim: u32) -> bool {
        let machine = self.machine(node);
        let fenced = machine.fenced.as_ref();
        let failed = fenced.and_then(|fenced| {
            let mut victims = fenced.core.domain().victims();
            victims.find(|(other, _)| other.0 == victim)?.1.incarnation
        });
        let member = machine
            .cmand
            .as_ref()
            .and_then(|cmand| cmand.incarnation_of(victim));
        if member.is_some() && member == failed {
            return false;
        }
        !self.healed && self.machine(victim).up && self.holds_nothing(victim)
    }

    /// Whether a machine has neither a lock nor a lockspace.
    pub(super) fn holds_nothing(&self, node: u32) -> bool {
        let machine = &self.machines[&node];
        let is_out = machine.kernel.space.is_none() && machine.mount == Mount::Out;
        is_out && self.truth.of_node(node).next().is_none()
    }

    /// A device resets a machine, whatever that does by then, and even if the sender is dead.
    pub(super) fn agent_acts(&mut self, node: u32, victim: u32) -> Result<(), Violation> {
        trace!(self, "node {victim} is reset by an agent of node {node}");
        self.check_one_survives(victim)?;
        self.single_fault.note_agent(victim);
        self.summary.fenced += 1;
        self.power_off(victim);
        let pause = self.random.within(500, 5_000) + self.plan.off_ms;
        self.after(pause, Event::Boot { node: victim });
        Ok(())
    }

    pub(super) fn agent_says(
        &mut self,
        node: u32,
        process: u64,
        victim: u32,
        run: u64,
        success: Option<Success>,
    ) -> Result<(), Violation> {
        if self.running(node, Who::Fenced) != Some((Who::Fenced, process)) {
            return Ok(());
        }
        let at = self.now_ms / 1_000;
        let result = success.ok_or_else(|| "the agent failed".to_owned());
        let fenced = Input::Fenced {
            node: NodeId(victim),
            run,
            result,
            at,
        };
        self.feed_fenced(node, fenced)
    }
}

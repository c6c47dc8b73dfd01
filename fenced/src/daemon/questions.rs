// SPDX-License-Identifier: GPL-2.0-only
//! Operators' queries: status, plan, reason and history.

use std::time::Duration;

use fence_agent::Course;
use fence_agent::End;
use fence_agent::Level;
use fence_agent::Purpose;
use fenced_client::Past;
use fenced_client::Plan;
use fenced_client::PlannedMethod;
use fenced_client::PlannedStep;
use fenced_client::SwitchedOff;
use fenced_client::UNAGREED;
use fenced_client::Wait;
use fenced_client::Why;
use fenced_client::WrongPlug;
use fenced_core::NodeId;
use fenced_core::domain::commands::Undelivered;
use fenced_core::node::order::REFUTED;
use fenced_core::node::order::WRONG_PLUG;
use fenced_core::past::Entry;
use watchdog_core::Terms;

use super::Daemon;
use crate::queries::QUERY_LIMIT;
use crate::report;

impl Daemon {
    pub(super) fn status(&self) -> fenced_client::Status {
        let (domain, names) = (self.node.domain(), &self.settings.domain.names);
        let mut status = report::status(domain, names, self.journal.last_failure());
        (status.doing, status.devices) = (self.doing(None), self.devices.all());
        self.update_reservation_devices(&mut status.devices);
        status.complaints = Vec::from_iter(self.settings.plan.errors().map(ToString::to_string));
        let unfenceable = names
            .iter()
            .filter(|(node, _)| !self.settings.plan.can_fence(**node));
        status.unfenceable = unfenceable.map(|(_, name)| name.clone()).collect();
        status.switched_off = self.switched_off();
        let wrong_plugs = self.node.wrong_plugs().map(|switch| WrongPlug {
            name: self.settings.name_or_id(switch.node),
            method: switch.method.clone(),
        });
        status.wrong_plugs = wrong_plugs.collect();
        status.last_failed = self.journal.last_failed();
        if self.node.awaits_unfencing() && !status.last_failure.is_empty() {
            let text = "this node is not unfenced yet; see `fence_tool ls`";
            status.complaints.push(text.to_owned());
        }
        status
    }

    fn switched_off(&self) -> Vec<SwitchedOff> {
        let all = self.node.switched_off();
        all.map(|(switch, failure)| SwitchedOff {
            name: self.settings.name_or_id(switch.node),
            method: switch.method.clone(),
            failure: failure.to_owned(),
        })
        .collect()
    }

    /// The steps of this daemon's operations against one node, or against all.
    fn doing(&self, only: Option<NodeId>) -> String {
        let steps = self.agents.operations.steps();
        let steps = steps.filter(|(node, _)| only.is_none_or(|it| it == *node));
        let texts = steps.map(|(node, it)| format!("{}: {}", self.name(node), report::doing(it)));
        Vec::from_iter(texts).join("; ")
    }

    /// What the fencing of a node waits for, and the most milliseconds left, if that is known.
    fn wait_of(&self, node: NodeId) -> (fenced_core::Wait, Option<u64>) {
        let (domain, now) = (self.node.domain(), self.now());
        let local = self
            .agents
            .operations
            .wait(node)
            .map(|(wait, left)| (wait, now.after(ms(left))));
        match local.or_else(|| domain.timed_wait(node)) {
            Some((wait, end)) if end > now => (wait, Some(end.since(now))),
            Some(_) | None => (domain.wait(), None),
        }
    }

    pub(super) fn history(&self) -> Vec<Past> {
        let past = self.node.domain().past();
        past.map(|entry| self.past(entry)).collect()
    }

    /// The course of the next run against a node.
    fn course(&self, node: NodeId) -> Course {
        let is_in_tie = self.node.domain().is_in_tie(node);
        let purpose = if is_in_tie {
            Purpose::Tie
        } else {
            Purpose::Victim
        };
        self.usable_course(purpose, node)
    }

    /// `armed` has the watchdog terms of the node, if they are known.
    pub(super) fn plan(&self, node: NodeId, armed: Option<Terms>) -> Plan {
        let mut course = self.course(node);
        for terms in course.levels.iter_mut().flat_map(|it| &mut it.watchdog) {
            *terms = armed.unwrap_or(*terms);
        }
        let planned = |level| planned(level, armed.is_some());
        let delay_ms = self.settings.domain.post_fail_delay_ms;
        Plan {
            node,
            name: self.name(node).to_owned(),
            delay_ms: delay_ms.saturating_add(ms(course.delay.least)),
            delay_max_ms: delay_ms.saturating_add(ms(course.delay.most)),
            limit_ms: delay_ms.saturating_add(ms(course.limit(QUERY_LIMIT))),
            methods: course.levels.iter().map(planned).collect(),
        }
    }

    pub(super) fn why(&self, node: NodeId) -> Why {
        let domain = self.node.domain();
        let now = self.now();
        let victim = domain.victims().find(|(victim, _)| *victim == node);
        let tie = domain.tie().filter(|(silent, _)| *silent == node);
        let reason = match (victim, tie) {
            (Some((_, victim)), _) => victim.reason.to_string(),
            (None, Some(_)) => {
                "unreachable, and this node is inquorate until it is fenced".to_owned()
            }
            (None, None) => String::new(),
        };
        let effort = domain.effort(node).cloned();
        let is_run_here = tie.is_some() || domain.fencing().any(|victim| victim == node);
        let by = match effort.as_ref().and_then(|effort| effort.by) {
            _ if is_run_here => Some(self.settings.domain.node),
            Some(by) => Some(by),
            None => domain.master().filter(|_| victim.is_some()),
        };
        let is_own = |entry: &&Entry| entry.node == node && self.is_of_present_node(entry);
        let last = domain.past().filter(is_own).last();
        let mut doing = effort
            .as_ref()
            .map_or("", |effort| &effort.doing)
            .to_owned();
        let mut failure = effort
            .as_ref()
            .map_or("", |effort| &effort.failure)
            .to_owned();
        if tie.is_some() {
            // Nobody else hears of it, and it is all that this daemon does.
            doing = self.doing(Some(node));
            failure = self.journal.last_failure().to_owned();
        }
        let (wait, wait_ms) = self.wait_of(node);
        let why = Why {
            node,
            name: self.name(node).to_owned(),
            victim: victim.is_some() || tie.is_some(),
            reason,
            since_ms: effort.map_or(0, |effort| now.since(effort.since)),
            member: domain.cluster_members().any(|member| member == node),
            cut_off: domain.is_cut_off(node),
            wait: report::wait(wait),
            wait_ms,
            tie: tie.map(|(_, wait)| report::tie_wait(wait)),
            by: by.map_or_else(String::new, |by| self.name(by).to_owned()),
            doing,
            failure,
            next_ms: domain.due(node).map(|due| due.since(now)),
            unagreed: false,
            methods: self.tried(node),
            last: last.map(|entry| self.past(entry)),
        };
        match self.node.undelivered(node) {
            Some(Undelivered::Accusation(reason)) if !why.victim => Why {
                victim: true,
                reason: reason.clone(),
                wait: Wait::Quorum,
                doing: format!("{UNAGREED} the request to fence it"),
                unagreed: true,
                ..why
            },
            Some(Undelivered::Acknowledgement) if why.victim => Why {
                doing: format!("{UNAGREED} an operator's acknowledgement"),
                unagreed: true,
                ..why
            },
            Some(_) | None => why,
        }
    }

    /// Names of the methods that the next run tries.
    fn tried(&self, node: NodeId) -> Vec<String> {
        let levels = self.course(node).levels.into_iter();
        let levels = levels.filter(|level| matches!(level.end, Ok(_) | Err(REFUTED | WRONG_PLUG)));
        levels.map(|level| level.name).collect()
    }

    /// Whether an entry's id has not gone to another node since.
    fn is_of_present_node(&self, entry: &Entry) -> bool {
        let name = entry.name.as_deref();
        name.is_none_or(|name| name == self.name(entry.node))
    }

    fn past(&self, entry: &Entry) -> Past {
        let record = &entry.record;
        let name = |stored: &Option<String>, node| {
            let stored = stored.clone();
            stored.unwrap_or_else(|| self.settings.name_or_id(node))
        };
        let method = record.method.filter(|_| self.is_of_present_node(entry));
        Past {
            node: entry.node,
            name: name(&entry.name, entry.node),
            reason: entry.reason.to_string(),
            how: report::how(record.how),
            by: name(&entry.by_name, record.by),
            method: self.settings.plan.method_name(entry.node, method),
            at: record.at,
            took_ms: record.took_ms,
            view: record.place.view,
            cut_off: record.cut_off.is_some(),
            refuted: entry.is_refuted,
        }
    }
}

fn ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn planned(level: &Level, is_armed: bool) -> PlannedMethod {
    let caveat = if is_armed {
        ""
    } else {
        "; at least, because the node's driver is not known"
    };
    let steps = level.steps.iter().map(|step| PlannedStep {
        device: step.call.device.clone(),
        agent: step.call.agent.clone(),
        action: step.action.name().to_owned(),
        limit_ms: ms(step.call.timeout),
        after: step.role.is_after(),
    });
    PlannedMethod {
        name: level.name.clone(),
        attempts: level.attempts,
        limit_ms: ms(level.limit()),
        ends_boot: level.end == Ok(End::Boot),
        refused: level.end.err().unwrap_or_default().to_owned(),
        steps: steps.collect(),
        wait: level.watchdog.map(|terms| format!("{terms}{caveat}")),
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! A method: what is done with several devices to fence one node.
//!
//! A power method switches all its devices off. The node is then fenced, and is switched on again
//! later. A plain `reboot` would wait for a machine that cannot power on, and would let a node run
//! on its second supply.
//!
//! The `off` of a method's only device is believed: the stock agents read the status themselves,
//! and a second run would fail on a slow login, or on a guest that its manager has restarted.
//! Several devices report their status after the last `off`, because the first may be on again by
//! then.
//!
//! A node that is only cut off from its storage may run on. Nothing switches that on again before
//! somebody has seen to the node, whatever the configuration asks for.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::End;
use crate::Role;
use crate::kind::Kind;
use crate::metadata::Metadata;
use crate::run::AgentCall;
use crate::stock;
use crate::target;
use cluster_rt::config::Action;

/// Why a method is no use.
pub(crate) const NOTHING: &str = "its agents do not fence a node by themselves";

/// The bounds of a random delay.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Delay {
    /// Shortest delay.
    pub least: Duration,
    /// Longest delay; equal to `least` for a fixed delay.
    pub most: Duration,
}

impl Delay {
    /// The delay that a random number selects.
    #[must_use]
    pub fn at(self, random: u64) -> Duration {
        let span = self.most.saturating_sub(self.least).as_millis();
        let more = u128::from(random) % (span + 1);
        let more = u64::try_from(more).map_or(Duration::ZERO, Duration::from_millis);
        self.least + more
    }
}

/// One run of an agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// The agent and its options.
    pub call: AgentCall,
    /// The action requested of the agent.
    pub action: Action,
    /// Its part in the method.
    pub role: Role,
}

/// A way to fence a node: calls of agents, each with what the configuration asks of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Method {
    /// Its name, for messages.
    pub name: String,
    /// Its calls in the order of the configuration, each with its action; none: the agent's default
    /// ([`Metadata::default_action`]).
    pub calls: Vec<(AgentCall, Option<Action>)>,
    /// How often it is tried before the next method is.
    pub attempts: u32,
    /// How long all attempts together may take until the node is fenced; none: as long as their
    /// agents may.
    pub timeout: Option<Duration>,
    /// Wait so long before the first run that begins with it.
    pub delay: Delay,
}

impl Method {
    /// The runs of this method in their order. `known`: the agents' metadata, by name; an agent
    /// that is not in it is taken to know off, on and reboot and nothing else.
    #[must_use]
    pub fn steps(&self, known: &BTreeMap<String, Metadata>) -> Vec<Step> {
        let actions = self.actions(known);
        match (&self.calls[..], &actions[..]) {
            ([(call, configured)], &[action]) => {
                steps_of_one(call, action, configured.is_some(), known)
            }
            _ => self.steps_of_several(&actions, known),
        }
    }

    fn steps_of_several(
        &self,
        actions: &[Action],
        known: &BTreeMap<String, Metadata>,
    ) -> Vec<Step> {
        let calls_with = |wanted: Action| {
            let calls = self.calls.iter().zip(actions);
            calls
                .filter(move |(_, action)| [wanted, Action::Reboot].contains(action))
                .map(|((call, _), _)| (call, kind(call, known)))
        };
        let mut steps = Vec::new();
        for (call, kind) in calls_with(Action::Off) {
            let role = if kind == Kind::Power {
                Role::PowerOff
            } else {
                Role::Fence
            };
            steps.push(step(call, Action::Off, role));
        }
        // Another node may switch the devices on, once the first `off` has timed out. If a later
        // device acts late, only a status of the first one after its own shows that both were off.
        for (call, kind) in calls_with(Action::Off).rev() {
            if matches!(kind, Kind::Power | Kind::Fabric) && has_status(call, known) {
                steps.push(step(call, Action::Status, Role::Confirm));
            }
        }
        for (call, kind) in calls_with(Action::On) {
            let stays_off = kind == Kind::Fabric && self.cuts_off_only(known);
            if kind != Kind::Power && !stays_off {
                steps.push(step(call, Action::On, Role::Restore));
            }
        }
        for (call, kind) in calls_with(Action::On) {
            if kind == Kind::Power {
                steps.push(step(call, Action::On, Role::PowerOn));
            }
        }
        steps
    }

    /// Why the method's steps are not the usual ones, or a setting of it has no effect.
    pub(crate) fn warning(&self, known: &BTreeMap<String, Metadata>) -> Option<&'static str> {
        let [(call, configured)] = &self.calls[..] else {
            let is_harmed = |(call, _): &(AgentCall, _)| {
                let agent = known.get(&call.agent);
                agent.is_some_and(|agent| stock::needs_reboot(&call.agent, agent))
            };
            if self.calls.iter().any(is_harmed) {
                return Some(
                    "a method with several devices switches off and on, and one agent's off is \
                     graceful or can delete the guest; give that device a method of its own",
                );
            }
            // Not every controller can be told by its agent. Outlets come in pairs.
            let steps = self.steps(known);
            let switches = steps.iter().filter(|it| it.role == Role::PowerOff).count();
            return (switches > 1 && switches % 2 == 1).then_some(
                "it has an odd number of power devices; if one is the node's controller, that \
                 cannot answer once the outlets are off, and needs a method of its own",
            );
        };
        let agent = known.get(&call.agent)?;
        if kind(call, known) != Kind::Power || stock::needs_reboot(&call.agent, agent) {
            return None;
        }
        let wants_cycle = call
            .options
            .open("method")
            .is_some_and(|method| method.eq_ignore_ascii_case("cycle"));
        match configured {
            Some(Action::Reboot) if wants_cycle && agent.can_confirm_off() => Some(
                "with method = \"cycle\", the agent can report success while the node still runs; \
                 remove that option",
            ),
            Some(Action::Reboot) if agent.can_confirm_off() => Some(
                "with action = \"reboot\", recovery waits until the node is on again; remove that \
                 key unless the agent's off is graceful or destroys something",
            ),
            None if wants_cycle && agent.can_confirm_off() => Some(
                "method = \"cycle\" has no effect, because fenced switches off and on; remove it",
            ),
            None if !agent.can_confirm_off() => Some(
                "the agent lacks off, status or on, so its reboot is believed without a status",
            ),
            Some(_) | None => None,
        }
    }

    /// The action requested of each call: from the configuration, or the agent's default.
    fn asked(&self, known: &BTreeMap<String, Metadata>) -> Vec<Action> {
        let asked = self.calls.iter().map(|(call, action)| {
            let agent = known.get(&call.agent);
            let default = || match kind(call, known) {
                Kind::Crash | Kind::Fabric => Action::Off,
                Kind::Power | Kind::Auxiliary => {
                    agent.map_or(Action::Reboot, Metadata::default_action)
                }
            };
            action.unwrap_or_else(default)
        });
        asked.collect()
    }

    /// Whether nothing here ends the boot of the node.
    fn cuts_off_only(&self, known: &BTreeMap<String, Metadata>) -> bool {
        let mut calls = self.calls.iter().zip(self.asked(known));
        calls.all(|((call, _), action)| {
            action == Action::On || ![Kind::Power, Kind::Crash].contains(&kind(call, known))
        })
    }

    /// The action that each call performs on the node.
    fn actions(&self, known: &BTreeMap<String, Metadata>) -> Vec<Action> {
        let mut actions = self.asked(known);
        if self.cuts_off_only(known) {
            let calls = self.calls.iter().zip(&mut actions);
            let fabric = calls.filter(|((call, _), _)| kind(call, known) == Kind::Fabric);
            let reboots = fabric.filter(|(_, action)| **action == Action::Reboot);
            reboots.for_each(|(_, action)| *action = Action::Off);
        }
        actions
    }

    /// Calls that would undo the node's fabric fencing.
    fn undoing(
        &self,
        known: &BTreeMap<String, Metadata>,
    ) -> impl Iterator<Item = (&AgentCall, Action)> {
        let is_meant = self.cuts_off_only(known);
        let calls = self.calls.iter().zip(self.asked(known));
        let calls = calls.filter(move |(_, action)| is_meant && *action != Action::Off);
        let calls = calls.map(|((call, _), action)| (call, action));
        calls.filter(|(call, _)| kind(call, known) == Kind::Fabric)
    }

    /// The problems with this method, as far as the agents' metadata tells, one line each.
    #[must_use]
    pub fn complaints(&self, known: &BTreeMap<String, Metadata>) -> Vec<String> {
        let mut found = Vec::new();
        if self.end(known).is_none() {
            let name = &self.name;
            found.push(format!(
                "method {name}: {NOTHING}; add a power or fabric fence device"
            ));
        }
        for (AgentCall { device, agent, .. }, action) in self.undoing(known) {
            let name = &self.name;
            found.push(format!(
                "method {name}: device {device}: agent {agent} is a fabric agent that leaves \
                 the node running, so {action} would let the node write again; set action to off"
            ));
        }
        for step in self.steps(known) {
            let call = &step.call;
            if let Some(metadata) = known.get(&call.agent)
                && !metadata.knows(step.action)
            {
                let (name, action) = (&self.name, step.action);
                let AgentCall { device, agent, .. } = call;
                let known = metadata.fencing_actions();
                found.push(format!(
                    "method {name}: device {device}: agent {agent} does not support the action \
                     {action}; set action to {known}"
                ));
            }
        }
        found.extend(self.controller_beside_outlet(known));
        for (call, _) in &self.calls {
            let metadata = known.get(&call.agent);
            let mut complaints =
                metadata.map_or_else(Vec::new, |agent| agent.complaints(&call.options));
            complaints.extend(metadata.and_then(|agent| target::missing(call, agent)));
            if stock::needs_sbd(&call.agent) {
                complaints.push(format!(
                    "agent {} relies on the sbd service, which fenced does not monitor, and \
                     can report success while the node runs; use power or fabric fencing",
                    call.agent
                ));
            }
            found.extend(complaints.into_iter().map(|complaint| {
                let (method, device) = (&self.name, &call.device);
                format!("method {method}: device {device}: {complaint}")
            }));
        }
        found
    }

    /// A controller that loses its power can neither report "off" nor switch the node on again.
    fn controller_beside_outlet(&self, known: &BTreeMap<String, Metadata>) -> Option<String> {
        let is_controller = |call: &&AgentCall| {
            let agent = known.get(&call.agent);
            agent.is_some_and(|agent| target::controls_one_machine(call, agent))
        };
        let supplies = self.supplies(known);
        let (controllers, outlets): (Vec<_>, Vec<_>) = supplies.iter().partition(is_controller);
        let controller = &controllers.first()?.device;
        let outlet = &outlets.first()?.device;
        Some(format!(
            "method {}: device {controller} is the node's controller, and would lose its power \
             with device {outlet}; give the controller a method of its own",
            self.name
        ))
    }

    /// The calls of the power devices that the method switches off or reboots.
    pub(crate) fn supplies(&self, known: &BTreeMap<String, Metadata>) -> Vec<AgentCall> {
        let calls = self.calls.iter().zip(self.actions(known));
        calls
            .filter(|((call, _), action)| *action != Action::On && kind(call, known) == Kind::Power)
            .map(|((call, _), _)| call.clone())
            .collect()
    }

    /// The guaranteed state of the node when this method has succeeded; none: no guarantee.
    #[must_use]
    pub fn end(&self, known: &BTreeMap<String, Metadata>) -> Option<End> {
        let calls = self.calls.iter().zip(self.actions(known));
        let fencing = calls.filter(|(_, action)| [Action::Off, Action::Reboot].contains(action));
        let kinds: Vec<Kind> = fencing.map(|((call, _), _)| kind(call, known)).collect();
        let has = |kind| kinds.contains(&kind);
        if has(Kind::Power) || has(Kind::Crash) {
            Some(End::Boot)
        } else if has(Kind::Fabric) {
            Some(End::CutOff {
                unfences_at_start: self.unfences_at_start(known),
            })
        } else {
            None
        }
    }

    /// The same, if the method works after any kind of failure. One that waits for a crash dump
    /// does not.
    #[must_use]
    pub fn coverage(&self, known: &BTreeMap<String, Metadata>) -> Option<End> {
        let needs_crash = self
            .calls
            .iter()
            .any(|(call, _)| kind(call, known) == Kind::Crash);
        self.end(known).filter(|_| !needs_crash)
    }

    /// Whether the node is switched on again when it joins the cluster in another boot: every
    /// device that cuts it off sees to that.
    fn unfences_at_start(&self, known: &BTreeMap<String, Metadata>) -> bool {
        let calls = self.calls.iter().zip(self.actions(known));
        let calls = calls.filter(|(_, action)| *action == Action::Off);
        let mut fabric = calls.filter(|((call, _), _)| kind(call, known) == Kind::Fabric);
        fabric.all(|((call, _), _)| {
            let agent = known.get(&call.agent);
            agent.is_some_and(Metadata::unfences_at_start)
        })
    }

    /// Calls that cut the node off and leave it its power.
    fn fabric<'a>(
        &'a self,
        known: &'a BTreeMap<String, Metadata>,
    ) -> impl Iterator<Item = (&'a AgentCall, &'a Metadata)> {
        let calls = self.calls.iter().zip(self.actions(known));
        let calls = calls.filter(|(_, action)| *action == Action::Off);
        let agent = |call: &'a AgentCall| Some((call, known.get(&call.agent)?));
        let calls = calls.filter(|((call, _), _)| kind(call, known) == Kind::Fabric);
        calls.filter_map(move |((call, _), _)| agent(call))
    }

    /// The calls that switch on again, by [`Action::On`], what this method has cut off: as far as
    /// its agents can, and from another node.
    #[must_use]
    pub fn unfencing(&self, known: &BTreeMap<String, Metadata>) -> Vec<AgentCall> {
        let agents = self.fabric(known);
        let able =
            agents.filter(|(_, agent)| agent.knows(Action::On) && !agent.unfences_on_target());
        able.map(|(call, _)| call.clone()).collect()
    }

    /// The calls by which the node itself is switched on when it joins the cluster.
    #[must_use]
    pub fn unfencing_at_start(&self, known: &BTreeMap<String, Metadata>) -> Vec<AgentCall> {
        let agents = self.fabric(known);
        let able =
            agents.filter(|(call, agent)| agent.unfences_at_start() && !call.is_reservation());
        able.map(|(call, _)| call.clone()).collect()
    }
}

/// The steps of a method with one device. `is_configured`: the action is not the agent's default.
fn steps_of_one(
    call: &AgentCall,
    action: Action,
    is_configured: bool,
    known: &BTreeMap<String, Metadata>,
) -> Vec<Step> {
    let plain = vec![step(call, action, Role::Fence)];
    let Some(agent) = known.get(&call.agent) else {
        return plain;
    };
    if kind(call, known) != Kind::Power || stock::needs_reboot(&call.agent, agent) {
        return plain;
    }
    let off = step(call, Action::Off, Role::PowerOff);
    if action == Action::Off {
        vec![off]
    } else if action == Action::Reboot && !is_configured && agent.can_confirm_off() {
        vec![off, step(call, Action::On, Role::PowerOn)]
    } else {
        plain
    }
}

fn step(call: &AgentCall, action: Action, role: Role) -> Step {
    let call = call.clone();
    Step { call, action, role }
}

pub(crate) fn has_status(call: &AgentCall, known: &BTreeMap<String, Metadata>) -> bool {
    let agent = known.get(&call.agent);
    agent.is_some_and(|agent| agent.knows(Action::Status))
}

/// The kind of this call's agent, which decides what its success proves.
fn kind(call: &AgentCall, known: &BTreeMap<String, Metadata>) -> Kind {
    Kind::of_call(call, known.get(&call.agent))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_rt::config::Options;

    const KNOWS_STATUS: &str = "<resource-agent><actions><action name=\"off\"/><action name=\"on\"/>\
        <action name=\"reboot\"/><action name=\"status\"/></actions></resource-agent>";
    const FABRIC: &str = "<resource-agent><actions><action name=\"off\"/><action name=\"on\"/>\
        </actions></resource-agent>";

    fn known() -> BTreeMap<String, Metadata> {
        let entry = |name: &str, text| (name.to_owned(), Metadata::parse(text).unwrap());
        BTreeMap::from([entry("pdu", KNOWS_STATUS), entry("san", FABRIC)])
    }

    fn method(calls: &[(&str, Action)]) -> Method {
        let call = |(at, (agent, action)): (usize, &(&str, Action))| {
            let call = AgentCall {
                source: None,
                helpers: None,
                device: format!("d{at}"),
                agent: (*agent).to_owned(),
                options: Options::default(),
                timeout: Duration::from_secs(5),
            };
            (call, Some(*action))
        };
        Method {
            name: "m".into(),
            calls: calls.iter().enumerate().map(call).collect(),
            attempts: 1,
            timeout: None,
            delay: Delay::default(),
        }
    }

    fn shown(method: &Method) -> String {
        let steps = method.steps(&known()).into_iter();
        let word = |step: Step| {
            let after = if step.role.is_after() { "*" } else { "" };
            format!("{}{}{after}", step.action, &step.call.device[1..])
        };
        steps.map(word).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn every_feed_is_off_and_seen_to_be_before_one_is_on_again() {
        use Action::Off;
        use Action::On;
        use Action::Reboot;
        for (calls, want) in [
            (&[("pdu", Reboot)][..], "reboot0"),
            (&[("pdu", Off)], "off0"),
            (
                &[("pdu", Reboot), ("pdu", Reboot)],
                "off0 off1 status1 status0 on0* on1*",
            ),
            // The form of old configurations, in its order and in a wrong one.
            (
                &[("pdu", Off), ("pdu", Off), ("pdu", On), ("pdu", On)],
                "off0 off1 status1 status0 on2* on3*",
            ),
            (
                &[("pdu", Off), ("pdu", On), ("pdu", Off), ("pdu", On)],
                "off0 off2 status2 status0 on1* on3*",
            ),
            // An agent that cannot tell the state is believed; so is an agent of which nothing is
            // known.
            (&[("pdu", Reboot), ("san", Off)], "off0 off1 status0 on0*"),
            (&[("own", Reboot), ("own", Reboot)], "off0 off1 on0* on1*"),
            // A node that is off may have its storage back, one that runs may not.
            (
                &[("pdu", Reboot), ("san", Reboot)],
                "off0 off1 status0 on1* on0*",
            ),
            (&[("san", Reboot), ("san", Reboot)], "off0 off1"),
            (&[("san", Off), ("san", Off), ("san", On)], "off0 off1"),
            (&[("san", Reboot)], "off0"),
        ] {
            assert_eq!(shown(&method(calls)), want);
        }
    }

    #[test]
    fn what_an_agent_does_not_know_is_found_before_it_is_needed() {
        let mut known = known();
        let cycle = "<resource-agent><actions><action name=\"reboot\"/></actions></resource-agent>";
        known.insert("cycle".into(), Metadata::parse(cycle).unwrap());
        let wrong = method(&[("cycle", Action::Off)]).complaints(&known);
        assert_eq!(
            wrong,
            [
                "method m: device d0: agent cycle does not support the action off; \
                 set action to reboot"
            ]
        );
        for (calls, action) in [
            (&[("san", Action::Reboot)][..], "reboot"),
            (&[("san", Action::Off), ("san", Action::On)], "on"),
        ] {
            let wrong = method(calls).complaints(&known);
            let words = format!("so {action} would let the node write again; set action to off");
            assert!(wrong.len() == 1 && wrong[0].ends_with(&words), "{wrong:?}");
        }
        let right = method(&[("san", Action::Off)]);
        assert_eq!(right.complaints(&known), Vec::<String>::new());
        let other = method(&[("unheard-of", Action::Reboot)]);
        assert_eq!(other.complaints(&known), Vec::<String>::new());
    }

    #[test]
    fn without_a_word_an_agent_does_what_it_does_best() {
        for (agent, want) in [("pdu", "off0 on0*"), ("san", "off0"), ("own", "reboot0")] {
            let mut method = method(&[(agent, Action::On)]);
            method.calls[0].1 = None;
            assert_eq!(shown(&method), want, "{agent}");
            assert_eq!(method.complaints(&known()), Vec::<String>::new());
        }
    }

    #[test]
    fn a_controller_in_the_method_of_its_outlets_is_refused() {
        let mut known = known();
        let bmc = KNOWS_STATUS.replace("<actions>", "<parameter name='port_as_ip'/><actions>");
        known.insert("bmc".into(), Metadata::parse(&bmc).unwrap());
        let refusal = |agents: [&str; 2]| {
            method(&agents.map(|agent| (agent, Action::Reboot))).controller_beside_outlet(&known)
        };
        let text = refusal(["pdu", "bmc"]).unwrap();
        assert!(
            text.contains("device d1 is the node's controller"),
            "{text}"
        );
        for agents in [["pdu", "pdu"], ["bmc", "bmc"], ["bmc", "san"]] {
            assert_eq!(refusal(agents), None, "{agents:?}");
        }
        let warning = |count| method(&vec![("pdu", Action::Reboot); count]).warning(&known);
        assert!(warning(3).unwrap().contains("controller"));
        assert_eq!([warning(2), warning(4)], [None, None]);
    }

    #[test]
    fn an_agent_whose_off_does_harm_keeps_its_reboot() {
        let resets = KNOWS_STATUS.replace(
            "<actions>",
            "<parameter name='method'><content default='cycle'/></parameter><actions>",
        );
        let early =
            KNOWS_STATUS.replace("<actions>", "<parameter name='identity_method'/><actions>");
        for (agent, metadata) in [
            ("fence_gce", resets.as_str()),
            ("fence_xvm", KNOWS_STATUS),
            ("fence_aws", &early),
        ] {
            let known = BTreeMap::from([(agent.to_owned(), Metadata::parse(metadata).unwrap())]);
            let mut method = method(&[(agent, Action::On)]);
            method.calls[0].1 = None;
            let actions = method.steps(&known).into_iter().map(|step| step.action);
            assert!(actions.eq([Action::Reboot]), "{agent}");
            assert_eq!(method.warning(&known), None);
            method.calls.push(method.calls[0].clone());
            assert!(method.warning(&known).unwrap().contains("of its own"));
        }
    }

    #[test]
    fn a_configured_reboot_and_a_cycle_are_reported() {
        let mut method = method(&[("pdu", Action::Reboot)]);
        assert!(method.warning(&known()).unwrap().contains("recovery waits"));
        method.calls[0].1 = None;
        assert_eq!(method.warning(&known()), None);
        method.calls[0].0.options.set("method", "Cycle", false);
        assert!(method.warning(&known()).unwrap().contains("has no effect"));
        method.calls[0].1 = Some(Action::Reboot);
        assert!(method.warning(&known()).unwrap().contains("still runs"));
    }

    #[test]
    fn a_node_is_switched_on_again_by_what_cut_it_off() {
        let mut known = known();
        let names = |calls: Vec<AgentCall>| -> Vec<String> {
            calls.into_iter().map(|call| call.agent).collect()
        };
        let both = method(&[("san", Action::Off), ("pdu", Action::Reboot)]);
        assert_eq!(names(both.unfencing(&known)), ["san"]);
        assert!(!both.unfences_at_start(&known) && both.unfencing_at_start(&known).is_empty());
        let on = "name=\"on\" automatic=\"1\"";
        for (words, by_others) in [("", &["san"][..]), (" on_target=\"1\"", &[])] {
            let text = FABRIC.replace("name=\"on\"", &format!("{on}{words}"));
            known.insert("san".into(), Metadata::parse(&text).unwrap());
            assert!(both.unfences_at_start(&known));
            assert_eq!(names(both.unfencing_at_start(&known)), ["san"]);
            assert_eq!(names(both.unfencing(&known)), by_others);
        }
    }

    #[test]
    fn a_method_is_as_good_as_the_best_of_its_agents_and_some_do_nothing() {
        use Action::Off;
        use Action::Reboot;
        let end = |calls: &[(&str, Action)]| method(calls).end(&known());
        let apart = End::CutOff {
            unfences_at_start: false,
        };
        for (calls, want) in [
            (&[("pdu", Off)][..], Some(End::Boot)),
            (&[("own", Off)], Some(End::Boot)),
            (&[("san", Off)], Some(apart)),
            (&[("san", Off), ("pdu", Reboot)], Some(End::Boot)),
            // Nothing is known of it, and it must not be taken for more than it is.
            (&[("fence_scsi", Off)], Some(apart)),
            (&[("fence_kdump", Off)], Some(End::Boot)),
            (&[("fence_heuristics_ping", Reboot)], None),
            (
                &[("fence_heuristics_ping", Reboot), ("san", Off)],
                Some(apart),
            ),
        ] {
            assert_eq!(end(calls), want, "{calls:?}");
        }
        let alone = method(&[("fence_evacuate", Reboot)]).complaints(&known());
        assert!(
            alone.len() == 1 && alone[0].contains("do not fence a node"),
            "{alone:?}"
        );
        let mut kdump = method(&[("/usr/sbin/fence_kdump", Off)]);
        kdump.calls[0].1 = None;
        assert_eq!(kdump.steps(&known())[0].action, Off);
    }

    #[test]
    fn a_condition_comes_first_and_is_not_asked_for_the_state() {
        let ping = "fence_heuristics_ping";
        let mut known = known();
        known.insert(ping.into(), Metadata::parse(KNOWS_STATUS).unwrap());
        let both = method(&[(ping, Action::Reboot), ("pdu", Action::Reboot)]);
        let steps = both.steps(&known).into_iter();
        let steps = steps.map(|step| format!("{}{}", step.action, &step.call.device[1..]));
        assert!(steps.eq(["off0", "off1", "status1", "on0", "on1"]));
    }
}

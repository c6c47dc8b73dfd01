// SPDX-License-Identifier: GPL-2.0-only
//! From the configuration to what is run against each node: the methods of a node, with the options
//! every caller of an agent adds, and what the agents say of themselves.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::path::Path;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cluster_rt::config::Action;
use cluster_rt::config::Config;
use cluster_rt::config::FenceDevice;
use cluster_rt::config::FenceUse;
use cluster_rt::config::Node;
use cluster_rt::config::Options;
use cluster_rt::config::Quorum;
use cluster_rt::config::Watchdog;
use cmand_view::NodeId;
use fence_device::Complaint;
use fence_device::Credentials;
use fence_device::SecretsError as PlanError;
use fence_device::add_secrets;
use fenced_core::plugs::Readable;
use fenced_core::power::Switch;
use fenced_core::turns::Attempt;

use crate::AgentCall;
use crate::Course;
use crate::Delay;
use crate::Helpers;
use crate::Kind;
use crate::Level;
use crate::Metadata;
use crate::MetadataError;
use crate::Method;
use crate::Purpose;
use crate::Source;
use crate::input::Input;
use crate::validation::Validation;

/// The fence methods of each node.
#[derive(Debug, Default)]
pub struct Plan {
    /// Methods by node, in their order.
    pub methods: BTreeMap<NodeId, Vec<Method>>,
    /// Devices in the order of their names: how each is asked whether it answers, and how often.
    pub devices: Vec<Device>,
    /// The agents' metadata, by name.
    pub known: BTreeMap<String, Metadata>,
    /// The problems found, by line.
    pub complaints: Vec<Complaint>,
    /// The agents whose metadata timed out.
    pub slow_agents: Vec<String>,
    sources: Sources,
}

/// The parts of the configuration from which the calls are built. They are built again when the
/// agents' metadata is known.
#[derive(Debug, Default)]
struct Sources {
    nodes: Vec<Node>,
    /// Each with the options from its file and its credential.
    devices: Vec<(FenceDevice, Options)>,
    credentials: Option<PathBuf>,
    quorum: Quorum,
    watchdog: Option<Watchdog>,
    /// Whether the cluster runs fenced.
    is_enabled: bool,
}

/// How often a power device without `monitor_s` is asked for the status of the nodes.
const STATUS_INTERVAL: Duration = Duration::from_secs(300);

/// When such a device is first asked. The nodes of a starting cluster have joined by then.
const FIRST_STATUS: Duration = Duration::from_secs(30);

/// A device and how it is watched.
#[derive(Debug, Clone)]
pub struct Device {
    /// Asks it, with the options of the device alone.
    pub call: AgentCall,
    /// The calls that ask it about each node. Empty if `call` says all that can be known.
    pub uses: Vec<Check>,
    /// The action of a check.
    pub action: Action,
    /// The time until the first check.
    pub delay: Duration,
    /// `None`: never asked.
    pub interval: Option<Duration>,
    /// Line of the configuration file where it begins.
    pub line: usize,
}

/// One call of a device's periodic check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Check {
    /// The node that it is about, and its name.
    pub subject: Option<(NodeId, String)>,
    /// The agent and its options.
    pub call: AgentCall,
}

impl Device {
    /// The calls with which a node checks the device. A node never fences itself, and often cannot
    /// reach its own controller.
    #[must_use]
    pub fn checks(&self, own: NodeId) -> Vec<Check> {
        if self.uses.is_empty() {
            let call = self.call.clone();
            return vec![Check {
                subject: None,
                call,
            }];
        }
        let is_other = |check: &&Check| check.node() != Some(own);
        self.uses.iter().filter(is_other).cloned().collect()
    }
}

impl Check {
    /// The node that it is about.
    #[must_use]
    pub fn node(&self) -> Option<NodeId> {
        self.subject.as_ref().map(|(node, _)| *node)
    }
}

/// Whether a use of a device says more than which plug to switch.
fn locates_device(used: &FenceUse, input: &Input<'_>) -> bool {
    let is_plug = |name: &str| PLUGS.contains(&name);
    let has_address = input
        .for_device()
        .names()
        .any(|name| ADDRESSES.contains(&name));
    // With `port_as_ip`, the plug is the address.
    let needs_address = input
        .metadata
        .is_some_and(|it| it.parameters().any(|(name, _)| ADDRESSES.contains(&name)));
    !used.options.names().all(is_plug) || needs_address && !has_address
}

/// The options in which agents take the machine that they are to switch.
const PLUGS: [&str; 5] = ["plug", "port", "nodename", "domain", "uuid"];

/// The options in which agents take the address of their device.
const ADDRESSES: [&str; 2] = ["ip", "ipaddr"];

impl Sources {
    /// A power device is asked for the status of each node, because it may call a running one off.
    fn device(&self, input: &Input<'_>) -> Device {
        let call = self.call(input, None);
        let knows = |action| input.metadata.is_some_and(|agent| agent.knows(action));
        let reads_power =
            knows(Action::Status) && Kind::of_call(&call, input.metadata) == Kind::Power;
        let mut uses = Vec::new();
        for node in &self.nodes {
            let all = node.fence.iter().flat_map(|method| &method.devices);
            for used in all.filter(|used| used.device == input.device.name) {
                let check = Check {
                    subject: Some((NodeId(node.id), node.name.clone())),
                    call: self.call(input, Some((node, &used.options))),
                };
                if (reads_power || locates_device(used, input)) && !uses.contains(&check) {
                    uses.push(check);
                }
            }
        }
        let reads_nodes = reads_power && !uses.is_empty();
        let can_monitor = input.metadata.is_none() || knows(Action::Monitor);
        let (delay, interval) = match input.device.monitor_s {
            0 => (FIRST_STATUS, reads_nodes.then_some(STATUS_INTERVAL)),
            seconds => (Duration::ZERO, Some(Duration::from_secs(seconds.into()))),
        };
        Device {
            call,
            uses,
            action: if can_monitor && !reads_nodes {
                Action::Monitor
            } else {
                Action::Status
            },
            delay,
            interval,
            line: input.device.line,
        }
    }
}

impl AgentCall {
    /// Whether its `on` can continue the boot of a guest that was "off".
    #[must_use]
    pub fn may_resume(&self) -> bool {
        crate::stock::may_resume(&self.agent)
    }

    /// The agent and its options, without secrets.
    fn describe(&self) -> String {
        let options = self
            .options
            .names()
            .map(|name| (name, self.options.open(name)));
        format!("{} {:?}", self.agent, Vec::from_iter(options))
    }

    /// Whether both calls switch the same supply, even if the device's address has changed.
    #[must_use]
    pub fn has_supply_of(&self, other: &Self) -> bool {
        let is_same = |name: &&str| self.options.open(name) == other.options.open(name);
        self.device == other.device && PLUGS.iter().all(is_same)
    }

    /// The address of the device, or its name if the agent is told none.
    #[must_use]
    pub fn place(&self) -> &str {
        ADDRESSES
            .iter()
            .find_map(|name| self.options.open(name))
            .unwrap_or(&self.device)
    }
}

/// A device that can be asked about a node.
#[derive(Debug, Clone)]
pub struct Question {
    /// The method that uses it.
    pub method: String,
    /// The agent, with what it is told of the node.
    pub call: AgentCall,
    /// An action that changes nothing; none if the agent's metadata lists no such action.
    pub action: Option<Action>,
}

impl Plan {
    /// Reads the secrets that are in files of their own. `credentials`: the directory of those that
    /// the service manager hands over.
    ///
    /// # Errors
    /// [`PlanError`], the first.
    pub fn new(config: &Config, credentials: Option<&Path>) -> Result<Self, PlanError> {
        let (plan, errors) = Self::read(config, Credentials::Here(credentials));
        match errors.into_iter().next() {
            Some((_, error)) => Err(error),
            None => Ok(plan),
        }
    }

    /// The plan for a caller that only checks a configuration: a file that cannot be read is a
    /// complaint, and credentials are taken to hold whatever an agent needs.
    #[must_use]
    pub fn of_checker(config: &Config) -> Self {
        let (mut plan, errors) = Self::read(config, Credentials::Elsewhere);
        let complaints = errors.into_iter();
        let complaints = complaints.map(|(line, error)| Complaint::error(line, error.to_string()));
        plan.complaints = complaints.collect();
        plan
    }

    fn read(config: &Config, credentials: Credentials<'_>) -> (Self, Vec<(usize, PlanError)>) {
        let (mut devices, mut errors) = (Vec::new(), Vec::new());
        for device in &config.fence_devices {
            let mut secrets = Options::default();
            if let Err(error) = add_secrets(device, credentials, &mut secrets) {
                // Options that are missing because of this error are not reported as well.
                secrets.set_partial();
                errors.push((device.line, error));
            }
            devices.push((device.clone(), secrets));
        }
        let sources = Sources {
            nodes: config.nodes.clone(),
            devices,
            credentials: match credentials {
                Credentials::Here(directory) => directory.map(Path::to_owned),
                Credentials::Elsewhere => None,
            },
            quorum: config.quorum.clone(),
            watchdog: config.watchdog.clone(),
            is_enabled: config.fence.enabled,
        };
        let mut plan = Self {
            sources,
            ..Self::default()
        };
        plan.build_calls();
        (plan, errors)
    }

    fn build_calls(&mut self) {
        let inputs = self.sources.devices.iter().map(|(device, secrets)| Input {
            device,
            secrets,
            metadata: self.known.get(&device.agent),
        });
        let inputs: Vec<Input<'_>> = inputs.collect();
        let call = |used: &FenceUse, node: &Node| {
            let input = inputs.iter().find(|it| it.device.name == used.device)?;
            let call = self.sources.call(input, Some((node, &used.options)));
            Some((call, used.action.or(input.device.action)))
        };
        let methods = |node: &Node| {
            let methods = node.fence.iter().map(|method| Method {
                name: method.name.clone(),
                calls: method
                    .devices
                    .iter()
                    .filter_map(|used| call(used, node))
                    .collect(),
                attempts: method.attempts,
                timeout: method
                    .timeout_s
                    .map(|seconds| Duration::from_secs(seconds.into())),
                delay: Delay {
                    least: Duration::from_millis(method.delay_base_ms.into()),
                    most: Duration::from_millis(method.delay_max_ms.into()),
                },
            });
            (NodeId(node.id), methods.collect())
        };
        let devices = inputs.iter().map(|input| self.sources.device(input));
        self.devices = devices.collect();
        self.methods = self.sources.nodes.iter().map(methods).collect();
    }

    /// The times of an attempt against a node in a tie. `disk_timeout` is the pill disks' default.
    #[must_use]
    pub fn tie_attempt(&self, node: NodeId, disk_timeout: Duration) -> Attempt {
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let mut course = self.course(Purpose::Tie, node);
        let delay = std::mem::take(&mut course.delay);
        let limit = match &course.levels[..] {
            // A node that has a pill writes none, so a turn need not cover the wait.
            [only] if only.watchdog.is_some() => only.disk_timeout.unwrap_or(disk_timeout),
            // The node of a tie is silent already, so the proof of that takes no time.
            _ => course.limit(Duration::ZERO),
        };
        Attempt {
            delay_ms_min: ms(delay.least),
            delay_ms_max: ms(delay.most),
            limit_ms: ms(limit),
        }
    }

    /// All that a run against a node does.
    #[must_use]
    pub fn course(&self, purpose: Purpose, node: NodeId) -> Course {
        let methods = self.methods.get(&node).map_or(&[][..], Vec::as_slice);
        let mut course = Course::new(purpose, methods, &self.known);
        if let Some(watchdog) = &self.sources.watchdog {
            course
                .levels
                .push(Level::of_watchdog(methods.len(), watchdog));
        }
        course
    }

    /// The calls that switch a node on again after the method with this name.
    #[must_use]
    pub fn power_on(&self, node: NodeId, method: &str) -> Vec<AgentCall> {
        let levels = self.course(Purpose::Victim, node).levels;
        let named = levels.iter().filter(|level| level.name == method);
        named.flat_map(Level::power_on).cloned().collect()
    }

    /// A node's methods whose power devices all report a status, each with the calls of those.
    #[must_use]
    pub fn supplies(&self, node: NodeId) -> BTreeMap<&str, Vec<AgentCall>> {
        let methods = self.methods.get(&node).into_iter().flatten();
        methods
            .map(|method| (method.name.as_str(), method.supplies(&self.known)))
            .filter(|(_, calls)| {
                !calls.is_empty() && calls.iter().all(|call| self.has_status(call))
            })
            .collect()
    }

    /// The methods of [`Self::supplies`], for the core.
    #[must_use]
    pub fn readable(&self) -> BTreeMap<Switch, Readable> {
        let mut readable = BTreeMap::new();
        for (&node, methods) in &self.methods {
            let supplies = self.supplies(node);
            let first = methods
                .iter()
                .find(|method| !method.supplies(&self.known).is_empty());
            for (index, method) in (0..).zip(methods) {
                if let Some(calls) = supplies.get(method.name.as_str()) {
                    let asks_early =
                        first == Some(method) && calls.iter().all(|call| self.asks_early(call));
                    let method = method.name.clone();
                    let target = calls.iter().map(AgentCall::describe).collect();
                    readable.insert(
                        Switch { node, method },
                        Readable {
                            index,
                            asks_early,
                            target,
                        },
                    );
                }
            }
        }
        readable
    }

    /// A suspended guest may be resumed at any time, so its "off" is no evidence of death.
    fn asks_early(&self, call: &AgentCall) -> bool {
        let mut devices = self.sources.devices.iter();
        !call.may_resume()
            && devices.any(|(device, _)| device.name == call.device && device.ask_early)
    }

    /// Whether the agent of a call can report the status.
    #[must_use]
    pub fn has_status(&self, call: &AgentCall) -> bool {
        crate::method::has_status(call, &self.known)
    }

    /// The name of a node's method with this index; empty if there is none.
    #[must_use]
    pub fn method_name(&self, node: NodeId, index: Option<u32>) -> String {
        let mut levels = self.course(Purpose::Victim, node).levels.into_iter();
        let level = levels.find(|level| Some(level.index) == index);
        level.map(|level| level.name).unwrap_or_default()
    }

    /// The identities of the devices that fence a node: their addresses, or their names where
    /// agents are told none.
    #[must_use]
    pub fn devices_of(&self, node: NodeId) -> BTreeSet<String> {
        let methods = self.methods.get(&node).into_iter().flatten();
        let calls = methods.flat_map(|method| &method.calls);
        calls.map(|(call, _)| call.place().to_owned()).collect()
    }

    /// Whether a node has a method that fences it after any kind of failure.
    #[must_use]
    pub fn can_fence(&self, node: NodeId) -> bool {
        let mut methods = self.methods.get(&node).into_iter().flatten();
        self.sources.watchdog.is_some() || methods.any(|it| it.coverage(&self.known).is_some())
    }

    /// Each device that the methods of a node use, with the method's name, to be asked how the node
    /// is.
    #[must_use]
    pub fn questions(&self, node: NodeId) -> Vec<Question> {
        let mut questions: Vec<Question> = Vec::new();
        for method in self.methods.get(&node).into_iter().flatten() {
            for (call, _) in &method.calls {
                let call = call.clone();
                if questions.iter().all(|question| question.call != call) {
                    questions.push(Question {
                        method: method.name.clone(),
                        action: self.known.get(&call.agent).and_then(Metadata::question),
                        call,
                    });
                }
            }
        }
        questions
    }

    /// How a node of the cluster with this name uses reservations, if any method does.
    #[must_use]
    pub fn scheme(&self, cluster: &str, node: NodeId) -> Option<storage_core::Scheme> {
        crate::reservation::scheme(cluster, &self.methods, node)
    }

    /// The calls that open a node's way to storage when it joins the cluster, each device once.
    #[must_use]
    pub fn unfencing_at_start(&self, node: NodeId) -> Vec<AgentCall> {
        let methods = self.methods.get(&node).into_iter().flatten();
        let mut calls: Vec<AgentCall> = Vec::new();
        for call in methods.flat_map(|method| method.unfencing_at_start(&self.known)) {
            if !calls.contains(&call) {
                calls.push(call);
            }
        }
        calls
    }

    /// The calls that restore a node's storage after this method has cut it off.
    #[must_use]
    pub fn unfencing(&self, node: NodeId, method: Option<u32>) -> Vec<AgentCall> {
        let index = method.and_then(|index| usize::try_from(index).ok());
        let method = index.and_then(|index| self.methods.get(&node)?.get(index));
        method.map_or_else(Vec::new, |method| method.unfencing(&self.known))
    }

    /// Asks all agents for their metadata, at the same time, adapts the calls to it, and validates
    /// them. An agent that is missing or says nothing is a complaint: what it can do shows when it
    /// is needed.
    pub async fn ask_agents(&mut self) {
        let mut asked: Vec<String> = self
            .devices
            .iter()
            .map(|device| device.call.agent.clone())
            .collect();
        asked.sort();
        asked.dedup();
        let tasks: Vec<_> = asked
            .into_iter()
            .map(|agent| tokio::spawn(async move { (crate::metadata(&agent).await, agent) }))
            .collect();
        for task in tasks {
            match task.await {
                Ok((Ok(metadata), agent)) => drop(self.known.insert(agent, metadata)),
                Ok((Err(error), agent)) => {
                    self.complain_of(&agent, &error.to_string());
                    if matches!(error, MetadataError::Time(_)) {
                        self.slow_agents.push(agent);
                    }
                }
                Err(error) => {
                    let message = format!("cannot get the metadata of an agent: {error}");
                    self.complaints.push(Complaint::error(0, message));
                }
            }
        }
        self.apply_metadata();
    }

    /// The same with metadata that the caller has. An agent without any is not judged.
    pub fn use_metadata(&mut self, metadata: impl Fn(&str) -> Option<Metadata>) {
        for Device { call, .. } in &self.devices {
            let known = metadata(&call.agent).map(|known| (call.agent.clone(), known));
            self.known.extend(known);
        }
        self.apply_metadata();
    }

    fn complain_of(&mut self, agent: &str, error: &str) {
        let first = self.devices.iter().find(|it| it.call.agent == agent);
        let line = first.map_or(0, |device| device.line);
        self.complaints
            .push(Complaint::unusable_agent(line, agent, error));
    }

    /// Adapts the calls to the metadata in `known`, and validates them.
    pub(crate) fn apply_metadata(&mut self) {
        self.build_calls();
        let validation = Validation {
            methods: &self.methods,
            devices: self.sources.devices.iter().map(|(it, _)| it).collect(),
            known: &self.known,
            is_enabled: self.sources.is_enabled,
            nodes: &self.sources.nodes,
            quorum: &self.sources.quorum,
            has_watchdog: self.sources.watchdog.is_some(),
        };
        let found = validation.complaints();
        self.complaints.extend(found);
        self.complaints.sort();
        self.complaints.dedup();
    }

    /// The complaints for which a candidate configuration is refused.
    pub fn errors(&self) -> impl Iterator<Item = &Complaint> {
        let complaints = self.complaints.iter();
        complaints.filter(|complaint| complaint.refuses())
    }
}

impl Sources {
    /// The call about a node with the options of its use, or else about the device.
    fn call(&self, input: &Input<'_>, target: Option<(&Node, &Options)>) -> AgentCall {
        let device = input.device;
        let source = || {
            Arc::new(Source {
                device: device.clone(),
                credentials: self.credentials.clone(),
                metadata: input.metadata.cloned(),
                target: target.map(|(node, used)| (node.clone(), used.clone())),
            })
        };
        AgentCall {
            device: device.name.clone(),
            agent: device.agent.clone(),
            options: target.map_or_else(
                || input.for_device(),
                |(node, used)| input.for_node(node, used),
            ),
            timeout: Duration::from_secs(u64::from(device.timeout_s)),
            source: device.options_file.is_some().then(source),
            helpers: input
                .metadata
                .and_then(|metadata| Helpers::of(&device.agent, metadata))
                .map(Arc::new),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;
    use std::path::PathBuf;

    use super::*;

    const TEXT: &str = r#"
        [cluster]
        name = "alpha"
        [[node]]
        id = 1
        name = "n1"
        address = "192.0.2.1"
        [[node.fence]]
        name = "power"
        devices = [ { device = "vm", plug = "one" }, { device = "san", action = "off" } ]
        [[fence_device]]
        name = "vm"
        agent = "fence_vm"
        timeout_s = 9
        monitor_s = 60
        options = { monitor = "/m", plug = "default" }
        [[fence_device]]
        name = "san"
        agent = "fence_san"
    "#;

    #[test]
    fn options_of_the_use_win_over_the_device_and_both_over_what_is_added() {
        let config = cluster_rt::config::parse(TEXT).unwrap();
        let plan = Plan::new(&config, None).unwrap();
        let methods = &plan.methods[&NodeId(1)];
        assert_eq!(methods.len(), 1);
        let [(vm, reboot), (san, off)] = &methods[0].calls[..] else {
            panic!("two devices")
        };
        assert_eq!(vm.options.open("plug"), Some("one"));
        assert_eq!(vm.options.open("monitor"), Some("/m"));
        assert_eq!(vm.options.open("nodename"), Some("n1"));
        assert_eq!(vm.timeout, Duration::from_secs(9));
        assert_eq!((*reboot, *off), (None, Some(Action::Off)));
        assert_eq!(san.options.open("agent"), Some("fence_san"));
        let intervals: Vec<_> = plan.devices.iter().map(|device| device.interval).collect();
        assert_eq!(intervals, [None, Some(Duration::from_secs(60))]);
    }

    #[test]
    fn only_the_first_power_method_is_asked_early_and_never_about_a_guest_that_may_resume() {
        const POWER: &str = "<resource-agent><actions><action name='off'/><action name='on'/>\
            <action name='reboot'/><action name='status'/></actions></resource-agent>";
        let asked = |agent: &str, key: &str| {
            let method = |name| {
                format!("[[node.fence]]\nname = '{name}'\ndevices = [{{ device = '{name}' }}]\n")
            };
            let device = |name, agent| {
                format!("[[fence_device]]\nname = '{name}'\nagent = '{agent}'\n{key}\n")
            };
            let text = format!(
                "[cluster]\nname = 'a'\n\
                 [[node]]\nid = 1\nname = 'n1'\naddress = '192.0.2.1'\n{}{}{}{}",
                ["dump", "first", "second"].map(method).concat(),
                device("dump", "fence_kdump"),
                device("first", agent),
                device("second", "fence_ipmilan"),
            );
            let mut plan = Plan::new(&cluster_rt::config::parse(&text).unwrap(), None).unwrap();
            plan.use_metadata(|_| Metadata::parse(POWER).ok());
            let early = plan
                .readable()
                .into_iter()
                .filter(|(_, method)| method.asks_early);
            let is_told = plan
                .complaints
                .iter()
                .any(|it| it.message.contains("ask_early"));
            (
                Vec::from_iter(early.map(|(_, method)| method.index)),
                is_told,
            )
        };
        assert_eq!(asked("fence_redfish", "ask_early = true"), (vec![1], false));
        assert_eq!(asked("fence_redfish", ""), (vec![], false));
        assert_eq!(
            asked("fence_vmware_rest", "ask_early = true"),
            (vec![], true)
        );
    }

    #[test]
    fn an_agent_that_waits_for_a_crash_knows_how_long_it_may() {
        for (given, want) in [("", "8"), ("timeout = 3", "3")] {
            let text = TEXT.replace("fence_vm", "/usr/sbin/fence_kdump");
            let text = text.replace("monitor = \"/m\", plug = \"default\"", given);
            let config = cluster_rt::config::parse(&text).unwrap();
            let plan = Plan::new(&config, None).unwrap();
            let (kdump, _) = &plan.methods[&NodeId(1)][0].calls[0];
            assert_eq!(kdump.options.open("timeout"), Some(want));
        }
    }

    #[test]
    fn each_node_has_a_key_of_its_own_for_disks_unless_it_was_given_one() {
        let lines = |text: &str| {
            let config = cluster_rt::config::parse(text).unwrap();
            let plan = Plan::new(&config, None).unwrap();
            plan.methods[&NodeId(1)][0].calls[0].0.options.lines()
        };
        let text = TEXT.replace("fence_vm", "fence_scsi");
        assert!(lines(&text).contains("key=c0de00000001\n"));
        let text = text.replace("monitor = \"/m\"", "key = \"77\"");
        assert!(lines(&text).contains("key=77\n"));
        assert!(!lines(TEXT).contains("key="));
    }

    #[test]
    fn devices_are_told_apart_by_their_address() {
        let of = |text: &str| {
            let config = cluster_rt::config::parse(text).unwrap();
            Plan::new(&config, None).unwrap().devices_of(NodeId(1))
        };
        assert!(of(TEXT).iter().eq(["san", "vm"]));
        // One section may stand for the controllers of all nodes, and two for the same strip.
        let text = TEXT.replace("plug = \"one\"", "plug = \"one\", ip = \"192.0.2.9\"");
        assert!(of(&text).iter().eq(["192.0.2.9", "san"]));
    }

    #[test]
    fn secrets_come_from_files_that_only_the_owner_may_read() {
        let path = std::env::temp_dir().join(format!("fenced-options-{}", std::process::id()));
        let text = TEXT.replace(
            "monitor_s = 60",
            &format!("options_file = \"{}\"", path.display()),
        );
        let config = cluster_rt::config::parse(&text).unwrap();
        let error = Plan::new(&config, None).unwrap_err();
        assert!(matches!(error, PlanError::Read { .. }), "{error}");
        fs::write(&path, "password=hunter2\n").unwrap();
        let set = |mode| fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
        set(0o644);
        let error = Plan::new(&config, None).unwrap_err().to_string();
        assert!(
            error.contains("chmod 0600") && !error.contains("hunter2"),
            "{error}"
        );
        set(0o600);
        let plan = Plan::new(&config, None).unwrap();
        assert!(!format!("{plan:?}").contains("hunter2"));
        assert!(plan.devices[1].call.options.has_secrets());
        let call = &plan.methods[&NodeId(1)][0].calls[0].0;
        fs::write(&path, "password=changed\n").unwrap();
        assert_eq!(
            call.current_options().unwrap().lines(),
            call.options.lines().replace("hunter2", "changed")
        );
        fs::remove_file(&path).unwrap();
        assert_eq!(call.current_options(), None);
    }

    #[test]
    fn only_power_fabric_or_a_watchdog_can_fence_a_node() {
        for (agents, can_fence) in [
            (["fence_vm", "fence_heuristics_ping"], true),
            (["fence_scsi", "fence_dummy"], true),
            (["fence_heuristics_ping", "fence_dummy"], false),
            (["fence_kdump", "fence_vm"], false),
        ] {
            let text = TEXT
                .replace("fence_vm", agents[0])
                .replace("fence_san", agents[1]);
            let plan = |text: &str| Plan::of_checker(&cluster_rt::config::parse(text).unwrap());
            assert_eq!(plan(&text).can_fence(NodeId(1)), can_fence, "{agents:?}");
            assert!(plan(&(text + "[watchdog]")).can_fence(NodeId(1)));
        }
    }

    /// A program of the system that prints this, whatever it is asked.
    fn agent(name: &str, metadata: &str) -> PathBuf {
        let text = format!("cat <<'END'\n{metadata}\nEND");
        crate::run::tests::script(&format!("plan-{name}"), &text)
    }

    #[tokio::test]
    async fn a_checker_complains_of_each_line_with_a_remedy() {
        let known = r#"<resource-agent><parameters>
            <parameter name="plug" required="1"/><parameter name="password" required="1"/>
            </parameters><actions><action name="off"/></actions></resource-agent>"#;
        let path = agent("check", known);
        let text = TEXT
            .replace("fence_vm", &path.display().to_string())
            .replace("monitor_s = 60", "options_file = \"/nonexistent/options\"")
            .replace(
                "agent = \"fence_san\"",
                "agent = \"/nonexistent/fence_san\"",
            );
        let config = cluster_rt::config::parse(&text).unwrap();
        let mut plan = Plan::of_checker(&config);
        plan.ask_agents().await;
        let complaints: Vec<_> = plan.complaints.iter().map(Complaint::to_string).collect();
        let [unknown, read, gone] = &complaints[..] else {
            panic!("{complaints:#?}")
        };
        assert!(
            unknown.starts_with("line 8: method power: device vm: ")
                && unknown.contains("does not know the option \"monitor\"; remove it"),
            "{unknown}"
        );
        assert!(
            read.starts_with("line 11: fence device vm: reading /nonexistent/options"),
            "{read}"
        );
        assert!(
            gone.starts_with("line 17: agent /nonexistent/fence_san: ")
                && gone.contains("install it"),
            "{gone}"
        );
        fs::remove_file(&path).unwrap();
    }

    #[tokio::test]
    async fn what_a_credential_holds_is_not_missed_by_a_checker() {
        let known = r#"<resource-agent><parameters><parameter name="password" required="1"/>
            <parameter name="monitor"/><parameter name="plug"/></parameters>
            <actions><action name="reboot"/><action name="off"/><action name="on"/></actions>
            </resource-agent>"#;
        let path = agent("credential", known);
        let text = TEXT
            .replace("fence_vm", &path.display().to_string())
            .replace("fence_san", &path.display().to_string());
        let config = cluster_rt::config::parse(&text).unwrap();
        let mut plan = Plan::of_checker(&config);
        plan.ask_agents().await;
        assert_eq!(plan.complaints.len(), 2, "{:#?}", plan.complaints);
        let text = text
            .replace("monitor_s = 60", "credential = \"pdu\"")
            .replace(
                "[[fence_device]]\n        name = \"san\"",
                "[[fence_device]]\n        name = \"san\"\n        options = { password = \"x\" }",
            );
        let config = cluster_rt::config::parse(&text).unwrap();
        let mut plan = Plan::of_checker(&config);
        plan.ask_agents().await;
        assert_eq!(plan.complaints, []);
        fs::remove_file(&path).unwrap();
    }

    #[test]
    fn a_credential_comes_from_the_service_manager() {
        let text = TEXT.replace("monitor_s = 60", "credential = \"pdu\"");
        let config = cluster_rt::config::parse(&text).unwrap();
        let error = Plan::new(&config, None).unwrap_err().to_string();
        assert!(error.contains("LoadCredential=pdu:PATH"), "{error}");
        let dir = std::env::temp_dir().join(format!("fenced-credentials-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join("pdu"), "password=hunter2\n").unwrap();
        let plan = Plan::new(&config, Some(&dir)).unwrap();
        assert!(plan.devices[1].call.options.has_secrets());
        fs::remove_dir_all(&dir).unwrap();
    }
}

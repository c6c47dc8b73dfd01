// SPDX-License-Identifier: GPL-2.0-only
//! Asks the fence devices about other nodes, without fencing any.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;
use std::time::Instant;

use anyhow::Result;
use cluster_admin::pushes::Step;
use cluster_admin::report::FenceKind;
use cluster_admin::report::Method;
use cluster_admin::report::NodeProblem;
use cluster_admin::report::Problems;
use cluster_admin::request::File;
use cluster_observe::health::Check;
use cluster_observe::health::Subject;
use cluster_rt::daemons::Daemon;
use cmand_client::NodeId;
use cmand_config as config;
use cmand_config::Config;
use cmand_config::Node;
use fence_agent::End;
use fence_agent::Level;
use fence_agent::Metadata;
use fence_agent::Outcome;
use fence_agent::Plan;
use fence_agent::Purpose;
use fenced_client::Answer;
use fenced_core::plugs::Readable;
use fenced_core::power::Switch;
use fenced_core::turns::TieTimes;
use pill_disk::Disks;

use crate::cmand;
use crate::options::Options;

/// The agents have timeouts of their own.
const TEST_LIMIT: Duration = Duration::from_secs(600);

/// Tests the devices of these nodes with a candidate for their options file.
pub(super) fn try_secrets(
    options: &Options,
    text: String,
    file: &File,
    targets: &[NodeId],
) -> Result<Vec<NodeProblem>> {
    let mut config = Step::new(text)?.config;
    let mut candidate = tempfile::NamedTempFile::new_in("/run")?;
    candidate.write_all(file.content.bytes())?;
    config
        .fence_devices
        .retain(|device| device.options_file.as_ref() == Some(&file.path));
    for device in &mut config.fence_devices {
        device.options_file = Some(candidate.path().into());
    }
    let own = config.local_node(None)?;
    let fencing = Fencing::new(options, &config, false)?;
    let mut problems = Problems::new(&own.name);
    let methods = fencing.plan.methods.values().flatten();
    for (call, _) in methods.flat_map(|method| &method.calls) {
        let Some(metadata) = fencing.plan.known.get(&call.agent) else {
            continue;
        };
        for complaint in metadata.complaints(&call.options) {
            problems.error(Check::FENCE_CONFIG.fails(complaint));
        }
    }
    for target in &config.nodes {
        if target.id != own.id && targets.contains(&NodeId(target.id)) {
            fencing.test(target, false, &mut problems);
        }
    }
    Ok(problems.into_vec())
}

/// What a device has said about a node.
struct DeviceAnswer {
    method: String,
    device: String,
    answer: Answer,
    /// Why it has failed or was not asked.
    failure: String,
    took_ms: u64,
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Asks the fence devices about other nodes.
pub(super) struct Fencing<'a> {
    config: &'a Config,
    pub(super) plan: Plan,
    readable: BTreeMap<Switch, Readable>,
    runtime: tokio::runtime::Runtime,
    /// fenced's socket, if it has this configuration. Only it has credentials.
    fenced: Option<PathBuf>,
    members: Vec<NodeId>,
}

impl<'a> Fencing<'a> {
    pub(super) fn new(options: &Options, config: &'a Config, is_active: bool) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let mut plan = Plan::of_checker(config);
        runtime.block_on(plan.ask_agents());
        let socket = Daemon::Fenced.socket(&options.socket);
        let has_fenced =
            is_active && fenced_client::call(&socket, &fenced_client::Request::Status).is_ok();
        let nodes = cmand::nodes(options).unwrap_or_default().into_iter();
        let members = nodes.filter(|node| node.member);
        Ok(Self {
            members: members.map(|node| node.node).collect(),
            config,
            readable: plan.readable(),
            plan,
            runtime,
            fenced: has_fenced.then_some(socket),
        })
    }

    pub(super) fn turn_ms(&self, own: &Node, target: &Node) -> u64 {
        let [own, target] = [own.id, target.id].map(NodeId);
        let attempt = |node| (node, self.plan.tie_attempt(node, Disks::TIMEOUT));
        let times = TieTimes {
            head_start_ms: self.config.fence.tie_delay_ms.map(u64::from),
            attempts: [own, target].map(attempt).into(),
            chance: 0,
        };
        times.longest_wait_ms(own, target, self.config.cluster.detection_ms.into())
    }

    /// Runs a query without fenced.
    fn run(&self, call: &fence_agent::AgentCall, action: config::Action) -> Outcome {
        if call.is_reservation()
            && let Ok(own) = self.config.local_node(None)
            && let Some(scheme) = self.plan.scheme(&self.config.cluster.name, NodeId(own.id))
        {
            return match storage_io::admin::check(&scheme) {
                Ok(()) => Outcome::Success,
                Err(failure) => Outcome::Failure(failure),
            };
        }
        self.runtime.block_on(fence_agent::run(call, action))
    }

    fn ask_through_fenced(&self, node: NodeId) -> Option<Vec<DeviceAnswer>> {
        let request = fenced_client::Request::Test { node };
        let reply = fenced_client::call_within(self.fenced.as_ref()?, TEST_LIMIT, &request);
        let Ok(fenced_client::Reply::Test(tests)) = reply else {
            return None;
        };
        let answers = tests.into_iter().map(|test| DeviceAnswer {
            method: test.method,
            device: test.device,
            answer: test.answer,
            failure: test.failure,
            took_ms: test.took_ms,
        });
        Some(answers.collect())
    }

    fn ask_directly(&self, node: NodeId) -> Vec<DeviceAnswer> {
        let answers = self.plan.questions(node).into_iter().map(|question| {
            let device = self.config.fence_device(&question.call.device);
            let can_log_in = device.is_some_and(|device| device.credential.is_none());
            let action = question.action.filter(|_| can_log_in);
            let begun = Instant::now();
            let (answer, failure) = match action.map(|action| self.run(&question.call, action)) {
                None => (
                    Answer::NotAsked,
                    "it has no such action, or needs fenced".to_owned(),
                ),
                Some(Outcome::Success) => (Answer::Answers, String::new()),
                Some(Outcome::Off) => (Answer::Off, String::new()),
                Some(Outcome::Failure(why)) => (Answer::Failed, why),
            };
            DeviceAnswer {
                method: question.method,
                device: question.call.device,
                answer,
                failure,
                took_ms: milliseconds(begun.elapsed()),
            }
        });
        answers.collect()
    }

    /// A node's methods, untested.
    pub(super) fn methods(&self, target: &Node) -> Vec<Method> {
        let node = NodeId(target.id);
        let levels = self.plan.course(Purpose::Victim, node).levels.into_iter();
        levels.map(|level| self.method(node, level)).collect()
    }

    fn method(&self, node: NodeId, level: Level) -> Method {
        // The watchdog's method is not among the configured ones.
        let configured = self.plan.methods[&node].get(level.index as usize);
        let kind = match configured.map(|method| method.coverage(&self.plan.known)) {
            None => Some(FenceKind::Watchdog),
            Some(Some(End::Boot)) => Some(FenceKind::Power),
            Some(Some(End::CutOff { .. })) => Some(FenceKind::Fabric),
            Some(None) => None,
        };
        let switch = Switch {
            node,
            method: level.name.clone(),
        };
        let devices = level.steps.iter().map(|step| step.call.place().to_owned());
        Method {
            kind,
            answers: None,
            took_ms: 0,
            asks_early: self
                .readable
                .get(&switch)
                .is_some_and(|method| method.asks_early),
            delay_ms: configured.map_or(0, |method| milliseconds(method.delay.most)),
            limit_ms: milliseconds(level.limit()),
            devices: devices.collect(),
            steps: Vec::from_iter(level.steps.iter().map(|step| step.action.to_string())),
            name: level.name,
        }
    }

    /// A node's methods, after a query of their devices.
    pub(super) fn test(&self, target: &Node, is_on: bool, problems: &mut Problems) -> Vec<Method> {
        let node = NodeId(target.id);
        let mut methods = self.methods(target);
        for method in &mut methods {
            method.answers = Some(true);
        }
        let answers = self.ask_through_fenced(node);
        for said in answers.unwrap_or_else(|| self.ask_directly(node)) {
            let is_watchdog = target.fence.iter().all(|method| method.name != said.method);
            for method in methods
                .iter_mut()
                .filter(|method| method.name == said.method)
            {
                method.took_ms += said.took_ms;
            }
            let Some(fault) = self.fault(node, is_on, is_watchdog, &said) else {
                continue;
            };
            let was_asked = said.answer != Answer::NotAsked;
            // A call that several methods share is asked only once.
            for (place, method) in methods.iter_mut().enumerate() {
                let uses_device = match target.fence.get(place) {
                    Some(configured) => {
                        let mut calls = configured.devices.iter();
                        calls.any(|call| call.device == said.device)
                    }
                    None => is_watchdog,
                };
                if uses_device && method.answers != Some(false) {
                    method.answers = was_asked.then_some(false);
                }
            }
            let device = said.device;
            if was_asked {
                // The text is that of `health`, for all targets, so that it is shown once.
                let finding =
                    Check::FENCE_DEVICE_FAILING.fails(format!("device {device}: {fault}"));
                problems.error(finding.about_node(&target.name));
            } else {
                let text = format!("device {device} was not tested: {fault}");
                let finding = Check::FENCE_DEVICE_UNTESTED.fails(text);
                let finding = finding.with_remedy("test it with `cman_tool drill`");
                problems.warning(finding.about(Subject::Device(device)));
            }
        }
        methods
    }

    /// What is wrong with an answer about a node that `is_on` or not.
    fn fault(
        &self,
        node: NodeId,
        is_on: bool,
        is_watchdog: bool,
        said: &DeviceAnswer,
    ) -> Option<String> {
        let device = self.config.fence_device(&said.device);
        let agent = device.and_then(|device| self.plan.known.get(&device.agent));
        match said.answer {
            // A node arms its watchdog when it joins.
            Answer::Failed if is_watchdog && !self.members.contains(&node) => None,
            Answer::Failed | Answer::NotAsked => Some(said.failure.clone()),
            // A fabric is closed until the node first joins.
            Answer::Off if is_on && !agent.is_some_and(Metadata::is_fabric) => {
                Some("it reports the running node as off; check the plug".to_owned())
            }
            Answer::On | Answer::Off | Answer::Answers => None,
        }
    }
}

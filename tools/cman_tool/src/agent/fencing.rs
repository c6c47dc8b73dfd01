// SPDX-License-Identifier: GPL-2.0-only
//! Asks the fence devices about other nodes, without fencing any.

use std::io::Write;
use std::time::Duration;

use anyhow::Result;
use cluster_admin::pushes::Step;
use cluster_admin::report::Means;
use cluster_admin::report::Method;
use cluster_admin::report::Problem;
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
use fence_agent::Metadata;
use fence_agent::Outcome;
use fence_agent::Plan;
use fence_agent::Purpose;
use fenced_client::Answer;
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
    targets: &[u32],
) -> Result<Vec<Problem>> {
    let (mut config, mut candidate) = (
        Step::new(text)?.config,
        tempfile::NamedTempFile::new_in("/run")?,
    );
    candidate.write_all(&file.content.0)?;
    config
        .fence_devices
        .retain(|it| it.options_file.as_ref() == Some(&file.path));
    for device in &mut config.fence_devices {
        device.options_file = Some(candidate.path().into());
    }
    let (own, fencing) = (
        config.local_node(None)?,
        Fencing::new(options, &config, false)?,
    );
    let mut problems = Problems::new(&own.name);
    for (call, _) in fencing
        .plan
        .methods
        .values()
        .flatten()
        .flat_map(|it| &it.calls)
    {
        let complaints = fencing
            .plan
            .known
            .get(&call.agent)
            .map(|it| it.complaints(&call.options));
        complaints
            .into_iter()
            .flatten()
            .for_each(|it| problems.error(Check::FENCE_CONFIG.fails(it)));
    }
    for target in config
        .nodes
        .iter()
        .filter(|it| it.id != own.id && targets.contains(&it.id))
    {
        fencing.test(target, false, &mut problems);
    }
    Ok(problems.into_vec())
}

/// Asks the fence devices about other nodes.
pub(super) struct Fencing<'a> {
    config: &'a Config,
    pub(super) plan: Plan,
    runtime: tokio::runtime::Runtime,
    /// fenced's socket, if it has this configuration. Only it has credentials.
    fenced: Option<std::path::PathBuf>,
    members: Vec<NodeId>,
}

impl<'a> Fencing<'a> {
    pub(super) fn new(options: &Options, config: &'a Config, is_active: bool) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let mut plan = Plan::of_checker(config);
        runtime.block_on(plan.ask_agents());
        let answers = |it: &std::path::PathBuf| {
            fenced_client::call(it, &fenced_client::Request::Status).is_ok()
        };
        let fenced = is_active
            .then(|| Daemon::Fenced.socket(&options.socket))
            .filter(answers);
        let nodes = cmand::nodes(options).unwrap_or_default().into_iter();
        Ok(Self {
            members: nodes.filter(|it| it.member).map(|it| it.node).collect(),
            config,
            plan,
            runtime,
            fenced,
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
    fn run(&self, call: &fence_agent::Call, action: config::Action) -> Outcome {
        let own = self
            .config
            .local_node(None)
            .ok()
            .filter(|_| call.is_reservation());
        match own.and_then(|it| self.plan.scheme(&self.config.cluster.name, NodeId(it.id))) {
            Some(scheme) => storage_io::admin::check(&scheme)
                .map_or_else(Outcome::Failure, |()| Outcome::Success),
            None => self.runtime.block_on(fence_agent::run(call, action)),
        }
    }

    /// The method, the device, the answer and the error of each question.
    fn ask(&self, node: NodeId) -> Vec<(String, String, Answer, String)> {
        let request = fenced_client::Request::Test { node };
        let reply = self
            .fenced
            .as_ref()
            .map(|it| fenced_client::call_within(it, TEST_LIMIT, &request));
        if let Some(Ok(fenced_client::Reply::Test(tests))) = reply {
            return tests
                .into_iter()
                .map(|it| (it.method, it.device, it.answer, it.failure))
                .collect();
        }
        let answers = self.plan.questions(node).into_iter().map(|question| {
            let device = self.config.fence_device(&question.call.device);
            let action = question
                .action
                .filter(|_| device.is_some_and(|it| it.credential.is_none()));
            let outcome = action.map(|it| self.run(&question.call, it));
            let (answer, failure) = match outcome {
                None => (
                    Answer::NotAsked,
                    "it has no such action, or needs fenced".to_owned(),
                ),
                Some(Outcome::Success) => (Answer::Answers, String::new()),
                Some(Outcome::Off) => (Answer::Off, String::new()),
                Some(Outcome::Failure(why)) => (Answer::Failed, why),
            };
            (question.method, question.call.device, answer, failure)
        });
        answers.collect()
    }

    /// A node's methods, untested.
    pub(super) fn methods(&self, target: &Node) -> Vec<Method> {
        let (node, ms) = (NodeId(target.id), |time: Duration| {
            u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
        });
        let methods = self
            .plan
            .course(Purpose::Victim, node)
            .levels
            .into_iter()
            .map(|level| {
                let own = self.plan.methods[&node].get(level.index as usize);
                let means = match own.map(|it| it.coverage(&self.plan.known)) {
                    None => Some(Means::Watchdog),
                    Some(Some(End::Boot)) => Some(Means::Power),
                    Some(Some(End::CutOff { .. })) => Some(Means::Fabric),
                    Some(None) => None,
                };
                Method {
                    means,
                    answers: None,
                    delay_ms: own.map_or(0, |it| ms(it.delay.most)),
                    limit_ms: ms(level.limit()),
                    places: level
                        .steps
                        .iter()
                        .map(|it| it.call.place().to_owned())
                        .collect(),
                    name: level.name,
                }
            });
        methods.collect()
    }

    /// A node's methods, after a query of their devices.
    pub(super) fn test(&self, target: &Node, is_on: bool, problems: &mut Problems) -> Vec<Method> {
        let (name, mut methods) = (&target.name, self.methods(target));
        methods.iter_mut().for_each(|it| it.answers = Some(true));
        for (method, device, answer, failure) in self.ask(NodeId(target.id)) {
            let agent = self
                .config
                .fence_device(&device)
                .and_then(|it| self.plan.known.get(&it.agent));
            let is_watchdog = target.fence.iter().all(|it| it.name != method);
            let why = match answer {
                // A node arms its watchdog when it joins.
                Answer::Failed if is_watchdog && !self.members.contains(&NodeId(target.id)) => {
                    continue;
                }
                Answer::Failed | Answer::NotAsked => failure,
                // A fabric is closed until the node first joins.
                Answer::Off if is_on && !agent.is_some_and(Metadata::is_fabric) => {
                    "it reports the running node as off; check the plug".to_owned()
                }
                Answer::On | Answer::Off | Answer::Answers => continue,
            };
            // A call that several methods share is asked only once.
            let uses_it = |place: usize| {
                target.fence.get(place).map_or(is_watchdog, |it| {
                    it.devices.iter().any(|it| it.device == device)
                })
            };
            for (_, it) in methods
                .iter_mut()
                .enumerate()
                .filter(|(place, it)| uses_it(*place) && it.answers != Some(false))
            {
                it.answers = (answer != Answer::NotAsked).then_some(false);
            }
            if answer == Answer::NotAsked {
                let text = format!("device {device} was not tested: {why}");
                problems.warning(
                    Check::FENCE_DEVICE_UNTESTED
                        .fails(text)
                        .about(Subject::Device(device)),
                );
            } else {
                let text = format!("cannot fence {name} with device {device}: {why}");
                problems.error(Check::FENCE_DEVICE_FAILING.fails(text).about_node(name));
            }
        }
        methods
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! cmand on each machine: its core, and the routing of its effects.

mod changes;
mod checks;
mod clients;
mod keys;
mod store;
mod tokens;

use std::collections::BTreeMap;

use cmand_core::StateWrite;
use cmand_core::{
    Absent, BootId, Config, Core, Effect, Incarnation, Instant, LinkId, NodeId, Petition,
    RememberedConfig, Tie,
};
use fenced_core::node::Input;

use self::changes::{Service, new_service};
use self::checks::is_deceived_in;
use self::clients::{ASK_MS, answer_probe};
use self::keys::KeyHistory;
use self::store::begin_write;
use self::tokens::Issued;
use crate::coverage::input;
use crate::env::machine::{CLUSTER, boot_id, secret};
use crate::env::network::endpoint;
use crate::env::{Env, trace};
use crate::event::{Event, HolderStep, Update, WitnessStep};
use crate::line::{DaemonKind, End, Line, News, Process};
use crate::per_node::PerNode;
use crate::racks::steps::DeviceStep;
use crate::violation::{Violation, broken};
use crate::{Feature, PlantedFault};

/// The token of the probe that follows an agent with a wrong plug.
pub(crate) const AGENT_PROBE: u64 = u64::MAX;

/// The token of the first probe for a rack.
pub(crate) const RACK_PROBES: u64 = 1 << 63;

/// A running cmand: its core and who is connected with it.
pub(crate) struct Cmand {
    pub(crate) process: u64,
    pub(crate) core: Core,
    service: Service,
    /// The incarnation of this cmand.
    pub(crate) incarnation: u64,
    /// Clients that hear of views.
    pub(crate) subscribers: Vec<Process>,
    /// The client that is the member of each group.
    owners: BTreeMap<String, Process>,
    /// The client that is told when a fenced boot is heard again.
    watcher: Option<Process>,
    /// The fenced that is told of ties, and sees to the fencing.
    tie_breaker: Option<Process>,
    pub(crate) tie: Option<Tie>,
    /// The unanswered petition to the witness.
    pub(crate) petition: Option<(Petition, witness_core::Client)>,
    /// The nodes that cmand was told to keep out, and when.
    kept_out: Vec<(NodeId, Option<BootId>, u64)>,
    pub(crate) view: Option<cmand_core::View>,
    tokens: cmand_core::tokens::Tokens<u64>,
    quorate: Option<bool>,
    pub(crate) expelled: bool,
    /// When the timer goes off that was set last.
    timer_ms: Option<u64>,
}

impl Cmand {
    /// Whether this node is quorate.
    pub(crate) fn is_quorate(&self) -> bool {
        self.quorate == Some(true) && !self.expelled
    }

    /// The incarnation of a node in the view.
    pub(crate) fn incarnation_of(&self, node: u32) -> Option<Incarnation> {
        let member = self.view.as_ref()?.member(NodeId(node))?;
        Some(member.incarnation)
    }
}

#[derive(Default)]
pub(crate) struct Cmands {
    pub(crate) nodes: PerNode<Option<Cmand>>,
    keys: KeyHistory,
    tokens: Issued,
}

impl Cmands {
    pub(crate) fn new(nodes: u32) -> Self {
        Self {
            nodes: PerNode::new(nodes),
            ..Self::default()
        }
    }

    /// The operator has wiped the state files, after which tokens may start again.
    pub(crate) fn forget_tokens(&mut self) {
        self.tokens.clear();
    }

    /// The quorate nodes.
    pub(crate) fn quorate_nodes(&self) -> Vec<u32> {
        let all = self.nodes.iter();
        let quorate = all.filter(|(_, it)| it.as_ref().is_some_and(Cmand::is_quorate));
        quorate.map(|(node, _)| *node).collect()
    }

    pub(crate) fn start(
        &mut self,
        env: &mut Env,
        node: u32,
        process: u64,
        mut core: Core,
        incarnation: u64,
    ) -> Result<(), Violation> {
        env.machines[node]
            .processes
            .insert(DaemonKind::Cmand, process);
        // Until fenced has spoken, nobody knows who has to be fenced.
        input!(core, keep_listed(0, &[]));
        input!(core, set_startup_fencing(true));
        let service = new_service(env, node);

        self.nodes[node] = Some(Cmand {
            process,
            core,
            service,
            incarnation,
            subscribers: Vec::new(),
            owners: BTreeMap::new(),
            watcher: None,
            tie_breaker: None,
            tie: None,
            petition: None,
            kept_out: Vec::new(),
            view: None,
            tokens: cmand_core::tokens::Tokens::new(NodeId(node)),
            quorate: None,
            expelled: false,
            timer_ms: None,
        });
        trace!(env, "node {node}: cmand begins as {incarnation:x}");
        update(env, node, Update::Own(incarnation));
        self.set_beat(env, node);
        env.after(ASK_MS, Event::Ask { node, process });
        self.run_changes(env, node, |_, _| ())
    }

    /// Calls the core, and carries out what it wants done.
    pub(crate) fn call<T>(
        &mut self,
        env: &mut Env,
        node: u32,
        f: impl FnOnce(&mut Core, Instant, &mut Vec<Effect>) -> T,
    ) -> Result<Option<T>, Violation> {
        let now = env.clock(node);
        let Some(cmand) = &mut self.nodes[node] else {
            return Ok(None);
        };
        let mut effects = Vec::new();
        let result = f(&mut cmand.core, now, &mut effects);
        for effect in effects {
            env.summary.coverage.note(&effect);
            aim(env, node, &effect);
            self.route_effect(env, node, effect)?;
        }
        self.set_beat(env, node);
        Ok(Some(result))
    }

    fn set_beat(&mut self, env: &mut Env, node: u32) {
        let now_ms = env.now_ms;
        let cmand = self.nodes[node].as_ref();
        let due = cmand.and_then(|it| it.core.next_timeout());
        let due = due.map(|at| env.real_ms(node, at.0));
        let Some(cmand) = &mut self.nodes[node] else {
            return;
        };
        let (process, timer_ms) = (cmand.process, cmand.timer_ms);
        let Some(due) = due else {
            return;
        };
        let due = due.max(now_ms);
        if timer_ms.is_some_and(|at| at <= due) {
            return;
        }
        cmand.timer_ms = Some(due);
        env.at(due, Event::Beat { node, process });
    }

    pub(crate) fn handle_timeout(
        &mut self,
        env: &mut Env,
        node: u32,
        process: u64,
    ) -> Result<(), Violation> {
        if env.running(node, DaemonKind::Cmand) != Some((DaemonKind::Cmand, process)) {
            return Ok(());
        }
        let now_ms = env.now_ms;
        if let Some(cmand) = &mut self.nodes[node] {
            if cmand.timer_ms.is_none_or(|at| at > now_ms) {
                return Ok(());
            }
            cmand.timer_ms = None;
        }
        self.call(env, node, |core, now, fx| {
            input!(core, handle_timeout(now, fx))
        })?;
        if env.plan.has(Feature::Tokens) {
            self.request_tokens(env, node)?;
        }
        Ok(())
    }

    fn route_effect(&mut self, env: &mut Env, node: u32, effect: Effect) -> Result<(), Violation> {
        if env.plan.has(Feature::Tokens) && self.issue_tokens(env, node, &effect)? {
            return Ok(());
        }
        if let Effect::View(_)
        | Effect::Quorum { .. }
        | Effect::Expelled { .. }
        | Effect::Rejoining { .. } = effect
        {
            self.notify_service(env, node, effect.clone())?;
        }
        match effect {
            Effect::Send { to, bytes } => env.put_datagram(node, to, &bytes),
            Effect::View(view) => {
                trace!(
                    env,
                    "node {node} view {} {:?} departed {:?} quorate: {}",
                    view.number,
                    view.members.iter().map(|m| m.node.0).collect::<Vec<_>>(),
                    view.departed,
                    view.quorate
                );
                if let Some(cmand) = &self.nodes[node] {
                    let file = &env.files[cmand.service.counted];
                    env.checks
                        .views
                        .count_votes(file, cmand.view.as_ref(), &view)?;
                }
                self.check_granted(env, node, &view)?;
                let cmand = self.nodes[node].as_mut();
                let incarnation = cmand.map_or(0, |cmand| {
                    cmand.view = Some(view.clone());
                    cmand.incarnation
                });
                // The other node may make another view with the same number.
                if !is_deceived_in(env, node, &view) {
                    env.checks.views.told(node, incarnation, &view)?;
                }
                env.machines[node].is_remnant = !view.quorate;
                self.check_links(env, &view)?;
                self.check_kept_out(env, &view)?;
                self.tell_subscribers(env, node, &News::View(view));
            }
            Effect::Quorum {
                quorate,
                may_lock,
                reason,
            } => {
                trace!(env, "node {node} quorate: {quorate} {reason}");
                if let Some(cmand) = &mut self.nodes[node] {
                    cmand.quorate = Some(quorate);
                }
                env.machines[node].was_quorate |= quorate;
                update(env, node, Update::Quorum(may_lock));
                self.tell_subscribers(env, node, &News::Quorum(quorate));
                if may_lock && !quorate {
                    self.tell_subscribers(env, node, &News::Remnant);
                }
            }
            Effect::Peer {
                node: other,
                incarnation,
                up,
            } => {
                let (other, incarnation) = (other.0, incarnation.0);
                update(
                    env,
                    node,
                    Update::Node {
                        other,
                        incarnation,
                        up,
                    },
                );
            }
            Effect::Group(group) => {
                let ended = group.members.iter().all(|member| member.0 != node);
                let name = group.group.clone();
                self.tell_owner(env, node, &name, News::Group(group));
                if let Some(cmand) = self.nodes[node].as_mut().filter(|_| ended) {
                    cmand.owners.remove(&name);
                }
            }
            Effect::Message {
                group,
                from,
                payload,
            } => {
                let name = group.clone();
                let message = News::Message {
                    group,
                    from: from.0,
                    payload,
                };
                self.tell_owner(env, node, &name, message);
            }
            Effect::Key(_) if !env.plan.has(Feature::Rotation) => {
                return broken(format!("node {node} has another key"));
            }
            // A node with a file of its own is behind, too.
            Effect::Behind { .. } | Effect::Key(_) => self.notify_service(env, node, effect)?,
            Effect::Told { .. }
            | Effect::Count { .. }
            | Effect::Reconfigured
            | Effect::Offered { .. } => {
                if !env.plan.has_changes() {
                    return broken(format!("node {node}: {effect:?}, and no file was pushed"));
                }
                self.notify_service(env, node, effect)?;
            }
            Effect::Expelled { reason } => {
                trace!(env, "node {node} is expelled: {reason}");
                if let Some(cmand) = &mut self.nodes[node] {
                    cmand.expelled = true;
                }
                self.tell_subscribers(env, node, &News::Expelled);
                env.need_reset(node);
            }
            Effect::Rejoining {
                incarnation,
                reason,
                ..
            } => {
                trace!(env, "node {node} joins again as {incarnation}: {reason}");
                if let Some(cmand) = &mut self.nodes[node] {
                    cmand.view = None;
                    cmand.incarnation = incarnation.0;
                }
                update(env, node, Update::Own(incarnation.0));
            }
            Effect::BestLink { node: other, link } => {
                let other = other.0;
                update(env, node, Update::BestLink { other, link });
            }
            Effect::Refused { reason }
                if env.plan.has(Feature::Rotation) && reason.contains("the key file") =>
            {
                trace!(env, "node {node} is refused: {reason}");
                env.at_once(Event::End {
                    node,
                    who: DaemonKind::Cmand,
                    why: End::Failed,
                });
                self.copy_key(env, node);
            }
            Effect::Refused { reason } => {
                return broken(format!("node {node} is refused: {reason}"));
            }
            Effect::Left if env.machines[node].is_stopping => env.at_once(Event::Halt { node }),
            Effect::Left => return broken(format!("node {node} left unasked")),
            Effect::Tie(tie) => {
                trace!(env, "node {node} tie: {tie:?}");
                if let Some(cmand) = &mut self.nodes[node] {
                    cmand.tie = tie;
                }
                self.tell_tie(env, node);
            }
            Effect::Petition(petition) => {
                env.at_once(Event::Witness(WitnessStep::Petition(node, petition)))
            }
            Effect::Remember(write) => begin_write(env, node, write),
            Effect::PeerExpelled(other, boot) => {
                if let Some((own, fenced)) = env
                    .running(node, DaemonKind::Cmand)
                    .zip(env.running(node, DaemonKind::Fenced))
                    && env.mistake != Some(PlantedFault::ExpelledIgnored)
                {
                    env.send_line(
                        node,
                        own,
                        fenced,
                        Line::Fenced(Input::PeerExpelled(other, boot)),
                    );
                }
            }
            Effect::Returned {
                node: other,
                incarnation,
                boot,
                stale_view,
            } => {
                trace!(env, "node {node} hears {other} again: {stale_view:?}");
                let watcher = self.nodes[node].as_ref();
                let told = watcher
                    .and_then(|cmand| Some(((DaemonKind::Cmand, cmand.process), cmand.watcher?)));
                if let Some((own, watcher)) = told
                    && env.mistake != Some(PlantedFault::ReturnIgnored)
                {
                    let returned = Input::Returned {
                        node: other,
                        incarnation,
                        boot_id: boot,
                        stale_view,
                    };
                    env.send_line(node, own, watcher, Line::Fenced(returned));
                }
            }
            Effect::Lease(start) => self.pass_lease(env, node, start, false),
            Effect::LastLease(start) => self.pass_lease(env, node, start, true),
            Effect::Probed {
                token: AGENT_PROBE,
                alive,
            } => env.at_once(Event::Verified {
                node,
                is_alive: alive,
            }),
            Effect::Probed { token, alive } if token >= RACK_PROBES => env.at_once(Event::Device(
                DeviceStep::Probed(token - RACK_PROBES, alive),
            )),
            Effect::Late(nodes) => {
                let daemons = env
                    .running(node, DaemonKind::Cmand)
                    .zip(env.running(node, DaemonKind::Fenced));
                if let Some((own, fenced)) = daemons {
                    let late = Input::Plug(fenced_core::plugs::Input::Late(nodes));
                    env.send_line(node, own, fenced, Line::Fenced(late));
                }
            }
            Effect::Probed { token, alive } => answer_probe(env, node, token, Ok(alive)),
            Effect::Event(event @ cmand_core::Event::GroupTableDiffers { .. }) => {
                return broken(format!("node {node}: {event}"));
            }
            Effect::Event(event) => trace!(env, "node {node} cmand: {event}"),
        }
        Ok(())
    }

    /// A datagram arrives, if nothing is between the two.
    pub(crate) fn datagram(
        &mut self,
        env: &mut Env,
        link: LinkId,
        from: u32,
        to: u32,
        bytes: &[u8],
    ) -> Result<(), Violation> {
        if !env.network.passes(link.0, from, to) {
            return Ok(());
        }
        self.call(env, to, |core, now, fx| {
            input!(core, handle_datagram(now, endpoint(from, link), bytes, fx));
        })?;
        self.check_heard(env, link, (from, to), bytes)
    }

    fn pass_lease(&self, env: &mut Env, node: u32, start: Instant, is_last: bool) {
        let delay_ms = env.random.within(0, env.plan.daemon_ms);
        if let Some(process) = self.nodes[node].as_ref().map(|it| it.process) {
            let (boot, step) = (
                env.machines[node].boot,
                HolderStep::Renew {
                    process,
                    start,
                    is_last,
                },
            );
            env.after(delay_ms, Event::Holder { node, boot, step });
        }
    }
}

pub(crate) fn cmand_config(env: &mut Env, node: u32) -> Config {
    let (boot_number, own_file) = (env.machines[node].boot, env.machines[node].own_file);
    let (view_floor, mut remembered) = env.machines[node].disk.memory;
    if env.mistake == Some(PlantedFault::FileForgotten) {
        remembered = RememberedConfig::Nothing;
    }
    let mut live = env.live_config(env.file_of(node));
    if own_file {
        live.nodes.retain(|id, _| id.0 == node);
        live.nodes.values_mut().for_each(|own| own.votes = 1);
        live.absent = Absent::default();
    }
    if own_file || env.mistake == Some(PlantedFault::MinorityActs) {
        live.expected_votes = 1;
    }
    Config {
        cluster: CLUSTER.to_owned(),
        key: secret(env.machines[node].disk.key).0,
        node: NodeId(node),
        incarnation: Incarnation(env.random.next_u64()),
        boot: boot_id(node, boot_number),
        nodes: live.nodes,
        priorities: live.priorities,
        expected_votes: live.expected_votes,
        ties: live.ties,
        wait_for_all: live.wait_for_all,
        has_fencing: true,
        absent: live.absent,
        detection_ms: live.detection_ms,
        answer_ms: live.answer_ms,
        is_permissive: false,
        view_floor,
        remembered,
        half: env.machines[node].disk.half,
        open: env.machines[node].disk.open.clone(),
        seed: env.random.next_u64(),
    }
}

/// Perhaps schedules a fault for a node in the middle of a ballot, a join, a tie or a window's end.
fn aim(env: &mut Env, node: u32, effect: &Effect) {
    let percent =
        if let Effect::Remember(StateWrite { open: Some(_), .. }) | Effect::View(_) = effect {
            3
        } else if let Effect::Tie(Some(_))
        | Effect::Petition(Some(_))
        | Effect::Event(cmand_core::Event::WindowClosed) = effect
        {
            20
        } else {
            return;
        };
    if env.plan.has(Feature::Aimed) && env.has_faults() && env.random.percent(percent) {
        let delay_ms = env
            .random
            .within(0, env.plan.sync_ms + env.plan.network.wire_ms);
        env.after(delay_ms, Event::Strike { node });
    }
}

/// Sends an update to the kernel.
fn update(env: &mut Env, node: u32, update: Update) {
    if let Some((_, process)) = env.running(node, DaemonKind::Cmand) {
        let at = env.in_order(node, [Some(DaemonKind::Cmand), None]);
        env.at(
            at,
            Event::Update {
                node,
                process,
                update,
            },
        );
    }
}

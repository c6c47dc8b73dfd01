// SPDX-License-Identifier: GPL-2.0-only
//! The parameters that a seed decides before a run: sizes, speeds, and which faults how often.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use fenced_core::NodeId;
use fenced_core::domain::{LIMITS, Limits};
use kit::Random;

use crate::features::Feature;
use crate::features::Features;
use crate::file::File;
use crate::racks::layout::Layout;

/// A cluster with more nodes gets a short plan: see [`Plan::fit_to_size`].
const SMALL: u32 = 8;

/// The longest outage of the fence devices, ms: several turns of both nodes.
pub(crate) const OUTAGE_MS: u64 = 40_000;

/// The plan of one run.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    /// What the seed has drawn.
    pub(crate) features: Features,
    /// Machines: 2 to 5, unless more are asked for.
    pub(crate) nodes: u32,
    /// The configuration file that all machines have at first.
    pub(crate) file: File,
    /// Longest way between the daemons, and between a daemon and its kernel, ms.
    pub(crate) daemon_ms: u64,
    /// Longest time until a write of cmand is on disk, ms.
    pub(crate) sync_ms: u64,
    /// So long no machine or daemon fails, ms.
    pub(crate) quiet_ms: u64,
    /// Until then things go wrong; afterwards everything is healed, ms.
    pub(crate) chaos_ms: u64,
    /// Longest pause between two things that go wrong, ms.
    pub(crate) disturb_ms: u64,
    /// Boots with a configuration file in which there is only the node itself, percent.
    pub(crate) own_file_percent: u64,
    /// Allocations fail for a while now and then.
    pub(crate) short_memory: bool,
    /// Longest time for which a daemon is stopped, ms.
    pub(crate) hang_ms: u64,
    /// One daemon is stopped for good when all have come to rest.
    pub(crate) hangs_for_good: bool,
    /// The weights of the faults.
    pub(crate) weights: Weights,
    pub(crate) load: Load,
    pub(crate) fencing: Fencing,
    pub(crate) network: Network,
}

/// The links between the machines.
#[derive(Debug, Clone)]
pub(crate) struct Network {
    /// Networks between the machines. Where there are several, some fail all the time.
    pub(crate) links: u8,
    /// Bytes that a connection takes and its peer has not read.
    pub(crate) send_buffer: usize,
    /// Longest way of a packet, ms.
    pub(crate) wire_ms: u64,
    /// Datagrams that get lost, percent.
    pub(crate) lost_percent: u64,
    /// Datagrams that come twice, percent.
    pub(crate) doubled_percent: u64,
    /// Kernels speak as in-tree nodes do, and prove nothing to each other.
    pub(crate) clear_wire: bool,
}

/// The fence methods, and how they fail.
#[derive(Debug, Clone)]
pub(crate) struct Fencing {
    /// A machine that was fenced needs so much longer to boot, ms.
    pub(crate) off_ms: u64,
    /// In a tie of two nodes the one with the higher id gives the other one so much time, ms;
    /// none: as much as fenced gives by default.
    pub(crate) tie_delay_ms: Option<u64>,
    /// The methods and devices of [`Feature::Racks`].
    pub(crate) rack: Option<Layout>,
    /// The machines arm watchdogs, and their clocks drift.
    pub(crate) has_watchdog: bool,
    /// The number of poison-pill disks.
    pub(crate) pill_disks: usize,
    /// Longest time that a fence agent needs to say what it has done, ms.
    pub(crate) agent_ms: u64,
    /// Fence agents that fail, percent.
    pub(crate) agent_fails_percent: u64,
    /// Fence agents that cut a node off from storage and leave it its power, percent of those
    /// against a node that holds nothing.
    pub(crate) cut_off_percent: u64,
    /// Limits on the data that a fence daemon keeps while the domain's state is on its way.
    pub(crate) fence_limits: Limits,
    /// Nodes by this number have a fence device in common.
    pub(crate) fenced_together: u32,
    /// Fence agents that say they have done what they have not, percent of those against a node
    /// that holds nothing: others would be given it.
    pub(crate) agent_lies_percent: u64,
}

/// The lockspace and its clients.
#[derive(Debug, Clone)]
pub(crate) struct Load {
    /// The wait after which deadlock detection considers a request; `None` disables it.
    pub(crate) deadlock_wait_ms: Option<u32>,
    /// With deadlock detection: the chance that a client cancels after each report, in percent.
    pub(crate) impatient_percent: u64,
    /// With deadlock detection: the number of lock owners on each node.
    pub(crate) owners: u64,
    /// Resources that clients lock.
    pub(crate) resources: u64,
    /// Locks that one client has at most.
    pub(crate) locks: usize,
    /// A lockspace has `1 << shard_bits` shards. With 2, the nodes have 1, 4 or 16.
    pub(crate) shard_bits: u32,
    /// How long idle resources stay, ms.
    pub(crate) toss_ms: u32,
    /// Longest pause of a client between two operations, ms.
    pub(crate) client_ms: u64,
    /// Share of operations with a value block, percent.
    pub(crate) lvb_percent: u64,
    /// Nodes with an odd id want the lockspace without directory: it loses it when the first of
    /// them joins.
    pub(crate) nodir: bool,
    /// Nodes leave the lockspace cleanly and come back.
    pub(crate) leaves: bool,
}

/// How often which thing goes wrong, relative to each other.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Weights {
    /// A machine loses power.
    pub(crate) crash: u64,
    /// The network falls apart, and heals later.
    pub(crate) partition: u64,
    /// One connection breaks.
    pub(crate) cut: u64,
    /// A daemon is killed on a machine that goes on.
    pub(crate) daemon: u64,
    /// A daemon is stopped for a while.
    pub(crate) hang: u64,
    /// A machine gets no time for a while.
    pub(crate) pause: u64,
}

impl Plan {
    /// Shares of the directory that a node keeps; some none.
    #[must_use]
    pub(crate) fn weight(&self, node: u32) -> u32 {
        (node + self.load.resources as u32) % 3
    }

    /// The devices that fence each node, by numbers.
    pub(crate) fn fence_devices(&self) -> BTreeMap<NodeId, BTreeSet<u32>> {
        let device = |node| BTreeSet::from([node / self.fencing.fenced_together]);
        let nodes = 1..=self.nodes;
        nodes.map(|node| (NodeId(node), device(node))).collect()
    }

    /// Draws the parameters that suit these features.
    pub(crate) fn new(features: Features, random: &mut Random, nodes: Option<u32>) -> Self {
        let has = |feature| features.has(feature);
        let is_pair = has(Feature::LyingTies) || has(Feature::DeviceOutage);
        let sizes: &[u32] = if has(Feature::Shutdowns) {
            &[3, 4, 4, 5]
        } else if has(Feature::Witness) {
            // Most clusters with a witness have two nodes or two equal sites.
            &[2, 2, 2, 3, 4, 4]
        } else {
            &[2, 3, 4, 5]
        };
        let nodes = nodes.or(random.pick(sizes)).filter(|_| !is_pair);
        let mut plan = Self::plain(features.clone(), random, nodes.unwrap_or(2));
        plan.file.two_node |= is_pair;
        if has(Feature::Votes) {
            plan.choose_options(random);
        }
        if has(Feature::Witness) {
            plan.add_witness(random);
        }
        if has(Feature::LostState) {
            plan.lose_state();
        }
        if has(Feature::Shutdowns) {
            plan.shut_down();
        }
        if has(Feature::LyingTies) {
            plan.lie_in_ties();
        }
        if has(Feature::DeviceOutage) {
            plan.lose_devices();
        }
        if has(Feature::Watchdog) || has(Feature::Pill) || has(Feature::PillCopies) {
            plan.add_watchdog(random);
        }
        if has(Feature::Racks) {
            plan.fencing.rack = Some(Layout::draw(random));
        }
        if has(Feature::Deadlocks) {
            plan.add_deadlocks(random);
        }
        // A false success in a tie has its own checker. A push may enable `two_node`.
        if plan.file.two_node
            || plan.file.window_ms.is_some()
            || has(Feature::Witness) && (has(Feature::Pushes) || has(Feature::Commands))
        {
            plan.fencing.agent_lies_percent = 0;
        }
        if plan.nodes > SMALL {
            plan.fit_to_size();
        }
        if has(Feature::SingleFault) {
            plan.remove_random_faults();
        }
        if has(Feature::Drills) {
            plan.remove_random_faults();
            plan.chaos_ms = 15_000;
            (plan.fencing.tie_delay_ms, plan.fencing.off_ms) = (None, 0);
        }
        plan
    }

    /// Whether the run has this feature.
    #[must_use]
    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.features.has(feature)
    }

    fn remove_random_faults(&mut self) {
        (
            self.network.lost_percent,
            self.own_file_percent,
            self.network.links,
        ) = (0, 0, 1);
        (self.fencing.agent_fails_percent, self.fencing.agent_ms) =
            (0, self.fencing.agent_ms.min(300));
        (self.load.leaves, self.hangs_for_good) = (false, false);
        (self.quiet_ms, self.disturb_ms, self.chaos_ms) = (5_000, 1_500, 60_000);
        (self.daemon_ms, self.load.client_ms) = (self.daemon_ms.min(20), 200);
    }

    /// Makes the run of a large cluster short, and still worth its time. Every node sends
    /// heartbeats to every other one on each link, so a second costs by the square of the nodes.
    /// With the faults of a small cluster no recovery of so many would ever end.
    fn fit_to_size(&mut self) {
        self.quiet_ms = 6_000;
        self.chaos_ms = 14_000;
        self.disturb_ms = 4_000;
        self.weights.crash += 12;
        self.weights.hang = 0;
        self.network.links = self.network.links.min(2);
        self.network.wire_ms = self.network.wire_ms.min(3);
        self.daemon_ms = self.daemon_ms.min(20);
        self.sync_ms = self.sync_ms.min(10);
        self.fencing.agent_ms = self.fencing.agent_ms.min(300);
        self.network.lost_percent = self.network.lost_percent.min(1);
        self.load.client_ms = 200;
        (self.fencing.off_ms, self.own_file_percent) = (0, 0);
        (self.load.leaves, self.hangs_for_good) = (false, false);
    }

    /// Frequent partitions, whose losers keep their stale views because fencing is slow.
    fn lose_state(&mut self) {
        self.load.client_ms = 200;
        self.weights.partition += 6;
        self.weights.crash += 2;
        (self.disturb_ms, self.fencing.agent_fails_percent) = (5_000, 60);
        // A node with an outdated configuration and no state can complete an outdated majority.
        (self.own_file_percent, self.file.window_ms) = (0, None);
    }

    /// Quick daemons and few other faults, so that most shutdowns complete.
    fn shut_down(&mut self) {
        (self.quiet_ms, self.disturb_ms, self.chaos_ms) = (7_000, 3_000, 45_000);
        (self.daemon_ms, self.load.client_ms) = (self.daemon_ms.min(20), 200);
        self.own_file_percent = 0;
        self.weights.partition += 1;
    }

    /// Two nodes are cut off from each other often, and for longer than their agents need.
    fn lie_in_ties(&mut self) {
        self.fencing.agent_ms = self.fencing.agent_ms.min(300);
        self.disturb_ms = self.disturb_ms.max(5_000);
        self.weights.partition += 8;
    }

    /// Two nodes are partitioned once, for longer than their fence devices are out of reach.
    fn lose_devices(&mut self) {
        self.fencing.tie_delay_ms = None;
        // The timetable assumes that no change of a lockspace count is in flight at the partition.
        self.load.leaves = false;
        self.fencing.agent_ms = self.fencing.agent_ms.min(300);
        // Nothing else may begin a tie, or delay the news of one by more than the margin.
        (
            self.network.lost_percent,
            self.own_file_percent,
            self.network.links,
        ) = (0, 0, 1);
        (self.quiet_ms, self.disturb_ms) = (8_000, 1_500);
        self.chaos_ms = self.quiet_ms + OUTAGE_MS + 15_000;

        self.load.client_ms = 200;
    }

    /// Fences by watchdog or poison pill. Faults are far enough apart for most waits to complete.
    fn add_watchdog(&mut self, random: &mut Random) {
        self.fencing.has_watchdog = true;
        let needs_disks = self.file.two_node || self.file.window_ms.is_some();
        if needs_disks || self.has(Feature::PillCopies) || self.has(Feature::Pill) {
            self.fencing.pill_disks = random.within(1, 3) as usize;
        }

        self.fencing.agent_ms = self.fencing.agent_ms.min(300);
        self.fencing.off_ms = random.pick(&[0, 12_000, 12_000]).unwrap_or(0);
        self.disturb_ms *= 2;
        (self.quiet_ms, self.load.client_ms) = (6_000, 200);
        self.chaos_ms += 20_000;
        self.weights.partition += u64::from(!self.is_calm()) * 3;
    }

    /// Fast clients and quick recoveries, so that most of the run is spent on deadlocks.
    fn add_deadlocks(&mut self, random: &mut Random) {
        self.load.deadlock_wait_ms = random.pick(&[100, 100, 100, 1_000]);
        self.load.impatient_percent = random.pick(&[0, 8, 15, 15]).unwrap_or(0);
        self.load.owners = random.pick(&[1, 1, 2, 3]).unwrap_or(1);
        (self.load.resources, self.load.locks) = (random.within(4, 8), random.index(3) + 1);
        (self.load.client_ms, self.quiet_ms, self.chaos_ms) = (15, 12_000, 24_000);
        self.daemon_ms = self.daemon_ms.min(20);
        self.sync_ms = self.sync_ms.min(10);
        self.fencing.agent_ms = self.fencing.agent_ms.min(300);
        self.hang_ms = self.hang_ms.min(2_000);
        self.network.lost_percent = self.network.lost_percent.min(1);
        (self.own_file_percent, self.hangs_for_good) = (0, false);
    }

    /// A witness, an even number of votes, and frequent partitions.
    fn add_witness(&mut self, random: &mut Random) {
        (self.file.two_node, self.file.breaker, self.file.window_ms) = (false, None, None);
        self.file.witness = Some(0);
        if self.file.expected_votes() % 2 == 1 {
            let node = NodeId(random.within(1, self.nodes.into()) as u32);
            let may_lower = self.file.votes[&node] > 0 && self.file.expected_votes() > 1;
            let change = if may_lower && random.percent(50) {
                -1
            } else {
                1
            };
            self.file
                .votes
                .entry(node)
                .and_modify(|it| *it = it.saturating_add_signed(change));
        }
        self.weights.partition += 6;
    }

    /// Chooses votes, quorum options and more links.
    fn choose_options(&mut self, random: &mut Random) {
        if !self.file.two_node || self.has(Feature::Pushes) {
            self.file = File::any(random, self.nodes, self.has(Feature::Pushes));
        }
        if random.percent(15) {
            self.network.links = random.pick(&[3, 3, 8]).unwrap_or(3);
        }
        if random.percent(30) {
            self.fencing.off_ms = 10_000;
        }
        if self.file.window_ms.is_some() {
            // Votes are left out only when a node is fenced and stays away in a quiet time.
            (self.fencing.off_ms, self.disturb_ms) = (15_000, 12_000);
            self.chaos_ms += 15_000;
            self.fencing.agent_ms = self.fencing.agent_ms.min(300);
            self.weights.crash += 6;
        }
        if self.file.breaker.is_some() && !self.is_calm() {
            self.weights.partition += 4;
        }
    }

    /// A plan with one vote for each node and a file that never changes.
    fn plain(features: Features, random: &mut Random, nodes: u32) -> Self {
        let calm = random.percent(10);

        let resources = random.within(1, 12);
        let locks = random.within(1, 6) as usize;
        let two_node = nodes == 2 && random.percent(75);
        Self {
            nodes,
            file: File::plain(nodes, two_node),
            quiet_ms: 3_000,
            daemon_ms: random.pick(&[2, 20, 300]).unwrap_or(2),
            sync_ms: [0, 10, 100, 600][random.index(4)],
            chaos_ms: random.within(15_000, 45_000),
            disturb_ms: random.pick(&[1_500, 5_000, 12_000]).unwrap_or(1_500),
            own_file_percent: random.pick(&[0, 0, 30]).unwrap_or(0),
            short_memory: random.percent(25),
            network: Network {
                links: if random.percent(33) { 2 } else { 1 },
                send_buffer: random.pick(&[5_000, 20_000, 200_000]).unwrap_or(5_000),
                wire_ms: random.pick(&[1, 3, 10, 60]).unwrap_or(1),
                lost_percent: random.pick(&[0, 1, 8]).unwrap_or(0),
                doubled_percent: random.pick(&[0, 5]).unwrap_or(0),
                clear_wire: random.percent(20),
            },
            fencing: Fencing {
                off_ms: 0,
                tie_delay_ms: Some(if random.percent(50) { 0 } else { 5_000 }),
                rack: None,
                has_watchdog: false,
                pill_disks: 0,
                agent_ms: random.pick(&[10, 300, 15_000]).unwrap_or(10),
                agent_fails_percent: random.pick(&[0, 30]).unwrap_or(0),
                cut_off_percent: 50 * u64::from(features.has(Feature::Fabric)),
                fence_limits: Limits {
                    heard: random.pick(&[LIMITS.heard, 0]).unwrap_or(0),
                    ..LIMITS
                },
                fenced_together: [1, 2, 100][random.index(3)],
                agent_lies_percent: 50 * u64::from(features.has(Feature::FalseSuccess)),
            },
            load: Load {
                deadlock_wait_ms: None,
                impatient_percent: 0,
                owners: 1,
                resources,
                locks,
                shard_bits: random.below(3) as u32,
                toss_ms: random.within(200, 3_000) as u32,
                client_ms: random.pick(&[15, 60, 200]).unwrap_or(60),
                lvb_percent: random.pick(&[0, 50, 100]).unwrap_or(0),
                nodir: random.percent(25),
                leaves: random.percent(40),
            },
            weights: if calm {
                Weights {
                    crash: 0,
                    partition: 0,
                    cut: 1,
                    daemon: 0,
                    hang: 0,
                    pause: 0,
                }
            } else {
                Weights {
                    crash: random.below(4),
                    partition: random.below(4),
                    cut: 1 + random.below(5),
                    daemon: random.below(4),
                    pause: random.below(4),
                    hang: random.below(3),
                }
            },
            hang_ms: random.pick(&[2_000, 8_000, 30_000]).unwrap_or(2_000),
            hangs_for_good: random.percent(30),
            features,
        }
    }

    /// Whether the configuration or the key changes during the run.
    #[must_use]
    pub(crate) fn has_changes(&self) -> bool {
        self.has(Feature::Pushes) || self.has(Feature::Rotation)
    }

    /// Whether no machine, daemon or network fails as a whole.
    #[must_use]
    pub(crate) fn is_calm(&self) -> bool {
        let Weights {
            crash,
            partition,
            cut: _,
            daemon,
            hang,
            pause,
        } = self.weights;
        let others = [
            Feature::Commands,
            Feature::Disks,
            Feature::SingleFault,
            Feature::Tokens,
            Feature::Drills,
        ];
        crash + partition + daemon + hang + pause == 0 && !others.iter().any(|it| self.has(*it))
    }
}

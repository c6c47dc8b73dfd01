// SPDX-License-Identifier: GPL-2.0-only
//! The parameters that a seed decides before a run: sizes, speeds, and which faults how often.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use fenced_core::NodeId;
use fenced_core::domain::{LIMITS, Limits};

use crate::file::File;
use crate::random::Random;
use crate::world::OUTAGE_MS;

/// A cluster with more nodes gets a short plan: see [`Plan::fit_to_size`].
const SMALL: u32 = 8;

/// The first of a million seeds whose clusters have a quorum witness.
pub const WITNESS_SEEDS: u64 = 1_000_000;

/// The first of two million seeds with watchdogs. The second million also has a witness.
pub const WATCHDOG_SEEDS: u64 = 2_000_000;

/// The first of a million seeds with deadlock detection, and with clients that need it.
pub const DEADLOCK_SEEDS: u64 = 4_000_000;

/// The first of a million seeds that run [`crate::groupd::services`] instead of a plan.
pub const SERVICE_SEEDS: u64 = 5_000_000;

/// The first of a million seeds with fencing tokens and power losses of all machines.
pub const TOKEN_SEEDS: u64 = 6_000_000;

/// The first of a million seeds with copies of the poison-pill disks, and with late writes.
pub const PILL_SEEDS: u64 = 8_000_000;

/// The first of a million seeds with fencing tokens, in which machines lose their state files.
pub const LOST_STATE_SEEDS: u64 = 9_000_000;

/// The first of a million seeds in which machines shut down cleanly, until quorum is lost.
pub const SHUTDOWN_SEEDS: u64 = 10_000_000;

/// The plan of one run.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Machines: 2 to 5, unless more are asked for.
    pub nodes: u32,
    /// The configuration file that all machines have at first.
    pub file: File,
    /// An operator pushes other files while things go wrong.
    pub pushes: bool,
    /// An operator rotates the key while faults are injected.
    pub rotates: bool,
    /// A machine that was fenced needs so much longer to boot, ms.
    pub off_ms: u64,
    /// In a tie of two nodes the one with the higher id gives the other one so much time, ms;
    /// none: as much as fenced gives by default.
    pub tie_delay_ms: Option<u64>,
    /// The only fault is a partition of two nodes during an outage of their fence devices.
    pub device_outage: bool,
    /// Programs request fencing tokens.
    pub has_tokens: bool,
    /// Machines boot with a missing or damaged state file.
    pub loses_state: bool,
    /// Machines shut down cleanly, and boot again together.
    pub shuts_down: bool,
    /// The machines arm watchdogs, and their clocks drift.
    pub has_watchdog: bool,
    /// The wait after which deadlock detection considers a request; `None` disables it.
    pub deadlock_wait_ms: Option<u32>,
    /// With deadlock detection: the chance that a client cancels after each report, in percent.
    pub impatient_percent: u64,
    /// With deadlock detection: the number of lock owners on each node.
    pub owners: u64,
    /// The number of poison-pill disks.
    pub pill_disks: usize,
    /// Nodes write marks, disks are copied, and pills are written late.
    pub pill_copies: bool,
    /// Networks between the machines. Where there are several, some fail all the time.
    pub links: u8,
    /// Resources that clients lock.
    pub resources: u64,
    /// Locks that one client has at most.
    pub locks: usize,
    /// A lockspace has `1 << shard_bits` shards.
    pub shard_bits: u32,
    /// How long idle resources stay, ms.
    pub toss_ms: u32,
    /// Bytes that a connection takes and its peer has not read.
    pub send_buffer: usize,
    /// Longest way of a packet, ms.
    pub wire_ms: u64,
    /// Longest way between the daemons, and between a daemon and its kernel, ms.
    pub daemon_ms: u64,
    /// Longest time until a write of cmand is on disk, ms.
    pub sync_ms: u64,
    /// Longest pause of a client between two operations, ms.
    pub client_ms: u64,
    /// So long no machine or daemon fails, ms.
    pub quiet_ms: u64,
    /// Until then things go wrong; afterwards everything is healed, ms.
    pub chaos_ms: u64,
    /// Longest pause between two things that go wrong, ms.
    pub disturb_ms: u64,
    /// Share of operations with a value block, percent.
    pub lvb_percent: u64,
    /// Datagrams that get lost, percent.
    pub lost_percent: u64,
    /// Datagrams that come twice, percent.
    pub doubled_percent: u64,
    /// Longest time that a fence agent needs to say what it has done, ms.
    pub agent_ms: u64,
    /// Fence agents that fail, percent.
    pub agent_fails_percent: u64,
    /// Fence agents that cut a node off from storage and leave it its power, percent of those
    /// against a node that holds nothing.
    pub cut_off_percent: u64,
    /// Limits on the data that a fence daemon keeps while the domain's state is on its way.
    pub fence_limits: Limits,
    /// Nodes by this number have a fence device in common.
    pub fenced_together: u32,
    /// Fence agents that say they have done what they have not, percent of those against a node
    /// that holds nothing: others would be given it.
    pub agent_lies_percent: u64,
    /// Fence agents say so in a tie of two nodes, whatever the other node holds.
    pub lies_in_ties: bool,
    /// Boots with a configuration file in which there is only the node itself, percent.
    pub own_file_percent: u64,
    /// Nodes with an odd id want the lockspace without directory: it loses it when the first of
    /// them joins.
    pub nodir: bool,
    /// Kernels speak as in-tree nodes do, and prove nothing to each other.
    pub clear_wire: bool,
    /// Allocations fail for a while now and then.
    pub short_memory: bool,
    /// Nodes leave the lockspace cleanly and come back.
    pub leaves: bool,
    /// Longest time for which a daemon is stopped, ms.
    pub hang_ms: u64,
    /// One daemon is stopped for good when all have come to rest.
    pub hangs_for_good: bool,
    /// The weights of the faults.
    pub weights: Weights,
}

/// How often which thing goes wrong, relative to each other.
#[derive(Debug, Clone, Copy)]
pub struct Weights {
    /// A machine loses power.
    pub crash: u64,
    /// The network falls apart, and heals later.
    pub partition: u64,
    /// One connection breaks.
    pub cut: u64,
    /// A daemon is killed on a machine that goes on.
    pub daemon: u64,
    /// A daemon is stopped for a while.
    pub hang: u64,
    /// A machine gets no time for a while.
    pub pause: u64,
}

impl Plan {
    /// Shares of the directory that a node keeps; some none.
    #[must_use]
    pub fn weight(&self, node: u32) -> u32 {
        (node + self.resources as u32) % 3
    }

    /// The devices that fence each node, by numbers.
    pub fn fence_devices(&self) -> BTreeMap<NodeId, BTreeSet<u32>> {
        let device = |node| BTreeSet::from([node / self.fenced_together]);
        let nodes = 1..=self.nodes;
        nodes.map(|node| (NodeId(node), device(node))).collect()
    }

    /// All of it from a seed, but for the number of nodes if that is given.
    pub fn new(seed: u64, random: &mut Random, nodes: Option<u32>) -> Self {
        let mut plan = Self::plain(random, nodes);
        // A separate generator and some seeds only, so that the other seeds stay what they are.
        let mut random = Random::new(seed.rotate_left(32));
        match seed % 10 {
            digit if matches!(seed / WITNESS_SEEDS, 1 | 3) => {
                // Most clusters with a witness have two nodes or two equal sites.
                plan.nodes = nodes.or(random.pick(&[2, 2, 2, 3, 4, 4])).unwrap_or(2);
                plan.pushes = digit >= 6;
                plan.add_witness(&mut random);
            }
            _ if (DEADLOCK_SEEDS..DEADLOCK_SEEDS + 1_000_000).contains(&seed) => {
                plan.add_deadlocks(&mut random);
            }
            digit if (TOKEN_SEEDS..TOKEN_SEEDS + 1_000_000).contains(&seed) => {
                match digit {
                    0 | 1 => plan.choose_options(&mut random),
                    2 | 3 => plan.add_witness(&mut random),
                    _ => {}
                }
                (plan.has_tokens, plan.client_ms) = (true, 200);
            }
            digit if (LOST_STATE_SEEDS..LOST_STATE_SEEDS + 1_000_000).contains(&seed) => {
                match digit {
                    0 | 1 => plan.choose_options(&mut random),
                    2..=4 => plan.add_witness(&mut random),
                    _ => {}
                }
                plan.lose_state();
            }
            digit if (SHUTDOWN_SEEDS..SHUTDOWN_SEEDS + 1_000_000).contains(&seed) => {
                plan.shut_down(nodes.unwrap_or(random.within(3, 5) as u32));
                plan.has_tokens = digit == 9;
                if digit < 2 {
                    plan.add_witness(&mut random);
                }
            }
            // Odd seeds: the checkers of POSIX locks know of no lies.
            1 | 9 if plan.file.two_node => plan.lie_in_ties(),
            3 | 4 if plan.file.two_node => plan.lose_devices(),
            0 | 1 => plan.choose_options(&mut random),
            6 | 7 => {
                plan.pushes = true;
                plan.choose_options(&mut random);
            }
            _ => {}
        }
        plan.rotates = matches!(seed % 10, 5 | 6);
        plan.pill_copies = (PILL_SEEDS..PILL_SEEDS + 1_000_000).contains(&seed);
        if seed / WATCHDOG_SEEDS == 1 || plan.pill_copies {
            plan.add_watchdog(&mut random);
        }
        if plan.nodes > SMALL {
            plan.fit_to_size();
        }
        plan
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
        self.links = self.links.min(2);
        self.wire_ms = self.wire_ms.min(3);
        self.daemon_ms = self.daemon_ms.min(20);
        self.sync_ms = self.sync_ms.min(10);
        self.agent_ms = self.agent_ms.min(300);
        self.lost_percent = self.lost_percent.min(1);
        self.client_ms = 200;
        (self.off_ms, self.own_file_percent) = (0, 0);
        (self.leaves, self.hangs_for_good) = (false, false);
    }

    /// Frequent partitions, whose losers keep their stale views because fencing is slow.
    fn lose_state(&mut self) {
        (self.loses_state, self.has_tokens, self.client_ms) = (true, true, 200);
        self.weights.partition += 6;
        self.weights.crash += 2;
        (self.disturb_ms, self.agent_fails_percent) = (5_000, 60);
        // A node with an outdated configuration and no state can complete an outdated majority.
        (self.own_file_percent, self.file.window_ms) = (0, None);
    }

    /// Quick daemons and few other faults, so that most shutdowns complete.
    fn shut_down(&mut self, nodes: u32) {
        (self.nodes, self.file) = (nodes, File::plain(nodes, false));
        self.shuts_down = true;
        (self.quiet_ms, self.disturb_ms, self.chaos_ms) = (7_000, 3_000, 45_000);
        (self.daemon_ms, self.client_ms) = (self.daemon_ms.min(20), 200);
        (self.own_file_percent, self.agent_lies_percent) = (0, 0);
        self.weights.partition += 1;
    }

    /// Two nodes are cut off from each other often, and for longer than their agents need.
    fn lie_in_ties(&mut self) {
        self.lies_in_ties = true;
        self.agent_ms = self.agent_ms.min(300);
        self.disturb_ms = self.disturb_ms.max(5_000);
        self.weights.partition += 8;
    }

    /// Two nodes are partitioned once, for longer than their fence devices are out of reach.
    fn lose_devices(&mut self) {
        self.device_outage = true;
        self.tie_delay_ms = None;
        self.agent_ms = self.agent_ms.min(300);
        // Nothing else may begin a tie, or delay the news of one by more than the margin.
        (self.lost_percent, self.own_file_percent, self.links) = (0, 0, 1);
        (self.quiet_ms, self.disturb_ms) = (8_000, 1_500);
        self.chaos_ms = self.quiet_ms + OUTAGE_MS + 15_000;
        self.cut_off_percent = 0;
        self.client_ms = 200;
    }

    /// Fences by watchdog or poison pill. Faults are far enough apart for most waits to complete.
    fn add_watchdog(&mut self, random: &mut Random) {
        self.has_watchdog = true;
        let needs_disks = self.file.two_node || self.file.window_ms.is_some();
        if needs_disks || self.pill_copies || random.percent(30) {
            self.pill_disks = random.within(1, 3) as usize;
        }
        (self.lies_in_ties, self.device_outage) = (false, false);
        (self.agent_lies_percent, self.cut_off_percent) = (0, 0);
        self.agent_ms = self.agent_ms.min(300);
        self.off_ms = random.pick(&[0, 12_000, 12_000]).unwrap_or(0);
        self.disturb_ms *= 2;
        (self.quiet_ms, self.client_ms) = (6_000, 200);
        self.chaos_ms += 20_000;
        self.weights.partition += u64::from(!self.is_calm()) * 3;
    }

    /// Fast clients and quick recoveries, so that most of the run is spent on deadlocks.
    fn add_deadlocks(&mut self, random: &mut Random) {
        self.deadlock_wait_ms = random.pick(&[100, 100, 100, 1_000]);
        self.impatient_percent = random.pick(&[0, 8, 15, 15]).unwrap_or(0);
        self.owners = random.pick(&[1, 1, 2, 3]).unwrap_or(1);
        (self.resources, self.locks) = (random.within(4, 8), random.index(3) + 1);
        (self.client_ms, self.quiet_ms, self.chaos_ms) = (15, 12_000, 24_000);
        self.daemon_ms = self.daemon_ms.min(20);
        self.sync_ms = self.sync_ms.min(10);
        self.agent_ms = self.agent_ms.min(300);
        self.hang_ms = self.hang_ms.min(2_000);
        self.lost_percent = self.lost_percent.min(1);
        (self.own_file_percent, self.hangs_for_good) = (0, false);
    }

    /// A witness, an even number of votes, and frequent partitions.
    fn add_witness(&mut self, random: &mut Random) {
        self.file = File::plain(self.nodes, false);
        self.file.witness = Some(0);
        if self.nodes % 2 == 1 {
            let node = NodeId(random.within(1, self.nodes.into()) as u32);
            self.file.votes.insert(node, 2 * random.below(2) as u32);
        }
        self.weights.partition += 6;
        // A push may enable `two_node`, whose lies have a checker of their own.
        if self.pushes {
            self.agent_lies_percent = 0;
        }
    }

    /// Chooses votes, quorum options and more links.
    fn choose_options(&mut self, random: &mut Random) {
        if !self.file.two_node || self.pushes {
            self.file = File::any(random, self.nodes, self.pushes);
        }
        if random.percent(15) {
            self.links = random.pick(&[3, 3, 8]).unwrap_or(3);
        }
        if random.percent(30) {
            self.off_ms = 10_000;
        }
        if self.file.window_ms.is_some() {
            // Votes are left out only when a node is fenced and stays away in a quiet time.
            (self.off_ms, self.disturb_ms) = (15_000, 12_000);
            self.chaos_ms += 15_000;
            self.agent_ms = self.agent_ms.min(300);
            self.weights.crash += 6;
        }
        if self.file.breaker.is_some() && !self.is_calm() {
            self.weights.partition += 4;
        }
        // Lies in ties have seeds and a checker of their own.
        if self.file.two_node || self.file.window_ms.is_some() {
            self.agent_lies_percent = 0;
        }
    }

    /// A plan with one vote for each node and a file that never changes.
    fn plain(random: &mut Random, nodes: Option<u32>) -> Self {
        let calm = random.percent(10);
        let nodes = nodes.unwrap_or(random.within(2, 5) as u32);
        let resources = random.within(1, 12);
        let locks = random.within(1, 6) as usize;
        // From what is drawn anyhow, so that other seeds stay what they are.
        let two_node = nodes == 2 && !resources.is_multiple_of(4);
        Self {
            nodes,
            file: File::plain(nodes, two_node),
            pushes: false,
            rotates: false,
            off_ms: 0,
            quiet_ms: 3_000,
            tie_delay_ms: Some(if locks.is_multiple_of(2) { 0 } else { 5_000 }),
            device_outage: false,
            has_watchdog: false,
            has_tokens: false,
            loses_state: false,
            shuts_down: false,
            deadlock_wait_ms: None,
            impatient_percent: 0,
            owners: 1,
            pill_disks: 0,
            pill_copies: false,
            links: if locks.is_multiple_of(3) { 2 } else { 1 },
            resources,
            locks,
            shard_bits: random.below(3) as u32,
            toss_ms: random.within(200, 3_000) as u32,
            send_buffer: random.pick(&[5_000, 20_000, 200_000]).unwrap_or(5_000),
            wire_ms: random.pick(&[1, 3, 10, 60]).unwrap_or(1),
            daemon_ms: random.pick(&[2, 20, 300]).unwrap_or(2),
            sync_ms: [0, 10, 100, 600][locks % 4],
            client_ms: random.pick(&[15, 60, 200]).unwrap_or(60),
            chaos_ms: random.within(15_000, 45_000),
            disturb_ms: random.pick(&[1_500, 5_000, 12_000]).unwrap_or(1_500),
            lvb_percent: random.pick(&[0, 50, 100]).unwrap_or(0),
            lost_percent: random.pick(&[0, 1, 8]).unwrap_or(0),
            doubled_percent: random.pick(&[0, 5]).unwrap_or(0),
            agent_ms: random.pick(&[10, 300, 15_000]).unwrap_or(10),
            agent_fails_percent: random.pick(&[0, 30]).unwrap_or(0),
            lies_in_ties: false,
            agent_lies_percent: random.pick(&[0, 50]).filter(|_| !two_node).unwrap_or(0),
            cut_off_percent: random.pick(&[0, 50]).unwrap_or(0),
            fence_limits: Limits {
                heard: random.pick(&[LIMITS.heard, 0]).unwrap_or(0),
                ..LIMITS
            },
            nodir: (resources + locks as u64).is_multiple_of(4),
            fenced_together: [1, 2, 100][resources as usize % 3],
            own_file_percent: random.pick(&[0, 0, 30]).unwrap_or(0),
            clear_wire: random.percent(20),
            short_memory: random.percent(25),
            leaves: random.percent(40),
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
        }
    }

    /// Whether the configuration or the key changes during the run.
    #[must_use]
    pub fn has_changes(&self) -> bool {
        self.pushes || self.rotates
    }

    /// Whether no machine, daemon or network fails as a whole.
    #[must_use]
    pub fn is_calm(&self) -> bool {
        let Weights {
            crash,
            partition,
            cut: _,
            daemon,
            hang,
            pause,
        } = self.weights;
        crash + partition + daemon + hang + pause == 0
    }
}

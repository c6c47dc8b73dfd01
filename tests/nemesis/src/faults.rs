// SPDX-License-Identifier: GPL-2.0-only
//! The faults of one round.

use fastrand::Rng;

use crate::cluster::Cluster;
use crate::network::Network;
use crate::network::WITNESS;
use crate::shape::DETECTION_MS;
use crate::shape::Shape;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    PowerLoss,
    Shutdown,
    Kill(&'static str),
    Pause,
    Deaf,
    Mute,
    Isolated,
    /// The node receives from the witness only, and cannot write its state files.
    DeafAndReadOnly,
    /// The switch is down for this many milliseconds.
    SwitchOutage(u64),
    /// A partition between the nodes up to this one and the rest. Both reach the witness.
    Split,
    WitnessLost,
    NetworkRepair,
    /// A short maintenance window for this node.
    Window,
    /// All other nodes reboot.
    OthersReboot,
    /// All nodes lose power, and boot one after another, beginning with this one.
    Blackout,
}

#[derive(Debug)]
pub(crate) enum Round {
    /// A fault of one node, which the configuration promises to survive.
    Single(Fault, u8),
    /// Overlapping faults, each with its node and the milliseconds until the next.
    Several(Vec<(Fault, u8, u64)>),
    /// A node is unplugged for so many milliseconds of a window, which must cost nothing.
    Maintenance(u8, u64),
    /// These nodes shut down in this order, which must get no other one reset.
    Shutdowns(Vec<u8>),
}

impl Round {
    pub(crate) fn draw(shape: Shape, random: &mut Rng) -> Self {
        let mut nodes = Vec::from_iter(shape.ids());
        random.shuffle(&mut nodes);
        match random.u8(..8) {
            0 if shape.has_pill || !shape.has_watchdog => {
                return Self::Maintenance(nodes[0], random.u64(..8 * DETECTION_MS));
            }
            1 => return Self::Shutdowns(nodes.split_off(random.usize(..2))),
            _ => {}
        }
        let is_single = random.bool();
        let mut faults = vec![Fault::PowerLoss, Fault::Shutdown, Fault::Pause];
        faults.extend(["cmand", "fenced", "groupd"].map(Fault::Kill));
        // A node with a faulty network may win a fence race.
        if !is_single || !shape.has_fence_race() {
            faults.extend([
                Fault::Deaf,
                Fault::Mute,
                Fault::Isolated,
                Fault::DeafAndReadOnly,
            ]);
        }
        // One of two nodes cannot tell an outage from the failure of its peer.
        if !is_single || shape.nodes > 2 {
            faults.push(Fault::SwitchOutage(DETECTION_MS * random.u64(6..12) / 10));
        }
        if !is_single {
            faults.extend([Fault::Split, Fault::WitnessLost, Fault::NetworkRepair]);
            faults.extend([Fault::Window, Fault::OthersReboot, Fault::Blackout]);
        }
        let count = random.usize(2..=4);
        let mut draw = || {
            (
                faults[random.usize(..faults.len())],
                random.u8(shape.ids()),
                random.u64(..3 * DETECTION_MS),
            )
        };
        if is_single {
            let (fault, node, _) = draw();
            return Self::Single(fault, node);
        }
        Self::Several(std::iter::repeat_with(draw).take(count).collect())
    }

    pub(crate) fn run(self, cluster: &mut Cluster) {
        match self {
            Self::Single(fault, node) => {
                let stays = matches!(
                    fault,
                    Fault::SwitchOutage(_) | Fault::Kill("fenced" | "groupd")
                );
                let healthy = Vec::from_iter(cluster.shape.ids().filter(|id| stays || *id != node));
                cluster.healthy.clone_from(&healthy);
                fault.inject(cluster, node);
                cluster.require("one fault has stopped the other nodes", |it| {
                    it.settled(&healthy)
                        .is_some_and(|now| stays || now.view > it.view)
                });
            }
            Self::Maintenance(node, outage_ms) => {
                cluster.healthy = cluster.shape.ids().collect();
                assert!(
                    cluster.machine(1).set_window(node, 120),
                    "the window is refused"
                );
                cluster.require("the window is not confirmed", |it| {
                    it.machine(1).is_window_confirmed()
                });
                Fault::Isolated.inject(cluster, node);
                cluster.run_for(outage_ms);
                cluster.network.heal();
                assert!(
                    cluster.machine(1).set_window(node, 0),
                    "the window does not end"
                );
            }
            Self::Shutdowns(nodes) => {
                cluster.healthy = cluster.shape.ids().collect();
                for node in nodes {
                    cluster.machine(node).shut_down();
                    cluster.require("a shutdown hangs", |it| !it.machine(node).is_on());
                }
            }
            Self::Several(faults) => {
                for (fault, node, pause_ms) in faults {
                    fault.inject(cluster, node);
                    cluster.run_for(pause_ms);
                }
            }
        }
        cluster.recover();
    }
}

impl Fault {
    fn inject(self, cluster: &mut Cluster, node: u8) {
        let ports = Vec::from_iter(cluster.shape.ids().chain([WITNESS]));
        let (nodes, network) = (&ports[..ports.len() - 1], &mut cluster.network);
        let mut split = |one: &[u8], other: &[u8]| {
            network.cut(one, other);
            network.cut(other, one);
        };
        match self {
            Self::PowerLoss => cluster.machine(node).power_off(),
            Self::Shutdown => cluster.machine(node).shut_down(),
            Self::Kill(daemon) => cluster.machine(node).kill(daemon),
            Self::Pause => cluster.machine(node).set_paused(true),
            Self::Deaf => network.cut(&ports, &[node]),
            Self::Mute => network.cut(&[node], &ports),
            Self::Isolated => split(&[node], &ports),
            Self::DeafAndReadOnly => {
                cluster.machine(node).set_read_only(true);
                cluster.network.cut(nodes, &[node]);
            }
            Self::SwitchOutage(milliseconds) => {
                Network::set_switch(false);
                cluster.run_for(milliseconds);
                Network::set_switch(true);
            }
            Self::Split => split(&nodes[..node.into()], &nodes[node.into()..]),
            Self::WitnessLost => split(&[WITNESS], nodes),
            Self::NetworkRepair => network.heal(),
            Self::Window => drop(cluster.machine(node).set_window(node, 8)),
            Self::OthersReboot | Self::Blackout => {
                let order = nodes
                    .iter()
                    .cycle()
                    .skip(usize::from(node) - 1)
                    .take(nodes.len());
                for (rank, id) in (0..)
                    .zip(order)
                    .skip(usize::from(self == Self::OthersReboot))
                {
                    cluster.power_cycle(*id, rank * DETECTION_MS / 2);
                }
            }
        }
    }
}

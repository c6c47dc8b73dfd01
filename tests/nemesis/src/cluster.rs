// SPDX-License-Identifier: GPL-2.0-only
//! The machines with their power switch and witness, and the checks of the invariants.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;
use std::time::Instant;

use lab::Home;
use lab::Process;

use crate::machine::Machine;
use crate::machine::Settled;
use crate::network::Network;
use crate::network::WITNESS;
use crate::network::address;
use crate::shape::Shape;
use crate::switch::Command;
use crate::switch::Switch;

/// The time within which the cluster must recover.
const RECOVERY: Duration = Duration::from_secs(120);
/// From a reset to the start of the daemons.
const REBOOT: Duration = Duration::from_secs(2);
const TICK: Duration = Duration::from_millis(100);

pub(crate) struct Cluster {
    pub(crate) shape: Shape,
    machines: BTreeMap<u8, Machine>,
    _witness: Option<Process>,
    pub(crate) network: Network,
    shared: Home,
    switch: Switch,
    reboots: BTreeMap<u8, Instant>,
    /// The nodes that must not be reset in this round.
    pub(crate) healthy: Vec<u8>,
    /// The view in which the cluster was last whole.
    pub(crate) view: u64,
    token: u64,
}

/// Starts the witness, and adds it to the configuration.
fn start_witness(shared: &Home, network: &Network, config: &mut String) -> Process {
    let (port, file) = (network.port(WITNESS), shared.write("cluster.toml", &config));
    let witnessd = format!(
        "{} --state {}",
        lab::built("witnessd").display(),
        shared.file("witness").display()
    );
    let serve = format!(
        "mkdir {}; exec {witnessd} serve",
        shared.file("witness").display()
    );
    let process = shared.start("witnessd", port.enter().args(["sh", "-c", &serve]));
    process.prints("listening");
    port.run(&format!(
        "{witnessd} enrol nemesis | {} witness add {} --file {}",
        lab::built("cman_tool").display(),
        address(WITNESS),
        file.display()
    ));
    *config = shared.read("cluster.toml");
    process
}

/// Returns the line for `[watchdog]`.
fn create_pill_disk(shared: &Home, shape: Shape) -> String {
    let path = shared.write("pills", vec![0; 4 << 20]);
    let names = Vec::from_iter(shape.ids().map(|id| format!("n{id}")));
    let table = pill_disk::create(&path, 60, &names).expect("the file is new");
    let uuid = table.header.uuid;
    format!(
        "disks = [{{ path = '{}', uuid = '{uuid}' }}]\n",
        path.display()
    )
}

impl Cluster {
    pub(crate) fn new(shape: Shape, seed: u64) -> Self {
        let (shared, network) = (
            Home::new("shared"),
            Network::new(&Vec::from_iter(shape.ids().chain([WITNESS]))),
        );
        shared.write("key", [7; 32]);
        shared.write("watchdog", "");
        let agent = shared.write("agent", include_str!("agent.sh"));
        fs::set_permissions(agent, fs::Permissions::from_mode(0o700)).expect("it is ours");
        let (mut config, mut fencing) = (
            shape.config(shared.path()),
            Some(shape.fencing(shared.path())),
        );
        config.extend(fencing.take_if(|_| !shape.has_watchdog));
        let witness = shape
            .has_witness
            .then(|| start_witness(&shared, &network, &mut config));
        config.extend(fencing);
        if shape.has_pill {
            config += &create_pill_disk(&shared, shape);
        }
        Self {
            shape,
            machines: shape
                .ids()
                .map(|id| (id, Machine::new(id, &config)))
                .collect(),
            _witness: witness,
            network,
            switch: Switch::new(shared.path(), shape, seed),
            shared,
            reboots: BTreeMap::new(),
            healthy: Vec::new(),
            view: 0,
            token: 0,
        }
    }

    pub(crate) fn machine(&mut self, id: u8) -> &mut Machine {
        self.machines.get_mut(&id).expect("it is configured")
    }

    /// Cuts a node's power for this long.
    pub(crate) fn power_cycle(&mut self, id: u8, milliseconds: u64) {
        self.machine(id).power_off();
        self.reboots
            .insert(id, Instant::now() + Duration::from_millis(milliseconds));
    }

    /// Runs the power switch, the watchdogs and the service managers once.
    fn tick(&mut self) {
        std::thread::sleep(TICK);
        for (id, machine) in &mut self.machines {
            let command = self.switch.next_command(*id);
            if command == Some(Command::Off) || machine.has_expired() {
                assert!(
                    !self.healthy.contains(id),
                    "the healthy node n{id} is reset"
                );
                machine.power_off();
                self.reboots.insert(*id, Instant::now() + REBOOT);
            }
            if let Some(command) = command {
                self.switch.report(*id, command);
            }
            let is_due = self.reboots.get(id).is_some_and(|at| *at <= Instant::now());
            if is_due && !self.switch.is_off(*id) {
                self.reboots.remove(id);
                machine.power_on(&self.network, &self.shared.file("watchdog"));
            }
            machine.supervise();
        }
    }

    pub(crate) fn run_for(&mut self, milliseconds: u64) {
        let end = Instant::now() + Duration::from_millis(milliseconds);
        while Instant::now() < end {
            self.tick();
        }
    }

    /// The common state of these nodes, if each is settled and issues a token.
    pub(crate) fn settled(&mut self, nodes: &[u8]) -> Option<Settled> {
        let mut states = nodes.iter().map(|id| self.machines[id].settled());
        let first = states
            .next()?
            .filter(|first| states.all(|it| it == Some(*first)))?;
        for id in nodes {
            let (token, last) = (self.machines[id].token()?, self.token);
            assert!(token > last, "n{id} issues token {token} after {last}");
            self.token = token;
        }
        Some(first)
    }

    pub(crate) fn require(&mut self, failure: &str, mut holds: impl FnMut(&mut Self) -> bool) {
        let start = Instant::now();
        while !holds(self) {
            assert!(
                start.elapsed() < RECOVERY,
                "{failure}:{}",
                String::from_iter(self.machines.values().map(Machine::describe))
            );
            self.tick();
        }
    }

    /// Ends all faults, and waits until the cluster is whole. This resets no node.
    pub(crate) fn recover(&mut self) {
        self.network.heal();
        for machine in self.machines.values_mut() {
            machine.set_paused(false);
            machine.set_read_only(false);
        }
        let all = Vec::from_iter(self.shape.ids());
        let mut since: Option<(u64, Instant)> = None;
        self.require("the cluster is stuck", |it| {
            for (id, _) in it.machines.iter().filter(|(_, machine)| !machine.is_on()) {
                it.reboots.entry(*id).or_insert_with(Instant::now);
            }
            // The consequences of a fault that has just ended must not spill into the next round.
            let whole = it.settled(&all).filter(|state| state.members == all.len());
            since = whole.map(|now| {
                since
                    .filter(|old| old.0 == now.view)
                    .unwrap_or((now.view, Instant::now()))
            });
            it.view = whole.map_or(0, |state| state.view);
            since.is_some_and(|(_, at)| at.elapsed() >= REBOOT)
        });
        self.healthy.clear();
    }
}

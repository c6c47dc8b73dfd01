// SPDX-License-Identifier: GPL-2.0-only
//! Machines with systemd on one switch.

use std::collections::BTreeMap;
use std::path::Path;
use std::path::PathBuf;
use std::process::Command;

use lab::Home;
use lab::Process;

pub(crate) const MACHINES: [u8; 4] = [1, 2, 3, 4];

/// The packages' units, relative to the workspace.
macro_rules! unit {
    ($directory:literal, $name:literal) => {
        (
            $name,
            include_str!(concat!("../../../", $directory, "/systemd/", $name)),
        )
    };
}

const UNITS: [(&str, &str); 4] = [
    unit!("cmand", "cmand.service"),
    unit!("cmand/groupd", "groupd.service"),
    unit!("cmand/witness", "witnessd.service"),
    unit!("fenced", "fenced.service"),
];

/// What corosync's clients see on a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Ring {
    pub(crate) members: Vec<u8>,
    pub(crate) is_quorate: bool,
}

/// A machine that has power.
struct Boot {
    /// The parent of its systemd.
    parent: Process,
    systemd_pid: String,
}

pub(crate) struct Rack {
    name: String,
    root: PathBuf,
    boots: BTreeMap<u8, Boot>,
    home: Home,
}

pub(crate) fn shell(script: &str) {
    assert!(
        Command::new("sh")
            .args(["-ec", script])
            .status()
            .is_ok_and(|it| it.success()),
        "{script}"
    );
}

impl Rack {
    /// Machines without power. The name becomes part of interface names, so it must be short.
    pub(crate) fn new(name: &str, root: &Path) -> Self {
        let home = Home::new(name);
        let path = home.path().display();
        shell(&format!(
            "cd {path}; mkdir -p disk power programs/usr/lib/systemd/system programs/usr/sbin
             mount -t tmpfs none disk; ip link add {name} up type bridge"
        ));
        for (unit, text) in UNITS {
            home.write(&format!("programs/usr/lib/systemd/system/{unit}"), text);
        }
        home.write("boot.sh", include_str!("boot.sh"));
        for id in MACHINES {
            home.write(&format!("n{id}.units"), "");
            shell(&format!(
                "mkdir -p {path}/disk/n{id}/files {path}/disk/n{id}/corosync
                 own={name}{id}; ip netns add $own; ip -n $own link set lo up
                 ip link add $own up type veth peer name eth0 netns $own
                 for net in 0 1 2; do ip -n $own address add 10.0.$net.{id}/24 dev eth0; done
                 ip -n $own link set eth0 up"
            ));
        }
        Self {
            name: name.to_owned(),
            root: root.to_owned(),
            boots: BTreeMap::new(),
            home,
        }
    }

    /// The name of the switch.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// The name of a machine's switch port, and of its network namespace.
    pub(crate) fn port(&self, id: u8) -> String {
        format!("{}{id}", self.name)
    }

    /// The rack's directory. All machines see `programs` in their root directory, and `power` as
    /// `/power`. Each one's disk is in `disk`.
    pub(crate) fn home(&self) -> &Home {
        &self.home
    }

    /// Sets the units that a machine starts at boot.
    pub(crate) fn enable(&self, id: u8, units: &str) {
        self.home.write(&format!("n{id}.units"), units);
    }

    /// The path by which the host reaches a file of a running machine.
    pub(crate) fn path(&self, id: u8, path: &str) -> PathBuf {
        format!("/proc/{}/root{path}", self.boots[&id].systemd_pid).into()
    }

    pub(crate) fn has_power(&self, id: u8) -> bool {
        self.boots.contains_key(&id)
    }

    pub(crate) fn power_on(&mut self, id: u8) {
        let name = &self.name;
        let home = self.home.path().display();
        let root = self.root.display();
        let script = format!(
            "ip link set {name}{id} master {name}; mkdir $GROUP/$$; echo $$ >$GROUP/$$/cgroup.procs
             exec ip netns exec {name}{id} unshare -muipCf sh {home}/boot.sh n{id} {home} {root}"
        );
        let parent = Process::start(Command::new("sh").args(["-ec", &script]));
        parent.prints("ready");
        let child = Command::new("pgrep")
            .args(["-P", &parent.child.id().to_string()])
            .output()
            .expect("pgrep runs");
        let systemd_pid = String::from_utf8_lossy(&child.stdout).trim().to_owned();
        self.boots.insert(
            id,
            Boot {
                parent,
                systemd_pid,
            },
        );
        lab::wait_until("systemd", || {
            self.path(id, "/run/systemd/journal/socket").exists()
        });
    }

    pub(crate) fn power_off(&mut self, id: u8) {
        let mut boot = self.boots.remove(&id).expect("it has power");
        // A paused machine stays paused until its processes have their signal.
        shell(&format!(
            "ip link set {} nomaster; kill -KILL {}; echo 0 >$GROUP/{}/cgroup.freeze",
            self.port(id),
            boot.systemd_pid,
            boot.parent.child.id()
        ));
        boot.parent.wait();
    }

    /// Stops or resumes all processes of a machine, if it has power. Its clock keeps running.
    pub(crate) fn set_paused(&self, id: u8, is_paused: bool) {
        if let Some(boot) = self.boots.get(&id) {
            let group = boot.parent.child.id();
            shell(&format!(
                "echo {} >$GROUP/{group}/cgroup.freeze",
                u8::from(is_paused)
            ));
        }
    }

    /// Whether the shell command has succeeded, and its output.
    pub(crate) fn run(&self, id: u8, line: &str) -> (bool, String) {
        let Some(boot) = self.boots.get(&id) else {
            return (false, String::new());
        };
        let mut command = Command::new("nsenter");
        command
            .args(["-m", "-u", "-i", "-n", "-p", "-t", &boot.systemd_pid])
            .args(["timeout", "100", "sh", "-c", line])
            .env_clear()
            .env("PATH", "/usr/sbin:/usr/bin");
        let output = command.output().expect("nsenter runs");
        (
            output.status.success(),
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
        )
    }

    /// Runs a command that must succeed, and returns its output.
    pub(crate) fn must_run(&self, id: u8, line: &str) -> String {
        let (is_ok, text) = self.run(id, line);
        assert!(is_ok, "{} n{id}: {line}: {text}", self.name);
        text
    }

    /// The node's ring, if the service answers.
    pub(crate) fn ring(&self, id: u8) -> Option<Ring> {
        let (_, text) = self.run(id, "timeout 10 corosync-quorumtool -s -i");
        let quorate = text.lines().find(|line| line.starts_with("Quorate:"))?;
        let ids = text
            .lines()
            .filter_map(|line| line.split_whitespace().next()?.parse().ok());
        Some(Ring {
            // A quorum device has the id 0.
            members: ids.filter(|id| *id != 0).collect(),
            is_quorate: quorate.ends_with("Yes"),
        })
    }

    /// The nodes on which the service answers.
    pub(crate) fn rings(&self) -> BTreeMap<u8, Ring> {
        let ring = |id: u8| Some((id, self.ring(id)?));
        MACHINES.into_iter().filter_map(ring).collect()
    }
}

impl Drop for Rack {
    fn drop(&mut self) {
        for id in MACHINES {
            if self.has_power(id) {
                self.power_off(id);
            }
        }
        shell(&format!("umount -l {}", self.home.file("disk").display()));
    }
}

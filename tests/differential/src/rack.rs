// SPDX-License-Identifier: GPL-2.0-only
//! Machines with systemd on one switch.

use std::collections::BTreeMap;
use std::path::Path;
use std::path::PathBuf;
use std::process::Command;

use lab::Home;
use lab::Process;

use crate::administrator::Files;
use crate::administrator::MACHINES;

const UNITS: [(&str, &str); 2] = [
    (
        "cmand",
        include_str!("../../../cmand/systemd/cmand.service"),
    ),
    (
        "groupd",
        include_str!("../../../cmand/groupd/systemd/groupd.service"),
    ),
];

/// What corosync's clients see on a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Ring {
    pub(crate) members: Vec<u8>,
    pub(crate) is_quorate: bool,
}

pub(crate) struct Rack {
    name: &'static str,
    root: PathBuf,
    /// The parent of each running machine's systemd, and the pid of that systemd.
    boots: BTreeMap<u8, (Process, String)>,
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
    pub(crate) fn new(name: &'static str, root: &Path) -> Self {
        let home = Home::new(name);
        let path = home.path().display();
        shell(&format!(
            "cd {path}; mkdir -p disk programs/usr/lib/systemd/system
             mount -t tmpfs none disk; ip link add {name} up type bridge"
        ));
        for (unit, text) in UNITS {
            home.write(
                &format!("programs/usr/lib/systemd/system/{unit}.service"),
                text,
            );
        }
        home.write("boot.sh", include_str!("boot.sh"));
        for id in MACHINES {
            shell(&format!(
                "mkdir -p {path}/disk/n{id}/files {path}/disk/n{id}/corosync
                 own={name}{id}; ip netns add $own; ip -n $own link set lo up
                 ip link add $own up type veth peer name eth0 netns $own
                 for net in 0 1 2; do ip -n $own address add 10.0.$net.{id}/24 dev eth0; done
                 ip -n $own link set eth0 up"
            ));
        }
        let mut rack = Self {
            name,
            root: root.to_owned(),
            boots: BTreeMap::new(),
            home,
        };
        MACHINES.into_iter().for_each(|it| rack.power_on(it));
        rack
    }

    /// Installs the programs of a release, or else the current ones, behind `corosync.service`.
    pub(crate) fn install(&self, id: u8, release: Option<&Path>) {
        for program in ["cmand", "groupd", "cman_tool"] {
            let from = release.map_or_else(|| lab::built(program), |it| it.join(program));
            let to = format!("/proc/{}/root/usr/sbin", self.boots[&id].1);
            shell(&format!("install '{}' {to}", from.display()));
        }
        let (is_ok, text) = self.run(id, "cman_tool migrate --without-fenced");
        assert!(is_ok, "{text}");
    }

    pub(crate) fn power_on(&mut self, id: u8) {
        let (name, home, root) = (self.name, self.home.path().display(), self.root.display());
        let script = format!(
            "ip link set {name}{id} master {name}; mkdir $GROUP/$$; echo $$ >$GROUP/$$/cgroup.procs
             exec ip netns exec {name}{id} unshare -muipCf sh {home}/boot.sh n{id} {home} {root}"
        );
        let process = Process::start(Command::new("sh").args(["-ec", &script]));
        process.prints("ready");
        let child = Command::new("pgrep")
            .args(["-P", &process.child.id().to_string()])
            .output()
            .expect("pgrep runs");
        let pid = String::from_utf8_lossy(&child.stdout).trim().to_owned();
        lab::wait_until("systemd", || {
            Path::new(&format!("/proc/{pid}/root/run/systemd/journal/socket")).exists()
        });
        self.boots.insert(id, (process, pid));
    }

    pub(crate) fn power_off(&mut self, id: u8) {
        let (mut process, pid) = self.boots.remove(&id).expect("it has power");
        shell(&format!(
            "ip link set {}{id} nomaster; kill -KILL {pid}",
            self.name
        ));
        process.wait();
    }

    /// Whether the command has succeeded, and its output.
    pub(crate) fn run(&self, id: u8, line: &str) -> (bool, String) {
        let Some((_, pid)) = self.boots.get(&id) else {
            return (false, String::new());
        };
        let mut command = Command::new("nsenter");
        command
            .args(["-m", "-u", "-i", "-n", "-p", "-t", pid, "timeout", "100"])
            .args(line.split(' '))
            .env_clear()
            .env("PATH", "/usr/sbin:/usr/bin");
        let output = command.output().expect("nsenter runs");
        (
            output.status.success(),
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
        )
    }

    fn paths(id: u8) -> [String; 2] {
        ["corosync.conf", "authkey"].map(|it| format!("disk/n{id}/corosync/{it}"))
    }

    pub(crate) fn write(&self, id: u8, files: &Files) {
        for (path, text) in Self::paths(id).iter().zip([files.conf(), files.key()]) {
            self.home.write(path, text);
        }
    }

    pub(crate) fn has(&self, id: u8, files: &Files) -> bool {
        Self::paths(id).map(|it| self.home.read(&it)) == [files.conf(), files.key()]
    }

    /// The nodes on which the service answers.
    pub(crate) fn rings(&self) -> BTreeMap<u8, Ring> {
        let ring = |id: u8| {
            let (_, text) = self.run(id, "corosync-quorumtool -s -i");
            let is_quorate = text
                .lines()
                .find(|it| it.starts_with("Quorate:"))?
                .ends_with("Yes");
            let members = text
                .lines()
                .filter_map(|it| it.split_whitespace().next()?.parse().ok());
            Some((
                id,
                Ring {
                    members: members.collect(),
                    is_quorate,
                },
            ))
        };
        MACHINES.into_iter().filter_map(ring).collect()
    }
}

impl Drop for Rack {
    fn drop(&mut self) {
        shell(&format!("umount -l {}", self.home.file("disk").display()));
    }
}

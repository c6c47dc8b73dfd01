// SPDX-License-Identifier: GPL-2.0-only
//! Installs and starts a cluster with default timeouts, and tells whether it is in service.
//!
//! The machines have no kernel of their own, and so no DLM. Pacemaker is the stock stack's fencer.

use std::fmt;
use std::fs;
use std::ops::RangeInclusive;

use clap::ValueEnum;
use cmand_config::stock_timing;

use crate::rack::Rack;
use crate::rack::shell;

/// The machine of the witness or of corosync-qnetd.
pub(super) const WITNESS: u8 = 4;
const WITNESS_ADDRESS: &str = "10.0.0.4";

const PROGRAMS: [&str; 6] = [
    "cmand",
    "groupd",
    "fenced",
    "witnessd",
    "cman_tool",
    "fence_tool",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stack {
    /// corosync and Pacemaker.
    Stock,
    /// The same files after `cman_tool migrate --without-fenced`.
    UnderPacemaker,
    /// cmand and fenced, with the times that `cman_tool init` gives real machines.
    Alone,
}

impl Stack {
    pub(super) const ALL: [Self; 3] = [Self::Stock, Self::UnderPacemaker, Self::Alone];
}

/// The nodes of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Shape {
    /// Two nodes with `two_node`.
    Pair,
    /// Two nodes, and a witness or a quorum device.
    Witness,
    /// Three nodes.
    Three,
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Pair => "2",
            Self::Witness => "2 + witness",
            Self::Three => "3",
        })
    }
}

/// What an outage needs beyond the usual cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Extra {
    SecondLink,
    /// The last node's disk is a file system that can be frozen and filled.
    RealDisk,
    /// Pacemaker has no fence device, and relies on diskless sbd.
    Sbd,
}

/// What a cluster is made of.
#[derive(Debug, Clone, Copy)]
pub(super) struct Design {
    pub(super) stack: Stack,
    pub(super) shape: Shape,
    pub(super) extra: Option<Extra>,
}

impl Design {
    pub(super) fn last_node(self) -> u8 {
        if self.shape == Shape::Three { 3 } else { 2 }
    }

    pub(super) fn nodes(self) -> RangeInclusive<u8> {
        1..=self.last_node()
    }

    fn links(self) -> u8 {
        if self.extra == Some(Extra::SecondLink) {
            2
        } else {
            1
        }
    }

    /// The nodes, and the witness if there is one.
    pub(super) fn machines(self) -> Vec<u8> {
        let witness = (self.shape == Shape::Witness).then_some(WITNESS);
        self.nodes().chain(witness).collect()
    }

    /// corosync's token plus consensus, which is also Conclave's detection time.
    pub(super) fn timeout_ms(self) -> u32 {
        stock_timing::detection_ms(self.last_node().into())
    }

    /// The units of a node, in the order in which they start.
    pub(super) fn units(self) -> &'static str {
        match (self.stack, self.shape) {
            (Stack::Stock, Shape::Witness) => "corosync corosync-qdevice pacemaker",
            (Stack::Stock | Stack::UnderPacemaker, _) => "corosync pacemaker",
            (Stack::Alone, _) => "cmand fenced",
        }
    }

    /// Boots the machines, configures them and starts the cluster.
    pub(super) fn install(self, rack: &mut Rack) {
        install_programs(rack);
        for id in self.machines() {
            rack.power_on(id);
        }
        for id in self.nodes() {
            self.configure(rack, id);
            rack.enable(id, self.units());
        }
        let membership = if self.stack == Stack::Alone {
            "cmand"
        } else {
            "corosync"
        };
        self.start_on_all(rack, membership);
        if self.shape == Shape::Witness {
            self.add_witness(rack);
        }
        self.start_on_all(rack, self.units());
    }

    fn start_on_all(self, rack: &Rack, units: &str) {
        for id in self.nodes() {
            rack.must_run(id, &format!("systemctl start --no-block {units}"));
        }
    }

    fn configure(self, rack: &Rack, id: u8) {
        let write = |path: &str, text: &str| {
            fs::write(rack.path(id, path), text).expect("the machine's disk is writable");
        };
        let key = "k".repeat(256);
        if self.stack == Stack::Alone {
            rack.must_run(id, "mkdir -p /etc/cluster");
            write("/etc/cluster/cluster.toml", &self.cluster_toml());
            write("/etc/cluster/cluster.key", &key);
            rack.must_run(id, "chmod 600 /etc/cluster/*");
            return;
        }
        write("/etc/corosync/corosync.conf", &self.corosync_conf());
        write("/etc/corosync/authkey", &key);
        write(cmand_config::corosync::CIB, &self.cib());
        rack.must_run(
            id,
            "chown hacluster:haclient /var/lib/pacemaker/cib/cib.xml",
        );
        if self.extra == Some(Extra::Sbd) {
            rack.must_run(id, include_str!("sbd.sh"));
        }
        if self.stack == Stack::UnderPacemaker {
            rack.must_run(id, "cman_tool migrate --without-fenced");
        }
    }

    fn add_witness(self, rack: &Rack) {
        if self.stack == Stack::Stock {
            let options = "echo 'COROSYNC_QNETD_OPTIONS=-s off' >/etc/default/corosync-qnetd";
            rack.must_run(
                WITNESS,
                &format!("{options}; systemctl start corosync-qnetd"),
            );
            rack.enable(WITNESS, "corosync-qnetd");
            return;
        }
        rack.must_run(WITNESS, "systemctl start witnessd");
        rack.enable(WITNESS, "witnessd");
        rack.must_run(WITNESS, "witnessd enrol lab >/power/token");
        // The first push of a migrated cluster confirms its files, and comes before this one.
        let is_ready = "cman_tool status --json | grep '\"config_version\": *[1-9]' && \
                        cman_tool status --json | grep '\"quorate\": *true'";
        lab::wait_until("the cluster", || rack.run(1, is_ready).0);
        rack.must_run(
            1,
            &format!("cman_tool witness add {WITNESS_ADDRESS} </power/token"),
        );
    }

    fn cluster_toml(self) -> String {
        let mut text = format!(
            "[cluster]\nname = 'lab'\nconfig_version = 1\ndetection_ms = {}\n\
             [quorum]\ntwo_node = {}\n[fence]\npost_join_delay_ms = {}\n\
             [[fence_device]]\nname = 'rack'\nagent = 'fence_rack'\n",
            self.timeout_ms(),
            self.last_node() == 2,
            stock_timing::POST_JOIN_DELAY_MS
        );
        for id in self.nodes() {
            text += &format!("[[node]]\nid = {id}\nname = 'n{id}'\n");
            for link in 0..self.links() {
                text += &format!("ring{link}_addr = '10.0.{link}.{id}'\n");
            }
            text += &format!(
                "[[node.fence]]\nname = 'power'\ndevices = [{{ device = 'rack', plug = 'n{id}' }}]\n"
            );
        }
        text
    }

    fn corosync_conf(self) -> String {
        let quorum = match self.shape {
            Shape::Pair => "two_node: 1".to_owned(),
            Shape::Witness => format!(
                "device {{\nmodel: net\nvotes: 1\n\
                 net {{\nhost: {WITNESS_ADDRESS}\nalgorithm: ffsplit\ntls: off\n}}\n}}"
            ),
            Shape::Three => String::new(),
        };
        let mut text = format!(
            "totem {{\nversion: 2\ncluster_name: lab\nsecauth: on\n}}\n\
             logging {{\nto_syslog: yes\n}}\n\
             quorum {{\nprovider: corosync_votequorum\n{quorum}\n}}\nnodelist {{\n"
        );
        for id in self.nodes() {
            text += &format!("node {{\nname: n{id}\nnodeid: {id}\n");
            for link in 0..self.links() {
                text += &format!("ring{link}_addr: 10.0.{link}.{id}\n");
            }
            text += "}\n";
        }
        text + "}\n"
    }

    /// The host's load must not slow Pacemaker down.
    fn cib(self) -> String {
        let mut properties = "<nvpair id='load' name='load-threshold' value='10000%'/>".to_owned();
        let resources = if self.extra == Some(Extra::Sbd) {
            properties += "<nvpair id='sbd' name='stonith-watchdog-timeout' value='10'/>";
            // sbd resets only a node that runs a resource.
            "<clone id='all'>
             <primitive id='service' class='ocf' provider='pacemaker' type='Dummy'/></clone>"
                .to_owned()
        } else {
            self.fence_device()
        };
        format!(
            "<cib validate-with='pacemaker-3.9' admin_epoch='0' epoch='1' num_updates='0'>
             <configuration><crm_config>
             <cluster_property_set id='cib-bootstrap-options'>{properties}</cluster_property_set>
             </crm_config><nodes/><resources>{resources}</resources><constraints/></configuration>
             <status/></cib>"
        )
    }

    /// As Pacemaker's manual advises, a delay decides the fence race of a pair.
    fn fence_device(self) -> String {
        let names = Vec::from_iter(self.nodes().map(|id| format!("n{id}"))).join(" ");
        let delay_s = if self.shape == Shape::Pair { 5 } else { 0 };
        format!(
            "<primitive id='rack' class='stonith' type='fence_rack'><instance_attributes id='a'>
             <nvpair id='hosts' name='pcmk_host_list' value='{names}'/>
             <nvpair id='delay' name='pcmk_delay_base' value='n1:{delay_s}s'/>
             </instance_attributes></primitive>"
        )
    }

    /// Whether these nodes are the quorate members, and their fencer has nothing left to do.
    pub(super) fn is_in_service(self, rack: &Rack, nodes: &[u8]) -> bool {
        let is_whole = nodes.iter().all(|id| match self.stack {
            Stack::Alone => has_domain(rack, *id, nodes),
            Stack::Stock | Stack::UnderPacemaker => has_pacemaker(rack, *id, nodes),
        });
        let needs_witness = self.shape == Shape::Witness;
        is_whole && (!needs_witness || nodes.iter().all(|id| self.has_witness(rack, *id)))
    }

    fn has_witness(self, rack: &Rack, id: u8) -> bool {
        let check = match self.stack {
            Stack::Stock => "corosync-qdevice-tool -s | grep 'State:.*Connected'",
            Stack::UnderPacemaker | Stack::Alone => "cman_tool status | grep 'Witness:.*ready'",
        };
        rack.run(id, check).0
    }
}

fn has_domain(rack: &Rack, id: u8, nodes: &[u8]) -> bool {
    let (is_quorate, _) = rack.run(id, "cman_tool status");
    let (_, domain) = rack.run(id, "fence_tool ls");
    is_quorate
        && domain.contains(&format!("member count  {}", nodes.len()))
        && domain.contains("victim count  0")
}

fn has_pacemaker(rack: &Rack, id: u8, nodes: &[u8]) -> bool {
    let has_ring = rack
        .ring(id)
        .is_some_and(|ring| ring.is_quorate && ring.members == nodes);
    if !has_ring {
        return false;
    }
    let names = Vec::from_iter(nodes.iter().map(|id| format!("n{id}"))).join(" ");
    let (_, status) = rack.run(id, "timeout 10 crm_mon -1");
    status.contains("partition with quorum")
        && status.contains(&format!("Online: [ {names} ]"))
        && !status.contains("UNCLEAN")
}

fn install_programs(rack: &Rack) {
    let directory = rack.home().file("programs/usr/sbin");
    let directory = directory.display();
    for program in PROGRAMS {
        let built = lab::built(program);
        let built = built.display();
        shell(&format!(
            "ln '{built}' {directory} 2>/dev/null || cp '{built}' {directory}"
        ));
    }
    rack.home()
        .write("programs/usr/sbin/fence_rack", include_str!("fence_rack"));
    shell(&format!("chmod 755 {directory}/fence_rack"));
}

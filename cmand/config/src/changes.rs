// SPDX-License-Identifier: GPL-2.0-only
//! The changes in a new configuration, and whether a running cluster can adopt them.
//!
//! Only the settings by which nodes recognise each other need a stopped cluster. A setting that a
//! daemon reads at its start can be applied at any time, and takes effect with the next restart.
//! Whether members can go over to other nodes, votes, first addresses and wires depends on who they
//! are, and is for cmand's core to say.

use std::collections::BTreeSet;

use super::Cluster;
use super::Config;
use super::Dlm;
use super::Fence;
use super::FenceDevice;
use super::FenceMethod;
use super::Node;

const IDENTITY: &str = "the nodes use it to identify each other";
const FENCING: &str = "lockspaces depend on fencing, and all nodes must use the same setting";

/// One thing that is different.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The key and its section.
    pub what: String,
    /// Why a cluster that runs cannot take it.
    pub obstacle: Option<&'static str>,
    /// Whether it takes effect on a node only when the daemons restart there.
    pub needs_restart: bool,
}

/// All differences between two configurations, in the order of the sections.
///
/// A section is compared whole, or taken apart by a pattern without `..`. So a new key that is
/// forgotten here does not compile.
#[must_use]
pub fn changes(old: &Config, new: &Config) -> Vec<Change> {
    let Config {
        cluster,
        quorum,
        nodes,
        links,
        fence_devices,
        fence,
        storage,
        dlm,
        groupd,
        watchdog,
    } = new;
    let mut all = Changes(Vec::new());
    all.compare_cluster(&old.cluster, cluster);
    let [mut ours, mut theirs] = [&old.quorum, quorum].map(Clone::clone);
    let witness = ours.witness.take() != theirs.witness.take();
    all.note("[quorum]", ours != theirs, None);
    all.note("[witness]", witness, None);
    let numbers: BTreeSet<u8> = old.links.keys().chain(links.keys()).copied().collect();
    for link in numbers {
        let is_other = old.links.get(&link) != links.get(&link);
        all.note(&format!("priority of link {link}"), is_other, None);
    }
    for node in &old.nodes {
        match new.node(node.id) {
            Some(other) => all.compare_nodes(node, other, old.is_permissive()),
            None => all.note(&format!("node {} is gone", node.name), true, None),
        }
    }
    for node in nodes.iter().filter(|node| old.node(node.id).is_none()) {
        all.note(&format!("node {} is new", node.name), true, None);
    }
    let has_other_devices = devices(&old.fence_devices) != devices(fence_devices);
    all.note("[[fence_device]]", has_other_devices, None);
    all.compare_fence(&old.fence, fence);
    all.note("[storage]", old.storage != *storage, None);
    all.compare_dlm(&old.dlm, dlm);
    all.note("[groupd]", old.groupd != *groupd, None);
    all.note_restart("[watchdog]", old.watchdog != *watchdog);
    all.0
}

/// Whether two configurations differ in nothing but their votes and versions. cmand makes such
/// edits by itself, and for `cman_tool expected`, `votes` and `leave remove`.
#[must_use]
pub fn differ_only_in_votes(old: &Config, new: &Config) -> bool {
    let without_votes = |config: &Config| {
        let mut config = config.clone();
        config.cluster.expected_votes = 0;
        config.nodes.iter_mut().for_each(|node| node.votes = 0);
        config.quorum.absent.clear();
        // It follows from the votes and from `fences_ties`.
        config.quorum.two_node = false;
        config
    };
    changes(&without_votes(old), &without_votes(new)).is_empty()
}

/// Whether any node would be fenced with other devices, or in another way.
#[must_use]
pub fn fencing_differs(old: &Config, new: &Config) -> bool {
    let has_other_methods = |node: &Node| {
        old.node(node.id)
            .is_none_or(|known| methods(&known.fence) != methods(&node.fence))
    };
    devices(&old.fence_devices) != devices(&new.fence_devices)
        || old.fence.enabled != new.fence.enabled
        || old.watchdog.is_some() != new.watchdog.is_some()
        || new.nodes.iter().any(has_other_methods)
}

/// The fence devices without their lines in the file.
fn devices(all: &[FenceDevice]) -> Vec<FenceDevice> {
    all.iter()
        .cloned()
        .map(|device| FenceDevice { line: 0, ..device })
        .collect()
}

/// The same for a node's methods.
fn methods(all: &[FenceMethod]) -> Vec<FenceMethod> {
    all.iter()
        .cloned()
        .map(|method| FenceMethod { line: 0, ..method })
        .collect()
}

struct Changes(Vec<Change>);

impl Changes {
    fn note(&mut self, what: &str, is_other: bool, obstacle: Option<&'static str>) {
        if is_other {
            self.0.push(Change {
                what: what.to_owned(),
                obstacle,
                needs_restart: false,
            });
        }
    }

    fn note_restart(&mut self, what: &str, is_other: bool) {
        if is_other {
            self.0.push(Change {
                what: what.to_owned(),
                obstacle: None,
                needs_restart: true,
            });
        }
    }

    fn compare_cluster(&mut self, old: &Cluster, new: &Cluster) {
        let Cluster {
            ref name,
            // Every push raises it, so it is no change of a setting.
            config_version: _,
            ref key_file,
            detection_ms,
            answer_ms,
            port,
            expected_votes,
            bpf,
            dscp,
        } = *new;
        self.note("name", old.name != *name, Some(IDENTITY));
        self.note("key_file", old.key_file != *key_file, None);
        self.note("port", old.port != port, Some(IDENTITY));
        self.note("expected_votes", old.expected_votes != expected_votes, None);
        self.note("detection_ms", old.detection_ms != detection_ms, None);
        self.note("answer_ms", old.answer_ms != answer_ms, None);
        self.note_restart("bpf", old.bpf != bpf);
        self.note("dscp", old.dscp != dscp, None);
    }

    fn compare_fence(&mut self, old: &Fence, new: &Fence) {
        let enabled = old.enabled;
        self.note("[fence] enabled", enabled != new.enabled, Some(FENCING));
        self.note("[fence]", *old != Fence { enabled, ..*new }, None);
    }

    fn compare_dlm(&mut self, old: &Dlm, new: &Dlm) {
        let Dlm {
            log_debug,
            public_names,
            enable_plock,
            plock_ownership,
            plock_delegation,
            plock_deadlock_detection,
            plock_rate_limit,
            drop_resources_time_ms: time_ms,
            drop_resources_count: count,
            drop_resources_age_ms: age_ms,
            ref nodir,
            ref deadlock_detection,
            deadlock_wait_ms,
        } = *new;
        self.note_restart("log_debug", old.log_debug != log_debug);
        self.note("public_names", old.public_names != public_names, None);
        self.note_restart("enable_plock", old.enable_plock != enable_plock);
        self.note_restart("plock_ownership", old.plock_ownership != plock_ownership);
        self.note(
            "plock_delegation",
            old.plock_delegation != plock_delegation,
            None,
        );
        let is_other = old.plock_deadlock_detection != plock_deadlock_detection;
        self.note("plock_deadlock_detection", is_other, None);
        for (key, old, new) in [
            ("plock_rate_limit", old.plock_rate_limit, plock_rate_limit),
            (
                "drop_resources_time_ms",
                old.drop_resources_time_ms,
                time_ms,
            ),
            ("drop_resources_count", old.drop_resources_count, count),
            ("drop_resources_age_ms", old.drop_resources_age_ms, age_ms),
            ("deadlock_wait_ms", old.deadlock_wait_ms, deadlock_wait_ms),
        ] {
            self.note(key, old != new, None);
        }
        self.note_restart("nodir", old.nodir != *nodir);
        let is_other = old.deadlock_detection != *deadlock_detection;
        self.note("deadlock_detection", is_other, None);
    }

    fn compare_nodes(&mut self, old: &Node, new: &Node, may_rename: bool) {
        let Node {
            // The caller has paired the nodes by it.
            id: _,
            ref name,
            address,
            ref further_links,
            votes,
            wire,
            weight,
            fence_priority,
            ref fence,
        } = *new;
        let of = |key: &str| format!("{key} of {}", old.name);
        let obstacle = (!may_rename).then_some(IDENTITY);
        self.note(&of("name"), old.name != *name, obstacle);
        self.note(&of("votes"), old.votes != votes, None);
        self.note(&of("address"), old.address != address, None);
        self.note(&of("wire"), old.wire != wire, None);
        self.note_restart(&of("weight"), old.weight != weight);
        let has_other_priority = old.fence_priority != fence_priority;
        self.note(&of("fence_priority"), has_other_priority, None);
        for link in 1..=u8::MAX {
            let is_other = old.further_links.get(&link) != further_links.get(&link);
            self.note(&of(&format!("ring{link}_addr")), is_other, None);
        }
        let has_other_methods = methods(&old.fence) != methods(fence);
        self.note(&of("[[node.fence]]"), has_other_methods, None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse;

    const OLD: &str = "[cluster]\nname = \"a\"\n[[node]]\nid = 1\nname = \"n1\"\naddress = \"10.0.0.1\"\n\
                       [[node.fence]]\nname = \"power\"\ndevices = [ { device = \"d\" } ]\n\
                       [[node]]\nid = 2\nname = \"n2\"\naddress = \"10.0.0.2\"\n\
                       [[fence_device]]\nname = \"d\"\nagent = \"x\"\n";

    #[test]
    fn cmands_own_edits_differ_only_in_votes() {
        let differs = |old: &str, new: &str| {
            !differ_only_in_votes(&parse(old).unwrap(), &parse(new).unwrap())
        };
        let two = format!("{OLD}[quorum]\ntwo_node = true\n");
        let mut edit = crate::Edit::of(&two).unwrap();
        edit.count(2, false);
        assert!(!differs(&two, &edit.to_string()));
        assert!(differs(OLD, &two));
        assert!(differs(OLD, &OLD.replace("\"x\"", "\"y\"")));
    }

    /// The old text, its replacement, and the resulting changes.
    type Case<'a> = (&'a str, &'a str, &'a [(&'a str, bool)]);

    /// The changes that a replacement makes, each with whether it can be taken.
    fn found(from: &str, to: &str) -> Vec<(String, bool)> {
        assert!(OLD.contains(from), "{from}");
        let new = parse(&OLD.replacen(from, to, 1)).unwrap();
        let changes = changes(&parse(OLD).unwrap(), &new);
        let changes = changes.into_iter();
        changes
            .map(|change| (change.what, change.obstacle.is_none()))
            .collect()
    }

    #[test]
    fn each_change_is_named_and_only_an_identity_or_fencing_is_an_obstacle() {
        let cases: [Case<'_>; 18] = [
            (
                "agent = \"x\"",
                "agent = \"x\"\n[fence]\nenabled = false",
                &[("[fence] enabled", false)],
            ),
            (
                "agent = \"x\"",
                "agent = \"x\"\n[groupd]\nhold_ms = 1",
                &[("[groupd]", true)],
            ),
            ("id = 2", "# Moved down.\nid = 2", &[]),
            ("name = \"a\"", "name = \"b\"", &[("name", false)]),
            (
                "name = \"a\"",
                "name = \"a\"\ndetection_ms = 500",
                &[("detection_ms", true)],
            ),
            (
                "name = \"a\"",
                "name = \"a\"\nanswer_ms = 60000",
                &[("answer_ms", true)],
            ),
            (
                "name = \"a\"",
                "name = \"a\"\nexpected_votes = 3",
                &[("expected_votes", true)],
            ),
            (
                "name = \"a\"",
                "name = \"a\"\n[quorum]\ntwo_node = true",
                &[("[quorum]", true)],
            ),
            (
                "id = 2",
                "id = 2\nvotes = 0",
                &[("expected_votes", true), ("votes of n2", true)],
            ),
            ("10.0.0.2", "10.0.0.3", &[("address of n2", true)]),
            (
                "id = 2",
                "id = 2\nring1_addr = \"10.1.0.2\"",
                &[("ring1_addr of n2", true)],
            ),
            (
                "id = 2",
                "id = 2\nwire = \"in-tree\"",
                &[("wire of n2", true)],
            ),
            ("id = 2", "id = 2\nweight = 0", &[("weight of n2", true)]),
            (
                "id = 2",
                "id = 2\nfence_priority = 1",
                &[("fence_priority of n2", true)],
            ),
            (
                "device = \"d\"",
                "device = \"d\", plug = 3",
                &[("[[node.fence]] of n1", true)],
            ),
            (
                "agent = \"x\"",
                "agent = \"y\"",
                &[("[[fence_device]]", true)],
            ),
            (
                "agent = \"x\"",
                "agent = \"x\"\n[fence]\nclean_start = true",
                &[("[fence]", true)],
            ),
            (
                "agent = \"x\"",
                "agent = \"x\"\n[dlm]\nlog_debug = true",
                &[("log_debug", true)],
            ),
        ];
        for (from, to, expected) in cases {
            let found = found(from, to);
            let found: Vec<(&str, bool)> = found
                .iter()
                .map(|(what, is)| (what.as_str(), *is))
                .collect();
            assert_eq!(found, expected, "{to}");
        }
        let third = "[[node]]\nid = 3\nname = \"n3\"\naddress = \"10.0.0.3\"\n[[fence_device]]";
        let expected = [("expected_votes", true), ("node n3 is new", true)];
        let new = found("[[fence_device]]", third);
        assert_eq!(new, expected.map(|(what, is)| (what.to_owned(), is)));
    }

    #[test]
    fn each_key_of_the_lock_manager_takes_effect_at_once_or_with_a_restart() {
        for (key, value, needs_restart) in [
            ("log_debug", "true", true),
            ("enable_plock", "false", true),
            ("plock_ownership", "true", true),
            ("plock_rate_limit", "7", false),
            ("plock_delegation", "false", false),
            ("plock_deadlock_detection", "false", false),
            ("public_names", "true", false),
            ("deadlock_detection", "[\"db\"]", false),
            ("deadlock_wait_ms", "700", false),
            ("drop_resources_time_ms", "700", false),
            ("drop_resources_count", "7", false),
            ("drop_resources_age_ms", "700", false),
            ("nodir", "[\"web\"]", true),
        ] {
            let new = parse(&format!("{OLD}[dlm]\n{key} = {value}\n")).unwrap();
            let what = key.to_owned();
            let expected = [Change {
                what,
                obstacle: None,
                needs_restart,
            }];
            assert_eq!(changes(&parse(OLD).unwrap(), &new), expected);
        }
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Helpers for the tests of the import, and the reviewed examples.
//!
//! An example in `fixtures` is `NAME.conf`, optionally `NAME.xml` and `NAME.dlm`, and the
//! result `NAME.toml`. `REWRITE=1` regenerates the results.

mod accounting;
mod corosync_and_dlm;
mod files;
mod handover;
mod pacemaker;
mod proposal;
mod qdevice;
mod sbd;
mod topologies;

use std::net::IpAddr;
use std::path::PathBuf;

use cmand_config as config;
use fence_agent::Metadata;

use super::*;

/// Knows the hosts `host1` to `host9`, and has three agents installed.
struct Lab;

impl Machine for Lab {
    fn pill_disk(&self, path: &str) -> Result<pill_disk::format::Table, pill_disk::Error> {
        sbd::disk(path)
    }

    fn addresses(&self, name: &str) -> Vec<IpAddr> {
        let last = name.trim_end_matches(".example.org").chars().last();
        let number = last.and_then(|last| last.to_digit(10));
        let number = number.filter(|_| name.starts_with("host"));
        let both = |n| [format!("2001:db8::{n}"), format!("192.0.2.1{n}")];
        number
            .into_iter()
            .flat_map(both)
            .map(|text| text.parse().unwrap())
            .collect()
    }

    fn metadata(&self, agent: &str) -> Option<Metadata> {
        assert!(
            agent.starts_with("fence_") && !agent.contains('/'),
            "{agent} would be run"
        );
        let names = match agent {
            "fence_by_port" => "port",
            "fence_by_nodename" => "nodename",
            "fence_pve" => "plug nodename",
            _ => return None,
        };
        let parameter = |name| format!("<parameter name='{name}'/>");
        let parameters: String = names.split(' ').map(parameter).collect();
        let text = format!(
            "<resource-agent>{parameters}<action name='off'/>\
             <action name='reboot'/></resource-agent>"
        );
        Some(Metadata::parse(&text).unwrap())
    }
}

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % limit as u64) as usize
    }

    fn coin(&mut self) -> bool {
        self.below(2) == 0
    }

    fn pick<'a, T>(&mut self, choices: &'a [T]) -> &'a T {
        &choices[self.below(choices.len())]
    }
}

fn import(corosync: &str, cib: Option<&str>, dlm: Option<&str>) -> Imported {
    let inputs = Inputs {
        corosync: corosync.as_bytes(),
        cib: cib.map(str::as_bytes),
        dlm: dlm.map(str::as_bytes),
        sbd: None,
    };
    convert(inputs, &Lab).unwrap()
}

fn import_sbd(corosync: &str, sbd: &str, cib: Option<&str>) -> Imported {
    let inputs = Inputs {
        corosync: corosync.as_bytes(),
        cib: cib.map(str::as_bytes),
        dlm: None,
        sbd: Some(sbd.as_bytes()),
    };
    convert(inputs, &Lab).unwrap()
}

/// A corosync.conf with the nodes `n1` and so on, and further lines of `quorum`.
fn corosync_conf(count: usize, quorum: &str) -> String {
    let node = |n| format!("node {{\nname: n{n}\nnodeid: {n}\nring0_addr: 192.0.2.{n}\n}}\n");
    let nodes: String = (1..=count).map(node).collect();
    format!(
        "totem {{\ncluster_name: lab\n}}\nnodelist {{\n{nodes}}}\n\
         quorum {{\nprovider: corosync_votequorum\n{quorum}\n}}\n"
    )
}

/// A set of `nvpair`s, from `name=value` pairs that are separated by `|`.
fn set(kind: &str, pairs: &str) -> String {
    let pairs = pairs.split('|').filter_map(|pair| pair.split_once('='));
    let pairs = pairs.map(|(name, value)| format!("<nvpair name='{name}' value='{value}'/>\n"));
    format!("<{kind}>\n{}</{kind}>\n", pairs.collect::<String>())
}

fn device(id: &str, agent: &str, parameters: &str) -> String {
    let parameters = set("instance_attributes", parameters);
    format!("<primitive id='{id}' class='stonith' type='{agent}'>\n{parameters}</primitive>\n")
}

fn cib(properties: &str, resources: &str, sections: &str) -> String {
    let properties = set("cluster_property_set", properties);
    format!(
        "<cib>\n<configuration>\n<crm_config>\n{properties}</crm_config>\n\
         <resources>\n{resources}</resources>\n{sections}</configuration>\n</cib>\n"
    )
}

impl Imported {
    fn config(&self) -> config::Config {
        config::parse(&self.toml).unwrap_or_else(|errors| panic!("{errors:?}\n{}", self.toml))
    }

    /// The file without its comments.
    fn body(&self) -> &str {
        self.toml.split_once("\n\n").unwrap().1
    }

    /// The methods of each node, as `device(options)+device(options) method` for each.
    fn methods(&self) -> Vec<String> {
        let used = |used: &config::FenceUse| {
            let action = used.action.map(|action| action.to_string());
            let lines = used.options.lines();
            let parts: Vec<&str> = action.as_deref().into_iter().chain(lines.lines()).collect();
            format!("{}({})", used.device, parts.join(" "))
        };
        let method = |method: &config::FenceMethod| {
            Vec::from_iter(method.devices.iter().map(used)).join("+")
        };
        let node = |node: &config::Node| Vec::from_iter(node.fence.iter().map(method)).join(" ");
        self.config().nodes.iter().map(node).collect()
    }

    /// The names of the nodes with the higher `fence_priority`.
    fn preferred(&self) -> String {
        let nodes = self.config().nodes.into_iter();
        let preferred = nodes.filter(|node| node.fence_priority > 0);
        preferred.map(|node| node.name).collect()
    }

    #[track_caller]
    fn assert_todo(&self, words: &str) -> &Self {
        let mut open = self.remarks.iter().filter(|remark| remark.open);
        assert!(
            open.any(|remark| remark.message.contains(words)),
            "{words}\n{}",
            self.toml
        );
        self
    }

    #[track_caller]
    fn assert_complete(&self) -> &Self {
        assert!(self.is_translated(), "{}", self.toml);
        self
    }

    /// Whether the result is complete, apart from fencing that the input did not have.
    fn is_translated(&self) -> bool {
        let mut open = self.remarks.iter().filter(|remark| remark.open);
        open.all(|remark| remark.message == NO_FENCING)
    }

    #[track_caller]
    fn assert_has(&self, text: &str) -> &Self {
        let unwrapped = self.toml.replace("\n#   ", " ");
        assert!(unwrapped.contains(text), "{text}\n{}", self.toml);
        self
    }
}

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("fixtures")
        .join(name)
}

#[test]
fn input_without_fencing_needs_a_decision() {
    import(&corosync_conf(3, ""), None, None).assert_todo("enabled = false in [fence]");
}

#[test]
fn every_example_becomes_its_reviewed_result() {
    let paths = std::fs::read_dir(fixture(""))
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let paths = paths.filter(|path| path.extension().is_some_and(|kind| kind == "conf"));
    let paths: Vec<PathBuf> = paths.collect();
    assert!(paths.len() >= 20, "{}", paths.len());
    for path in paths {
        let read = |kind| std::fs::read_to_string(path.with_extension(kind)).ok();
        let imported = import(
            &read("conf").unwrap(),
            read("xml").as_deref(),
            read("dlm").as_deref(),
        );
        if std::env::var_os("REWRITE").is_some() {
            std::fs::write(path.with_extension("toml"), &imported.toml).unwrap();
        }
        assert_eq!(
            imported.toml,
            read("toml").unwrap_or_default(),
            "{}",
            path.display()
        );
        if imported.is_translated() {
            imported.config();
        }
    }
}

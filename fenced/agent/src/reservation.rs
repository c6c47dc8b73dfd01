// SPDX-License-Identifier: GPL-2.0-only
//! The calls that fenced executes itself, by reservation commands, and their options.
//!
//! These include the calls of `fence_scsi` and `fence_mpath`, whose programs take a missing key for
//! success. Their keys and their reservation type stay, because the LUNs store them.

use std::collections::BTreeMap;
use std::time::Duration;

use cmand_view::NodeId;
use fence_device::RESERVATION;
use storage_core::Key;
use storage_core::Scheme;

use crate::AgentCall;
use crate::Method;
use crate::stock;

pub(crate) const METADATA: &str = r#"<?xml version="1.0" ?>
<resource-agent name="fence_reservation" shortdesc="SCSI and NVMe reservations, built into fenced">
<parameters>
  <parameter name="devices" required="1"><content type="string"/>
    <shortdesc lang="en">LUNs to protect beside those in use, separated by commas</shortdesc>
  </parameter>
  <parameter name="key" required="0"><content type="string"/>
    <shortdesc lang="en">A fixed hexadecimal key for the node</shortdesc>
  </parameter>
  <parameter name="salt" required="0"><content type="string"/>
    <shortdesc lang="en">Any text that tells the cluster from others of its name</shortdesc>
  </parameter>
  <parameter name="nodename" required="0"><content type="string"/>
    <shortdesc lang="en">Set by fenced</shortdesc>
  </parameter>
</parameters>
<actions>
  <action name="on" on_target="1" automatic="1"/>
  <action name="off"/>
  <action name="status"/>
  <action name="monitor"/>
</actions>
</resource-agent>
"#;

impl AgentCall {
    /// Whether fenced executes it by reservation commands, instead of running its agent.
    #[must_use]
    pub fn is_reservation(&self) -> bool {
        self.agent == RESERVATION
            || [stock::SCSI, stock::MPATH].contains(&stock::program(&self.agent))
    }

    /// The wait before fencing that a stock agent's option `delay` asks for.
    #[must_use]
    pub fn delay(&self) -> Duration {
        Duration::from_secs(
            self.option("delay")
                .and_then(|it| it.parse().ok())
                .unwrap_or(0),
        )
    }

    /// The files in `/run/cluster` that a stock agent writes at unfencing, and their contents. Its
    /// watchdog script reads them.
    #[must_use]
    pub fn stock_files(&self) -> Vec<(&'static str, String)> {
        let key = format!("{:x}", self.key().map_or(0, |it| it.0));
        let lines = |end: &str| self.devices().into_iter().map(|it| it + end).collect();
        match stock::program(&self.agent) {
            stock::SCSI => vec![
                ("fence_scsi.key", key + "\n"),
                ("fence_scsi.dev", lines("\n")),
            ],
            stock::MPATH => vec![("mpath.devices", lines(&format!("\t{key}\n")))],
            _ => Vec::new(),
        }
    }

    /// An option, even from the file of secrets.
    fn option(&self, name: &str) -> Option<String> {
        let value = |line: &str| Some(line.strip_prefix(name)?.strip_prefix('=')?.to_owned());
        self.options.lines().lines().find_map(value)
    }

    fn devices(&self) -> Vec<String> {
        let list = self
            .option("devices")
            .unwrap_or_default()
            .replace([',', '"'], " ");
        list.split_whitespace().map(str::to_owned).collect()
    }

    fn key(&self) -> Option<Key> {
        Key::parse(
            &["key", "plug", "port"]
                .iter()
                .find_map(|it| self.option(it))?,
        )
    }
}

type Methods = BTreeMap<NodeId, Vec<Method>>;

pub(crate) fn calls(methods: &Methods) -> impl Iterator<Item = (NodeId, &AgentCall)> {
    let all = methods.iter().flat_map(|(node, methods)| {
        methods
            .iter()
            .flat_map(|it| &it.calls)
            .map(|(call, _)| (*node, call))
    });
    all.filter(|it| it.1.is_reservation())
}

/// A node without such a method still has to register, or it could not write.
pub(crate) fn scheme(cluster: &str, methods: &Methods, own: NodeId) -> Option<Scheme> {
    calls(methods).next()?;
    let own = || calls(methods).filter(|it| it.0 == own).map(|it| it.1);
    Some(Scheme {
        cluster: format!(
            "{cluster}{}",
            calls(methods)
                .find_map(|it| it.1.option("salt"))
                .unwrap_or_default()
        ),
        nodes: methods.keys().copied().collect(),
        is_native: calls(methods).all(|it| it.1.agent == RESERVATION),
        listed: own()
            .flat_map(|call| call.devices().into_iter().map(|it| (it, call.key())))
            .collect(),
        key: own().find_map(AgentCall::key),
        owners: calls(methods)
            .filter_map(|(node, call)| Some((call.key()?, node)))
            .collect(),
    })
}

/// Why a node's keys would not identify it.
pub(crate) fn key_error(methods: &Methods, node: NodeId) -> Option<String> {
    let scheme = scheme("", methods, node)?;
    for (_, call) in calls(methods).filter(|it| it.0 == node && it.1.agent == RESERVATION) {
        let (device, owner) = (&call.device, call.key().and_then(|it| scheme.owner(it)));
        if call.option("key").is_some() && owner != Some(node) {
            return Some(format!(
                "device {device}: \"key\" must be a hexadecimal number other than 0, and differ \
                 for each node; remove it, and fenced derives the keys"
            ));
        }
    }
    let (other, _) = scheme.collision().filter(|it| it.1 == node)?;
    Some(format!(
        "nodes {other} and {node} would get the same reservation keys; give one a \"key\""
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Plan;

    fn plan(agent: &str, uses: [(u32, &str); 2]) -> Plan {
        let mut text = format!(
            "[cluster]\nname = 'a'\n[[fence_device]]\nname = 'san'\nagent = '{agent}'\n\
             options = {{ devices = '/dev/a, /dev/b' }}\n"
        );
        for (host, (id, options)) in (1..).zip(uses) {
            text += &format!(
                "[[node]]\nid = {id}\nname = 'n{id}'\naddress = '192.0.2.{host}'\n\
                 [[node.fence]]\nname = 'm'\ndevices = [ {{ device = 'san'{options} }} ]\n"
            );
        }
        Plan::new(&cluster_rt::config::parse(&text).unwrap(), None).unwrap()
    }

    #[test]
    fn stock_agents_keep_their_keys() {
        for (agent, option, key) in [
            (
                "/usr/sbin/fence_scsi",
                ", plug = 'abc'",
                Some(0xc0de_0000_0001),
            ),
            ("fence_mpath", ", plug = 'abc'", Some(0xabc)),
            (RESERVATION, ", key = '0x12'", Some(0x12)),
            (RESERVATION, "", None),
        ] {
            let scheme = plan(agent, [(1, option), (2, "")])
                .scheme("a", NodeId(1))
                .unwrap();
            assert_eq!(
                scheme.listed,
                ["/dev/a", "/dev/b"]
                    .map(|it| (it.into(), key.map(Key)))
                    .into()
            );
            assert_eq!(scheme.is_native, agent == RESERVATION);
        }
        assert_eq!(
            plan("fence_vm", [(1, ""), (2, "")]).scheme("a", NodeId(1)),
            None
        );
    }

    #[test]
    fn clusters_of_one_name_have_their_own_keys() {
        let [ours, other] = [", salt = 'x'", ", salt = 'y'"].map(|it| {
            plan(RESERVATION, [(1, it), (2, it)])
                .scheme("a", NodeId(1))
                .unwrap()
        });
        let key = ours.derive(NodeId(2), cmand_view::BootId([1; 16]));
        assert_eq!((ours.owner(key), other.owner(key)), (Some(NodeId(2)), None));
    }

    #[tokio::test]
    async fn keys_that_do_not_identify_a_node_are_refused() {
        for (uses, errors) in [
            ([(1, ""), (2, "")], 0),
            ([(1, ", key = '0'"), (2, "")], 1),
            ([(1, ", key = 'a'"), (2, ", key = '0xA'")], 1),
            ([(1, ""), (65537, "")], 1),
            ([(1, ", key = '1'"), (65537, "")], 0),
        ] {
            let mut plan = plan(RESERVATION, uses);
            plan.ask_agents().await;
            assert_eq!(
                plan.errors().count(),
                errors,
                "{uses:?}: {:?}",
                plan.complaints
            );
        }
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Describes how a node is fenced: for the operator, and as the subject of a drill's proof.

use cmand_config::Config;
use cmand_config::Node;
use serde::Deserialize;
use serde::Serialize;

/// One use of a device, without its secrets.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct DeviceUse {
    method: String,
    agent: String,
    options: Vec<(String, String)>,
}

fn calls(config: &Config, node: &Node) -> Vec<DeviceUse> {
    let mut all = Vec::new();
    for method in &node.fence {
        for used in &method.devices {
            let device = config
                .fence_device(&used.device)
                .expect("the parser has checked it");
            let mut options = device.options.clone();
            options.extend(&used.options);
            if let Some(action) = used.action.or(device.action) {
                options.set("action", action.name(), false);
            }
            let open = options
                .names()
                .filter_map(|it| Some((it.to_owned(), options.open(it)?.to_owned())));
            all.push(DeviceUse {
                method: method.name.clone(),
                agent: device.agent.clone(),
                options: open.collect(),
            });
        }
    }
    all.extend(config.watchdog.as_ref().map(|it| DeviceUse {
        method: it.method().to_owned(),
        agent: it.device_name(),
        options: Vec::new(),
    }));
    all
}

/// A line with a node's addresses, and one for each fence call.
#[must_use]
pub fn describe(config: &Config, node: &Node) -> Vec<String> {
    let (name, addresses) = (
        &node.name,
        Vec::from_iter(node.addresses().map(|it| it.1.to_string())),
    );
    let calls = calls(config, node).into_iter().map(
        |DeviceUse {
             method,
             agent,
             options,
         }| {
            let options =
                String::from_iter(options.iter().map(|(key, value)| format!(" {key}={value}")));
            format!("{name}: fence method {method}: {agent}{options}")
        },
    );
    [format!("{name}: address {}", addresses.join(", "))]
        .into_iter()
        .chain(calls)
        .collect()
}

/// The result of a node's last drill.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proof {
    node: String,
    address: std::net::IpAddr,
    /// The method that was tried.
    pub method: String,
    calls: Vec<DeviceUse>,
    /// The actions that the method ran, in order. They also depend on the agents and on fenced.
    #[serde(default)]
    pub steps: Vec<String>,
    /// Seconds since the epoch.
    pub time_s: u64,
    /// Whether these calls have reset this node, and no other.
    pub has_passed: bool,
}

impl Proof {
    /// The file that holds it, on the node that was fenced.
    pub const PATH: &str = "/var/lib/cluster/drill.json";

    /// The result of a drill of this method.
    #[must_use]
    pub fn new(
        config: &Config,
        node: &Node,
        method: String,
        steps: Vec<String>,
        time_s: u64,
        has_passed: bool,
    ) -> Self {
        let mut calls = calls(config, node);
        calls.retain(|it| it.method == method);
        Self {
            node: node.name.clone(),
            address: node.address,
            method,
            calls,
            steps,
            time_s,
            has_passed,
        }
    }

    /// The machine's stored proof, unless the method has changed or the machine is a copy.
    #[must_use]
    pub fn of(config: &Config, node: &Node, file: &[u8]) -> Option<Self> {
        let stored: Self = serde_json::from_slice(file).ok()?;
        (stored
            == Self::new(
                config,
                node,
                stored.method.clone(),
                stored.steps.clone(),
                stored.time_s,
                stored.has_passed,
            ))
        .then_some(stored)
    }

    /// The problem, if the drill has failed or was interrupted.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        let Self { node, method, .. } = self;
        (!self.has_passed).then(|| {
            format!(
                "the last drill of its method {method} has not passed; repair it, and run \
                 `cman_tool drill {node}`"
            )
        })
    }
}

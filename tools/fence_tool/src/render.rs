// SPDX-License-Identifier: GPL-2.0-only
//! Turns the domain's state into text for people; knows no socket.

mod past;
mod plan;

use std::io::Write;

use fenced_client::Device;
use fenced_client::Status;
use schemars::JsonSchema;
use serde::Serialize;

pub(crate) use self::past::history;
pub(crate) use self::past::why;
pub(crate) use self::plan::plan;
pub(crate) use self::plan::tested;

/// The state of the domain, for `fence_tool ls`.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Listed {
    #[serde(flatten)]
    pub(crate) status: Status,
    /// cmand's health warnings, one sentence each.
    pub(crate) troubles: Vec<String>,
}

/// The listing of `fence_tool ls`: label padded to column 15, an empty line at
/// the end; with `nodes`, a block with all nodes follows.
pub(crate) fn ls(out: &mut impl Write, listed: &Listed, nodes: bool) -> std::io::Result<()> {
    let Listed { status, troubles } = listed;
    writeln!(out, "fence domain")?;
    writeln!(out, "member count  {}", status.members.len())?;
    writeln!(out, "victim count  {}", status.victim_count)?;
    writeln!(out, "victim now    {}", status.victim_now)?;
    writeln!(out, "master nodeid {}", status.master)?;
    writeln!(out, "wait state    {}", status.wait)?;
    if let Some(tie) = &status.tie {
        writeln!(out, "tie with node {}, waits for {}", tie.node, tie.wait)?;
    }
    write!(out, "members       ")?;
    for node in &status.members {
        write!(out, "{node} ")?;
    }
    writeln!(out)?;
    if !status.last_failure.is_empty() {
        writeln!(out, "last failure  {}", status.last_failure)?;
    }
    if !status.doing.is_empty() {
        writeln!(out, "doing         {}", status.doing)?;
    }
    for complaint in &status.complaints {
        writeln!(out, "config error  {complaint}")?;
    }
    for device in status.devices.iter().filter(|device| is_silent(device)) {
        writeln!(out, "failed device {}: {}", device.name, device.failure)?;
    }
    for trouble in troubles {
        writeln!(out, "trouble       {trouble}")?;
    }
    writeln!(out)?;
    if nodes {
        writeln!(out, "all nodes")?;
        for node in &status.nodes {
            let how = node
                .how
                .map_or_else(|| "none".to_owned(), |how| how.to_string());
            write!(
                out,
                "nodeid {} member {} victim {} last fence master {} how {how}",
                node.node,
                u8::from(node.member),
                u8::from(node.victim),
                node.by,
            )?;
            if !node.reason.is_empty() {
                write!(out, " reason {}", node.reason)?;
            }
            if node.cut_off {
                write!(out, " fabric-fenced, barred until unfenced")?;
            }
            writeln!(out)?;
        }
        writeln!(out)?;
        writeln!(out, "all devices")?;
        for device in &status.devices {
            let state = match (device.monitor_s, device.at) {
                (0, _) => "not monitored",
                (_, 0) => "not checked yet",
                (..) if device.answers => "answers",
                (..) => "failed",
            };
            writeln!(out, "device {} agent {} {state}", device.name, device.agent)?;
        }
        writeln!(out)?;
    }
    Ok(())
}

/// Whether a device was asked last in vain.
fn is_silent(device: &Device) -> bool {
    device.at != 0 && !device.answers
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use cmand_client::NodeId;
    use fenced_client::How;
    use fenced_client::Node;
    use fenced_client::Wait;

    /// Compares with a file under review; `REWRITE=1` writes it again.
    pub(crate) fn is_as_under_review(name: &str, said: &[u8]) {
        let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures");
        let (path, said) = (path.join(name), String::from_utf8_lossy(said));
        if std::env::var_os("REWRITE").is_some() {
            std::fs::write(&path, format!("{}\n", said.trim_end())).unwrap();
        }
        let expected = std::fs::read_to_string(&path).unwrap_or_default();
        assert_eq!(said.trim_end(), expected.trim_end(), "{}", path.display());
    }

    fn node(id: u32, member: bool, victim: bool) -> Node {
        Node {
            node: NodeId(id),
            name: format!("n{id}"),
            member,
            victim,
            reason: String::new(),
            how: None,
            by: 0,
            at: 0,
            cut_off: false,
        }
    }

    fn status() -> Status {
        let mut dead = node(2, false, true);
        dead.reason = "failed".into();
        let mut was = node(3, true, false);
        (was.how, was.by, was.at) = (Some(How::Agent), 1, 1_800_000_000);
        Status {
            members: vec![NodeId(1), NodeId(3)],
            victim_count: 1,
            victim_now: 2,
            master: 1,
            protocol: 1,
            wait: Wait::Fencing,
            view: 4,
            nodes: vec![node(1, true, false), dead, was],
            last_failure: String::new(),
            tie: None,
            doing: "n2: method power: device pdu: off".into(),
            devices: vec![device("pdu", 60, true), device("san", 0, false)],
            complaints: Vec::new(),
            unfenceable: Vec::new(),
            switched_off: Vec::new(),
            wrong_plugs: Vec::new(),
            last_failed: None,
        }
    }

    fn device(name: &str, monitor_s: u64, answers: bool) -> Device {
        Device {
            name: name.into(),
            agent: format!("fence_{name}"),
            monitor_s,
            at: if monitor_s == 0 { 0 } else { 1_800_000_100 },
            answers,
            failure: String::new(),
        }
    }

    fn rendered(status: Status, nodes: bool) -> String {
        let (mut out, troubles) = (Vec::new(), Vec::new());
        ls(&mut out, &Listed { status, troubles }, nodes).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn the_listing_is_as_under_review() {
        assert_eq!(
            rendered(status(), false),
            include_str!("../fixtures/ls.txt")
        );
        let mut apart = node(4, false, false);
        (apart.how, apart.by, apart.cut_off) = (Some(How::Agent), 1, true);
        let failed = Status {
            last_failure: "n2: device vm: no answer".into(),
            tie: Some(fenced_client::Tie {
                node: NodeId(2),
                wait: fenced_client::TieWait::Delay,
            }),
            doing: String::new(),
            complaints: vec!["agent fence_san: program not found".into()],
            devices: vec![Device {
                failure: "exit status: 1".into(),
                ..device("pdu", 60, false)
            }],
            nodes: status().nodes.into_iter().chain([apart]).collect(),
            ..status()
        };
        assert_eq!(
            rendered(failed, true),
            include_str!("../fixtures/ls-nodes.txt")
        );
    }

    #[test]
    fn the_json_is_as_under_review() {
        let listed = Listed {
            status: status(),
            troubles: vec!["n3 runs the kernel's own dlm.ko".to_owned()],
        };
        let json = serde_json::to_string_pretty(&listed).unwrap();
        assert_eq!(json.trim(), include_str!("../fixtures/ls.json").trim());
    }
}

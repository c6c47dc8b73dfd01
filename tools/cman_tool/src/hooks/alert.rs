// SPDX-License-Identifier: GPL-2.0-only
//! A hook's environment. The `CRM_alert_` variables are those that Pacemaker's
//! `lib/lrmd/lrmd_alerts.c` sets for node and fencing alerts.

use cluster_cli::local_time;
use cluster_observe::stream::Entry;
use cluster_rt::events::Kind;

/// Pacemaker's agents print the description of their own kinds only. With `is_for_agent`, an event
/// that stops this node is therefore an alert of the kind `node`.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "Pacemaker has no other kinds"
)]
pub(super) fn variables(
    entry: &Entry,
    sequence: u64,
    is_for_agent: bool,
) -> anyhow::Result<Vec<(&'static str, String)>> {
    let event = &entry.record.event;
    let time_ms = entry.record.time_ms;
    let (kind, description) = match event.kind {
        Kind::NodeJoined => ("node", "member"),
        Kind::NodeLeft | Kind::NodeFailed => ("node", "lost"),
        Kind::Fenced | Kind::FenceFailed => ("fencing", &*event.message),
        Kind::QuorumLost | Kind::QuorumGained | Kind::Expelled | Kind::DaemonDown | Kind::Test
            if is_for_agent =>
        {
            let name = event.node.as_ref().map_or("", |node| &node.name);
            let predicate = event.message.trim_start_matches(name).trim_start();
            ("node", predicate.trim_start_matches("is "))
        }
        _ => ("cluster", &*event.message),
    };
    let seconds = time_ms / 1000;
    let usec = format!("{:03}000", time_ms % 1000);
    let json = cluster_rt::text::printable_source(&serde_json::to_string(entry)?).into_owned();
    let mut all = vec![
        ("CONCLAVE_EVENT", event.kind.to_string()),
        ("CONCLAVE_EVENT_JSON", json),
        ("CRM_alert_kind", kind.to_owned()),
        // The sample mail agent puts this into a header.
        ("CRM_alert_desc", cluster_cli::one_line(description)),
        ("CRM_alert_version", env!("CARGO_PKG_VERSION").to_owned()),
        ("CRM_alert_node_sequence", sequence.to_string()),
        (
            "CRM_alert_timestamp",
            format!("{}.{usec}", local_time(seconds)),
        ),
        ("CRM_alert_timestamp_epoch", seconds.to_string()),
        ("CRM_alert_timestamp_usec", usec),
    ];
    if let Some(node) = &event.node {
        all.push(("CRM_alert_node", cluster_cli::one_line(&node.name)));
        all.push(("CRM_alert_nodeid", node.id.to_string()));
    } else if kind == "node" {
        let host = nix::unistd::gethostname()?;
        all.push((
            "CRM_alert_node",
            cluster_cli::one_line(&host.to_string_lossy()),
        ));
    }
    if kind == "fencing" {
        all.push(("CRM_alert_task", "st_notify_fence".to_owned()));
        all.push((
            "CRM_alert_rc",
            u8::from(event.kind != Kind::Fenced).to_string(),
        ));
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use cluster_observe::Daemon;
    use cluster_rt::events::Event;
    use cluster_rt::events::Record;

    use super::*;

    #[test]
    fn no_control_character_reaches_the_environment() {
        let text = "x\0\r\nBcc: y\u{1b}\u{9b}";
        let record = Record::now(Event::about(Kind::FenceFailed, 3, text, text));
        let all = variables(
            &Entry {
                daemon: Daemon::Fenced,
                record,
            },
            1,
            true,
        )
        .unwrap();
        assert!(
            all.iter()
                .all(|(_, value)| !value.contains(char::is_control)),
            "{all:?}"
        );
        assert!(all.contains(&("CRM_alert_rc", "1".to_owned())));
    }
}

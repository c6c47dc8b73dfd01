// SPDX-License-Identifier: GPL-2.0-only
//! Why a node is a victim, and who was fenced before, as text for people.

use std::io::Write;

use cluster_cli::Cell;
use cluster_cli::Screen;
use cluster_cli::Table;
use cluster_rt::text::duration;
use fenced_client::How;
use fenced_client::Past;
use fenced_client::TieWait;
use fenced_client::Wait;
use fenced_client::Why;

/// The listing of `fence_tool why`. `time`: seconds since the epoch as people read them.
pub(crate) fn why(
    out: &mut impl Write,
    why: &Why,
    time: impl Fn(u64) -> String,
) -> std::io::Result<()> {
    writeln!(out, "node          {} ({})", why.node, why.name)?;
    if why.victim {
        victim(out, why)?;
    } else if why.wait == Wait::Messages {
        writeln!(
            out,
            "victim        not known yet: waiting for the fence domain's state"
        )?;
    } else {
        let state = match why.member {
            true => "it is a member of the cluster",
            false => "it is not a member, and does not need to be fenced",
        };
        writeln!(out, "victim        no: {state}")?;
    }
    if why.cut_off {
        writeln!(
            out,
            "cut off       from storage; barred until it is reset and you run `fence_tool unfence`"
        )?;
    }
    if let Some(last) = &why.last {
        write!(out, "last time     ")?;
        if last.at != 0 {
            write!(out, "{}, ", time(last.at))?;
        }
        writeln!(out, "{}; reason: {}", ended(last), reason(&last.reason))?;
    }
    Ok(())
}

fn victim(out: &mut impl Write, why: &Why) -> std::io::Result<()> {
    write!(out, "victim        yes")?;
    if why.since_ms > 0 {
        write!(out, ", for {}", duration(why.since_ms))?;
    }
    writeln!(out)?;
    writeln!(out, "reason        {}", reason(&why.reason))?;
    let waits = match (why.tie, why.wait) {
        (Some(TieWait::Operator), _) => {
            "for an operator, because this node has not been a member since it booted"
        }
        (Some(TieWait::Delay), _) | (None, Wait::Delay) => "for the delay to expire",
        (Some(TieWait::View), _) => "for the new view; the node is already fenced",
        (None, Wait::Quorum) => "for quorum, which fencing requires",
        (None, Wait::Messages) => "for the fence domain's state",
        (Some(TieWait::Fencing), _) | (None, Wait::Fencing) => {
            "for an agent that is running against this or another victim"
        }
        (None, Wait::None) => "for nothing",
    };
    let has_no_end = matches!(
        (why.tie, why.wait),
        (Some(TieWait::Operator), _) | (None, Wait::Quorum)
    );
    match why.wait_ms {
        Some(ms) => writeln!(out, "waits         {waits}; at most {} more", duration(ms))?,
        None if has_no_end => writeln!(out, "waits         {waits}; no timeout")?,
        None => writeln!(out, "waits         {waits}")?,
    }
    if why.tie == Some(TieWait::Operator) {
        let name = &why.name;
        writeln!(
            out,
            "advice        check {name} first: if it is running, repair the network, because \
             fencing it\n\
             \x20             stops its services. If it is down, `fence_tool fence {name}` starts \
             the cluster\n\
             \x20             without it; if no device can fence it, power it off and run \
             `fence_tool ack {name}`"
        )?;
    }
    if !why.by.is_empty() {
        writeln!(out, "handled by    {}", why.by)?;
    }
    if !why.doing.is_empty() {
        writeln!(out, "doing         {}", why.doing)?;
    }
    if !why.failure.is_empty() {
        writeln!(out, "failed        {}", why.failure)?;
    }
    let next = match &why.methods[..] {
        [] => "no method: add [[node.fence]] to cluster.toml, or switch the node off and run \
             `fence_tool ack`"
            .to_owned(),
        methods => format!("method {}", methods.join(", then ")),
    };
    match why.next_ms {
        Some(ms) if ms > 0 => {
            writeln!(
                out,
                "next          in {} on this node: {next}",
                duration(ms)
            )
        }
        Some(_) | None => writeln!(out, "next          {next}"),
    }
}

/// Why a node was a victim. The daemon's bare "failed" would read as if the fencing had failed.
fn reason(reason: &str) -> &str {
    match reason {
        "failed" => "lost from the membership",
        other => other,
    }
}

/// How a victim ceased to be one, in words.
fn ended(past: &Past) -> String {
    let mut text = match past.how {
        How::Agent if past.cut_off => format!("fabric-fenced by {}", past.by),
        How::Agent => format!("fenced by {}", past.by),
        How::Member => "rejoined after a reboot".to_owned(),
        How::Override => format!("declared off by an operator on {}", past.by),
    };
    if !past.method.is_empty() {
        text += &format!(", method {}", past.method);
    }
    if let Some(took_ms) = past.took_ms {
        text += &format!(", after {}", duration(took_ms));
    }
    if past.refuted {
        text += ", but it kept running: it was later reachable in the same boot";
    }
    text
}

/// The listing of `fence_tool history`.
pub(crate) fn history(
    out: &mut impl Screen,
    history: &[Past],
    time: impl Fn(u64) -> String,
) -> std::io::Result<()> {
    let mut table = Table::default();
    table.push([
        "Time".into(),
        Cell::right("View"),
        "Node".into(),
        "What was done".into(),
    ]);
    for past in history {
        let time = match past.at {
            0 => "-".to_owned(),
            at => time(at),
        };
        let outcome = format!("{}; reason: {}", ended(past), reason(&past.reason));
        table.push([
            time.into(),
            Cell::right(past.view),
            Cell::from(&past.name),
            outcome.into(),
        ]);
    }
    table.write(out)
}

#[cfg(test)]
mod tests {
    use cmand_client::NodeId;

    use super::*;
    use crate::render::tests::is_as_under_review;

    fn time(at: u64) -> String {
        format!("2027-01-15 08:{:02}:00", at % 60)
    }

    fn past(how: How) -> Past {
        Past {
            node: NodeId(2),
            name: "n2".into(),
            reason: "failed".into(),
            how,
            by: "n1".into(),
            method: String::new(),
            at: 1_800_000_000,
            took_ms: None,
            view: 12,
            cut_off: false,
            refuted: false,
        }
    }

    fn fenced() -> Past {
        Past {
            method: "power".into(),
            took_ms: Some(4_210),
            ..past(How::Agent)
        }
    }

    #[test]
    fn the_history_is_as_under_review() {
        let wrong = Past {
            refuted: true,
            ..fenced()
        };
        let apart = Past {
            cut_off: true,
            method: "san".into(),
            ..fenced()
        };
        let back = Past {
            at: 0,
            ..past(How::Member)
        };
        let all = [fenced(), wrong, apart, back, past(How::Override)];
        let mut text = Vec::new();
        history(&mut text, &all, time).unwrap();
        is_as_under_review("history.txt", &text);
        is_as_under_review("history.json", &serde_json::to_vec_pretty(&all).unwrap());
    }

    #[test]
    fn reasons_are_as_under_review() {
        let victim = Why {
            node: NodeId(2),
            name: "n2".into(),
            victim: true,
            reason: "failed".into(),
            since_ms: 14_200,
            member: false,
            cut_off: false,
            wait: Wait::Delay,
            wait_ms: Some(1_900),
            tie: None,
            by: "n1".into(),
            doing: String::new(),
            failure: "method power: device pdu: agent fence_apc: off: timed out after 30 s and \
                      was killed"
                .into(),
            next_ms: Some(1_900),
            unagreed: false,
            methods: vec!["power".into(), "san".into()],
            last: Some(fenced()),
        };
        let silent = Why {
            reason: "unreachable, and this node is inquorate until it is fenced".into(),
            tie: Some(TieWait::Operator),
            failure: String::new(),
            wait_ms: None,
            next_ms: None,
            methods: Vec::new(),
            last: None,
            ..victim.clone()
        };
        let apart = Why {
            victim: false,
            cut_off: true,
            ..victim.clone()
        };
        let sound = Why {
            cut_off: false,
            member: true,
            last: None,
            ..apart.clone()
        };
        let mut text = Vec::new();
        for one in [&victim, &silent, &apart, &sound] {
            why(&mut text, one, time).unwrap();
            writeln!(text).unwrap();
        }
        is_as_under_review("why.txt", &text);
        is_as_under_review("why.json", &serde_json::to_vec_pretty(&victim).unwrap());
    }
}

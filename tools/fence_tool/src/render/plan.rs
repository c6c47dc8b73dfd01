// SPDX-License-Identifier: GPL-2.0-only
//! A node's fencing plan, and whether its devices answer, as text for people.

use std::io::Write;

use cluster_rt::text::duration;
use fenced_client::Answer;
use fenced_client::Plan;
use fenced_client::PlannedMethod;
use fenced_client::Tested;

/// The listing of `fence_tool plan`.
pub(crate) fn plan(out: &mut impl Write, plan: &Plan) -> std::io::Result<()> {
    writeln!(out, "node          {} ({})", plan.node, plan.name)?;
    if plan.methods.is_empty() {
        writeln!(
            out,
            "method        none: add [[node.fence]] to cluster.toml; until then, recovery waits \
             for\n\
             \x20             an operator to run `fence_tool ack`"
        )?;
        return Ok(());
    }
    let (least, most) = (plan.delay_ms, plan.delay_max_ms);
    if most > least {
        writeln!(
            out,
            "delay         {} to {}",
            duration(least),
            duration(most)
        )?;
    } else if least > 0 {
        writeln!(out, "delay         {}", duration(least))?;
    }
    for method in &plan.methods {
        describe(out, method)?;
    }
    let worst = duration(plan.limit_ms);
    writeln!(out, "worst case    {worst}, then the methods are retried")
}

fn describe(out: &mut impl Write, method: &PlannedMethod) -> std::io::Result<()> {
    let PlannedMethod { name, attempts, .. } = method;
    write!(
        out,
        "method        {name}: at most {}",
        duration(method.limit_ms)
    )?;
    if *attempts > 1 {
        write!(out, ", {attempts} attempts")?;
    }
    if !method.refused.is_empty() {
        write!(out, "; SKIPPED: {}", method.refused)?;
    } else if !method.ends_boot {
        write!(out, "; fabric fencing, leaves the node running")?;
    }
    writeln!(out)?;
    if let Some(wait) = &method.wait {
        writeln!(out, "  wait        {wait}")?;
    }
    for step in &method.steps {
        let limit = match step.limit_ms {
            0 => "within the same time".to_owned(),
            limit_ms => format!("at most {}", duration(limit_ms)),
        };
        let (action, device, agent) = (&step.action, &step.device, &step.agent);
        let after = if step.after {
            ", after the node is fenced"
        } else {
            ""
        };
        writeln!(out, "  {action:<12}{device} ({agent}), {limit}{after}")?;
    }
    Ok(())
}

/// The listing of `fence_tool test`.
pub(crate) fn tested(out: &mut impl Write, tested: &[Tested]) -> std::io::Result<()> {
    for one in tested {
        let (method, device, agent) = (&one.method, &one.device, &one.agent);
        write!(
            out,
            "method {method} device {device} agent {agent} {}",
            one.answer
        )?;
        match one.answer {
            Answer::On | Answer::Off | Answer::Answers => {
                writeln!(out, " after {}", duration(one.took_ms))?;
            }
            Answer::Failed | Answer::NotAsked => writeln!(out, ": {}", one.failure)?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use cmand_client::NodeId;
    use fenced_client::PlannedStep;

    use super::*;
    use crate::render::tests::is_as_under_review;

    fn method(name: &str, ends_boot: bool, actions: &[(&str, bool)]) -> PlannedMethod {
        let step = |(action, after): &(&str, bool)| PlannedStep {
            device: "pdu".into(),
            agent: "fence_apc".into(),
            action: (*action).into(),
            limit_ms: 30_000,
            after: *after,
        };
        PlannedMethod {
            name: name.into(),
            attempts: if ends_boot { 2 } else { 1 },
            limit_ms: 61_000,
            ends_boot,
            refused: String::new(),
            steps: actions.iter().map(step).collect(),
            wait: None,
        }
    }

    #[test]
    fn a_plan_is_shown_as_under_review() {
        let mut all = Plan {
            node: NodeId(2),
            name: "n2".into(),
            methods: vec![
                method("power", true, &[("off", false), ("on", true)]),
                method("san", false, &[("off", false)]),
            ],
            delay_ms: 1500,
            delay_max_ms: 4000,
            limit_ms: 133_500,
        };
        let nothing = "its agents do not fence a node by themselves";
        all.methods.push(PlannedMethod {
            refused: nothing.into(),
            ..method("ping", false, &[("reboot", false)])
        });
        let mut text = Vec::new();
        plan(&mut text, &all).unwrap();
        is_as_under_review("plan.json", &serde_json::to_vec_pretty(&all).unwrap());
        all.methods.clear();
        writeln!(text).unwrap();
        plan(&mut text, &all).unwrap();
        is_as_under_review("plan.txt", &text);
    }

    #[test]
    fn answers_of_devices_are_shown_as_under_review() {
        let one = |answer, action: &str, failure: &str| Tested {
            method: "power".into(),
            device: "pdu".into(),
            agent: "fence_apc".into(),
            action: action.into(),
            answer,
            failure: failure.into(),
            took_ms: 420,
        };
        let all = [
            one(Answer::On, "status", ""),
            one(Answer::Off, "status", ""),
            one(Answer::Answers, "monitor", ""),
            one(
                Answer::Failed,
                "status",
                "exit status: 1, output: \"login denied\"",
            ),
            one(
                Answer::NotAsked,
                "",
                "the agent's metadata is unavailable, or lists neither status nor monitor",
            ),
        ];
        let mut text = Vec::new();
        tested(&mut text, &all).unwrap();
        is_as_under_review("test.txt", &text);
        is_as_under_review("test.json", &serde_json::to_vec_pretty(&all).unwrap());
    }
}

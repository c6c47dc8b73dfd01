// SPDX-License-Identifier: GPL-2.0-only
//! An agent's metadata, and how fenced interprets it. Asks the agent, and no daemon.

use std::io::Write;

use anyhow::Context;
use cmand_config::Action;
use fence_agent::Kind;
use fence_agent::Metadata;
use schemars::JsonSchema;
use serde::Serialize;

/// The metadata of a fence agent.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Agent {
    /// Name or path of the agent.
    agent: String,
    /// The description from the metadata.
    about: String,
    /// Supported actions.
    actions: Vec<String>,
    /// The action used unless the configuration sets one.
    default_action: &'static str,
    /// What the agent's success proves: power (the node's boot has ended), fabric (the node is cut
    /// off and may still run), crash (the node reported its own crash) or companion (nothing).
    kind: &'static str,
    /// Whether a fabric-fenced node is unfenced automatically in its next boot.
    unfences_at_start: bool,
    /// The action that fence_tool test uses; empty if there is none.
    question: &'static str,
    options: Vec<AgentOption>,
}

/// An option of an agent.
#[derive(Debug, Serialize, JsonSchema)]
struct AgentOption {
    name: String,
    /// The option's deprecated name; empty if there is none.
    old_name: String,
    /// Whether the option is required.
    required: bool,
    /// The default value.
    default: Option<String>,
    about: String,
}

impl Agent {
    /// Asks the agent.
    pub(crate) fn ask(agent: &str) -> anyhow::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let metadata = runtime.block_on(fence_agent::metadata(agent));
        // An agent that does not end is not waited for.
        runtime.shutdown_background();
        let metadata = metadata.with_context(|| format!("agent {agent}"))?;
        Ok(Self::of(agent, &metadata))
    }

    fn of(agent: &str, metadata: &Metadata) -> Self {
        let options = metadata.parameters();
        // If an option has two names, the new name stands for both.
        let options = options.filter(|(_, option)| !option.is_deprecated);
        Self {
            agent: agent.to_owned(),
            about: metadata.about().to_owned(),
            actions: metadata.actions().map(str::to_owned).collect(),
            default_action: metadata.default_action().name(),
            kind: Kind::of(agent, Some(metadata)).name(),
            unfences_at_start: metadata.unfences_at_start(),
            question: metadata.question().map_or("", Action::name),
            options: options
                .map(|(name, option)| AgentOption {
                    name: name.to_owned(),
                    old_name: option.obsoletes.clone().unwrap_or_default(),
                    required: option.is_required && option.default.is_none(),
                    default: option.default.clone(),
                    about: option.about.trim().to_owned(),
                })
                .collect(),
        }
    }

    /// The listing of `fence_tool metadata`.
    pub(crate) fn render(&self, out: &mut impl Write) -> std::io::Result<()> {
        writeln!(out, "agent         {}: {}", self.agent, self.about)?;
        writeln!(out, "actions       {}", self.actions.join(" "))?;
        let fences = match (self.kind, self.unfences_at_start) {
            ("companion", _) => {
                "does NOT fence the node; use it only in a method with other devices"
            }
            ("crash", _) => "waits for the node to report that it has crashed",
            ("fabric", true) => "fabric fencing, until the node's next boot",
            ("fabric", false) => {
                "fabric fencing, until the node is reset and you run `fence_tool unfence`"
            }
            (..) => "power fencing",
        };
        writeln!(out, "fences by     {}: {fences}", self.default_action)?;
        let question = match self.question {
            "" => "none: the agent supports neither status nor monitor",
            question => question,
        };
        writeln!(out, "test action   {question}")?;
        for option in &self.options {
            let AgentOption { name, about, .. } = option;
            write!(out, "option        {name}")?;
            if !option.old_name.is_empty() {
                write!(out, " ({})", option.old_name)?;
            }
            write!(out, ": {about}")?;
            match &option.default {
                Some(default) if !default.is_empty() => write!(out, " [{default}]")?,
                Some(_) | None if option.required => write!(out, " [required]")?,
                Some(_) | None => {}
            }
            writeln!(out)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::tests::is_as_under_review;

    const TEXT: &str = r#"<resource-agent name="fence_demo" shortdesc="Demonstration agent">
        <parameters>
          <parameter name="action" required="1"><content type="string" default="reboot"/>
            <shortdesc lang="en">Fencing action</shortdesc></parameter>
          <parameter name="ip" required="1" obsoletes="ipaddr"><content type="string"/>
            <shortdesc lang="en">Address of the device</shortdesc></parameter>
          <parameter name="ipaddr" required="1" deprecated="1"><content type="string"/></parameter>
          <parameter name="plug" required="0"><content type="string"/>
            <shortdesc lang="en">Plug &amp; socket</shortdesc></parameter>
        </parameters>
        <actions><action name="off"/><action name="on"/><action name="reboot"/>
          <action name="status"/></actions></resource-agent>"#;

    #[test]
    fn an_agent_is_shown_as_under_review() {
        let metadata = Metadata::parse(TEXT).unwrap();
        let agent = Agent::of("fence_demo", &metadata);
        let mut text = Vec::new();
        agent.render(&mut text).unwrap();
        is_as_under_review("metadata.txt", &text);
        is_as_under_review("metadata.json", &serde_json::to_vec_pretty(&agent).unwrap());
    }
}

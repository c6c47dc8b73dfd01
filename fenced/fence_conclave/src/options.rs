// SPDX-License-Identifier: GPL-2.0-only
//! The agent's action and options, from standard input or the command line.

use std::path::PathBuf;

use anyhow::Context;
use anyhow::anyhow;
use anyhow::bail;
use clap::ArgAction;
use clap::CommandFactory;
use clap::Parser;
use clap::ValueEnum;
use clap::builder::BoolishValueParser;
use fenced_client::Node;

/// The actions of the fence agent protocol, without `on`: fenced does all unfencing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Action {
    Reboot,
    Off,
    Status,
    Monitor,
    List,
    #[value(alias = "meta-data")]
    Metadata,
    ValidateAll,
}

/// Fence agent for Pacemaker that delegates to fenced.
#[derive(Debug, Parser)]
#[command(name = "fence_conclave", version, args_override_self = true)]
pub(crate) struct Options {
    /// Fencing action
    #[arg(short = 'o', long, ignore_case = true, default_value = "reboot")]
    pub(crate) action: Action,
    /// Name of the node in cluster.toml
    #[arg(short = 'n', long, value_name = "NAME")]
    plug: Option<String>,
    /// The caller's name for the node; used if there is no plug
    #[arg(long, value_name = "NAME")]
    nodename: Option<String>,
    /// Succeed for a node that is only cut off from storage
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1)]
    #[arg(default_value = "false", default_missing_value = "true")]
    #[arg(value_parser = BoolishValueParser::new())]
    pub(crate) accept_fabric: bool,
    /// How long to wait for fenced's result
    // The default is long, so that the caller's own timeout decides.
    #[arg(long, value_name = "SECONDS", default_value_t = 3600)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) power_timeout: u32,
    /// Control socket of fenced
    #[arg(long, value_name = "PATH", default_value = fenced_client::SOCKET)]
    pub(crate) socket: PathBuf,
}

impl Options {
    /// Reads the command line, or standard input if there are no arguments.
    pub(crate) fn read() -> anyhow::Result<Self> {
        let parsed = if std::env::args_os().len() > 1 {
            Self::try_parse()
        } else {
            let input = std::io::read_to_string(std::io::stdin())
                .map_err(|error| anyhow!("cannot read options from standard input: {error}"))?;
            Self::try_parse_from(arguments(&input)?)
        };
        // clap's exit status for an error is 2, which a caller of `status` would read as "off".
        parsed.map_err(|error| match error.use_stderr() {
            true => error.into(),
            false => error.exit(),
        })
    }

    /// The node to act on.
    pub(crate) fn target<'a>(&self, nodes: &'a [Node]) -> anyhow::Result<&'a Node> {
        let name = self.plug.as_ref().or(self.nodename.as_ref());
        let name = name.context("no node specified; set plug=NAME (or -n NAME)")?;
        let target = find(nodes, name).with_context(|| {
            format!("{name:?} is not a node in cluster.toml; the action `list` shows the names")
        })?;
        // Pacemaker would count the success for `nodename`, which would still be running.
        if let Some(meant) = self.nodename.as_ref().and_then(|name| find(nodes, name))
            && meant.node != target.node
        {
            bail!(
                "the request is for {}, but plug selects {name}; remove plug and pcmk_host_map \
                 from the stonith resource",
                meant.name
            );
        }
        Ok(target)
    }
}

/// Pacemaker ignores the case of node names.
fn find<'a>(nodes: &'a [Node], name: &str) -> Option<&'a Node> {
    let exact = nodes.iter().find(|node| node.name == name);
    exact.or_else(|| nodes.iter().find(|it| it.name.eq_ignore_ascii_case(name)))
}

/// Turns `name=value` lines into a command line. Like the stock agents, it skips unknown names.
fn arguments(input: &str) -> anyhow::Result<Vec<String>> {
    let command = Options::command();
    let mut arguments = vec![command.get_name().to_owned()];
    let lines = input.lines().map(str::trim);
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let Some((name, value)) = line.split_once('=') else {
            bail!("option line {line:?} is not name=value");
        };
        let long = match name {
            "port" => "plug".to_owned(),
            // An old name. Skipping it would turn `option=status` into the default, a reboot.
            "option" => "action".to_owned(),
            _ => name.trim_end().replace('_', "-"),
        };
        let mut known = command.get_arguments();
        if known.any(|option| option.get_long() == Some(&long)) {
            arguments.push(format!("--{long}={}", value.trim().trim_matches('"')));
        } else {
            eprintln!("fence_conclave: ignoring unknown option {name:?}");
        }
    }
    Ok(arguments)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(input: &str) -> anyhow::Result<Options> {
        Ok(Options::try_parse_from(arguments(input)?)?)
    }

    #[test]
    fn standard_input_is_read_as_by_the_stock_agents() {
        let input = "# note\n\nplug=n1\nport=\"n2\"\r\nnew=1\naction=OFF\nsocket=/a=b\n";
        let options = parse(input).unwrap();
        assert_eq!(options.plug.as_deref(), Some("n2"));
        assert_eq!(options.action, Action::Off);
        assert_eq!(options.socket, PathBuf::from("/a=b"));
        assert!(!options.accept_fabric);
        for (value, want) in [("1", true), ("Yes", true), ("false", false), ("0", false)] {
            let options = parse(&format!("accept_fabric={value}")).unwrap();
            assert_eq!(options.accept_fabric, want);
        }
    }

    #[test]
    fn invalid_values_are_errors() {
        for input in ["plug", "action=on", "power_timeout=0", "accept_fabric=2"] {
            assert!(parse(input).is_err(), "{input}");
        }
    }

    #[test]
    fn the_metadata_and_the_manual_have_every_option_and_action() {
        let metadata = include_str!("metadata.xml");
        let manual = include_str!("../man/fence_conclave.8").replace("\\-", "-");
        for option in Options::command().get_arguments() {
            let (name, long) = (option.get_id(), option.get_long().unwrap());
            assert!(metadata.contains(&format!("<parameter name=\"{name}\"")));
            assert!(manual.contains(&format!("--{long}")), "{long}");
        }
        for action in Action::value_variants() {
            let value = action.to_possible_value().unwrap();
            let name = value.get_name();
            assert!(metadata.contains(&format!("<action name=\"{name}\"")));
            assert!(manual.contains(&format!("\\fB{name}\\fR")), "{name}");
        }
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! The arguments, local files and output of the commands that `cluster-admin` implements.

pub(crate) mod edit;
pub(crate) mod init;
pub(crate) mod secrets;

use std::io::IsTerminal;

use anyhow::Result;
use clap::Args;
use clap::Subcommand;
use cluster_admin::Operator;
use cluster_admin::Progress;
use cluster_admin::Session;
use cluster_admin::network;
use cluster_admin::procedures::add;
use cluster_admin::procedures::remove;
use cluster_admin::verify::Verification;
use cluster_cli::Screen;
use cluster_cli::one_line;
use cluster_cli::tell;
use cluster_rt::exit;

use crate::options::Options;
use crate::options::show;
use crate::ssh::Ssh;

#[derive(Debug, Default, Args)]
pub(crate) struct Login {
    /// Log in to the other machines as this user, who needs sudo without a password
    #[arg(long, value_name = "USER", value_parser = network::name)]
    pub(crate) user: Option<String>,
}

#[derive(Debug, Default, Clone, Copy, Args)]
pub(crate) struct Force {
    /// Continue even if a healthy node could be reset, or quorum be lost
    #[arg(long)]
    force: bool,
}

impl Force {
    /// Checks the live state for a command that asks only this node.
    pub(crate) fn check(
        self,
        options: &Options,
        check: impl FnOnce(Session<'_>) -> Result<()>,
    ) -> Result<()> {
        check(Session {
            force: self.force,
            ..session(&Ssh::new(options, None))
        })
    }
}

// A procedure's own arguments, and those of all procedures. clap would show a doc comment.
#[derive(Debug, Args)]
pub(crate) struct Procedure<T: Args> {
    #[command(flatten)]
    own: T,
    /// Show the steps, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    force: Force,
    #[command(flatten)]
    login: Login,
}

impl<T: Args> Procedure<T> {
    /// Runs it, prints the result, and returns the exit status.
    pub(crate) fn run(
        &self,
        options: &Options,
        procedure: impl FnOnce(Session<'_>, &T) -> Result<Progress>,
    ) -> Result<u8> {
        let ssh = Ssh::new(options, self.login.user.as_deref());
        let progress = procedure(
            Session {
                dry_run: self.dry_run,
                force: self.force.force,
                ..session(&ssh)
            },
            &self.own,
        )?;
        show(options, &progress, render)?;
        if progress.is_partial {
            return Ok(exit::NO);
        }
        Ok(progress.verdict().map_or(exit::OK, status))
    }
}

impl Procedure<Nodes> {
    pub(crate) fn run_on_nodes(
        &self,
        options: &Options,
        procedure: fn(Session<'_>, &[String]) -> Result<Progress>,
    ) -> Result<u8> {
        self.run(options, |session, own| procedure(session, &own.nodes))
    }
}

#[derive(Debug, Args)]
pub(crate) struct Nodes {
    /// Names or ids of the nodes; the default is all
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct OneNode {
    /// Name of the node
    #[arg(value_parser = network::name)]
    node: String,
}

#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// List the nodes, with their states and addresses
    List,
    /// Configure a machine, add it to the running cluster, and start it; or repair a listed one
    Add(Procedure<add::Arguments>),
    /// Stop a node, and remove it from the running cluster
    Remove(Procedure<OneNode>),
}

pub(crate) fn node(options: &Options, command: &NodeCommand) -> Result<u8> {
    match command {
        NodeCommand::List => crate::status::list_nodes(options),
        NodeCommand::Add(arguments) => arguments.run(options, add::run),
        NodeCommand::Remove(arguments) => {
            arguments.run(options, |session, own| remove::run(session, &own.node))
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Verify {
    /// Send no test event through the hooks
    #[arg(long)]
    no_hooks: bool,
    #[command(flatten)]
    login: Login,
}

pub(crate) fn verify(options: &Options, Verify { no_hooks, login }: &Verify) -> Result<u8> {
    let verification = cluster_admin::verify::run(
        session(&Ssh::new(options, login.user.as_deref())),
        !no_hooks,
    )?;
    show(options, &verification, |out, found| found.write(out))?;
    Ok(status(&verification))
}

fn session<'a>(machines: &'a Ssh<'_>) -> Session<'a> {
    Session {
        machines,
        operator: &Terminal,
        dry_run: false,
        force: false,
    }
}

struct Terminal;

impl Operator for Terminal {
    fn tell(&self, line: &str) {
        tell(&format!("{}\n", one_line(line)));
    }

    fn confirm(&self) -> Option<bool> {
        if !std::io::stdin().is_terminal() || !std::io::stderr().is_terminal() {
            return None;
        }
        tell("Continue? [y/N] ");
        let answer = std::io::stdin()
            .lines()
            .next()
            .and_then(Result::ok)
            .unwrap_or_default();
        Some(["y", "yes"].contains(&answer.trim().to_lowercase().as_str()))
    }
}

fn status(verification: &Verification) -> u8 {
    if verification.is_good() {
        exit::OK
    } else {
        exit::NO
    }
}

fn render(out: &mut impl Screen, progress: &Progress) -> std::io::Result<()> {
    if let Some(text) = &progress.configuration {
        writeln!(out, "{text}")?;
    }
    for step in progress.steps.iter().filter(|_| progress.dry_run) {
        writeln!(out, "would {}", one_line(step))?;
    }
    if progress.steps.is_empty() {
        writeln!(out, "nothing to change")?;
    }
    if let Some(result) = &progress.result {
        writeln!(out, "{}", one_line(result))?;
    }
    if let Some(verification) = progress.verdict() {
        writeln!(out)?;
        verification.write(out)?;
    }
    if let Some(next) = &progress.next {
        writeln!(out, "Next: {}", one_line(next))?;
    }
    Ok(())
}

// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool`: queries and controls cmand through its control socket. It also validates and
//! imports configurations, generates keys and collects reports, none of which needs a daemon.
//!
//! This file defines the commands and dispatches them; the larger ones have their own modules.
//! Results go to standard output, and diagnostics to standard error. The exit status is 0 for
//! success, 1 for a failure, and 2 for a negative result or an expired wait.

mod admin;
mod agent;
mod check;
mod cmand;
mod commands;
mod corosync;
mod events;
mod expected;
mod groups;
mod health;
mod help;
mod hooks;
mod keygen;
mod kill;
mod links;
mod maintenance;
mod migrate;
mod mounts;
mod options;
mod push;
mod render;
mod report;
mod rotate;
#[cfg(test)]
mod screens;
mod select;
mod services;
mod ssh;
mod status;
mod system;
mod timeline;
mod top;
mod wait;
mod what_if;
mod witness;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::CommandFactory;
use clap::Parser;
use clap::Subcommand;
use clap_complete::Shell;
use cluster_admin::Progress;
use cluster_admin::procedures::destroy;
use cluster_admin::procedures::drill;
use cluster_admin::procedures::init;
use cluster_admin::procedures::lifecycle;
use cluster_admin::verify;
use cluster_cli::Output;
use cluster_cli::schema;
use cluster_rt::exit;
use cmand_client::Node;
use cmand_client::Status;
use cmand_config as config;

use self::admin::Force;
use self::admin::Nodes;
use self::admin::Procedure;
use self::options::Options;

/// Create, operate and inspect a Conclave cluster.
#[derive(Debug, Parser)]
#[command(name = "cman_tool", version, arg_required_else_help = true)]
#[command(help_template = help::common())]
struct CommandLine {
    #[command(flatten)]
    options: Options,
    #[command(subcommand)]
    command: Command,
}

/// Commands of the older tool that are not there.
const GONE: &cluster_cli::Gone = &[
    (
        "join",
        "cmand joins the cluster in cluster.toml when it starts: use `systemctl start cmand`, \
         then `cman_tool wait -q`",
    ),
    (
        "debug",
        "cmand always keeps its debug log: use `cman_tool dump`",
    ),
];

#[derive(Debug, Subcommand)]
enum Command {
    /// Configure, verify and start a new cluster, over ssh
    Init(Box<Procedure<init::Arguments>>),
    /// Check on all nodes whether each single failure would be survived; resets nothing
    Verify(admin::Verify),
    /// Really fence idle nodes, one at a time, to prove their fencing
    Drill(Procedure<drill::Arguments>),
    /// Start the daemons on all nodes, in an order that fences none
    Start(Procedure<Nodes>),
    /// Stop the daemons on all nodes, unless one is in use
    Stop(Procedure<Nodes>),
    /// Restart the daemons node by node, until a node has a problem or is in use
    Restart(Procedure<Nodes>),
    /// Stop the cluster for good, and set its configuration aside on all nodes
    Destroy(Procedure<destroy::Arguments>),
    /// List, add or remove nodes
    #[command(subcommand)]
    Node(admin::NodeCommand),
    /// Tolerate a pause of up to 15 minutes; to patch or reboot a node, use `stop` instead
    #[command(subcommand)]
    Maintenance(maintenance::Command),
    /// Serve one request of another node's cman_tool, which runs this over ssh
    Agent,
    /// Show whether the cluster is well, who is in it, and what to do
    Status,
    /// Run the health checks, as a monitoring plug-in
    Health(health::Arguments),
    /// Show the recent events of this node's daemons
    Events {
        /// Keep printing new events
        #[arg(short = 'f', long)]
        follow: bool,
    },
    /// Show the steps of the last node failure, with their durations
    Timeline,
    /// Show a live view of storage, nodes, health, fencing, lockspaces and blockers
    Top,
    /// Run the hook programs for each new event; cman-hooks.service does this
    Hooks(hooks::Arguments),
    /// Repeat late mounts or busy unmounts; dlm-mounts.service does this
    Mounts { phase: mounts::Phase },
    /// List the nodes in the format of cman, for scripts; people want `node list`
    Nodes {
        /// Add a line with addresses for each node
        #[arg(short = 'a', long)]
        addresses: bool,
        /// List only this node, by id or name; may be repeated
        #[arg(short = 'n', long = "node", value_name = "NODE")]
        nodes: Vec<String>,
        /// Print only these comma-separated columns, without a header: id, name, type, addr, votes,
        /// exp, state
        #[arg(
            hide_possible_values = true,
            short = 'F',
            long = "format",
            value_name = "COLUMNS",
            value_delimiter = ','
        )]
        columns: Vec<select::Column>,
    },
    /// Show the state of the links to each node, and which one carries group messages
    Links,
    /// Generate a key for a new cluster; copy the file to every node
    Keygen {
        /// File to write; it must not exist
        #[arg(value_name = "PATH", default_value = config::KEY_FILE)]
        path: PathBuf,
    },
    /// Manage the cluster key
    #[command(subcommand)]
    Key(KeyCommand),
    /// Leave the cluster cleanly and stop cmand on this node
    Leave(commands::Leave),
    /// Change the expected votes, atomically on all members
    Expected {
        /// New expected votes
        #[arg(value_name = "VOTES", required_unless_present = "option")]
        votes: Option<u32>,
        /// The same as VOTES
        #[arg(short = 'e', value_name = "VOTES", conflicts_with = "votes")]
        option: Option<u32>,
    },
    /// Change the votes of a node, atomically on all members
    Votes {
        /// New number of votes
        #[arg(short = 'v', value_name = "VOTES",
              value_parser = clap::value_parser!(u32).range(..=i64::from(config::VOTES_MAX)))]
        votes: u32,
        /// Id or name of the node; the default is this node
        #[arg(short = 'n', long = "node", value_name = "NODE")]
        node: Option<String>,
    },
    /// Wait until this node is a member of the cluster
    Wait {
        /// Also wait until it is quorate
        #[arg(short = 'q', long)]
        quorate: bool,
        /// Timeout; 0 waits forever
        #[arg(short = 't', long, value_name = "SECONDS", default_value_t = 0)]
        limit: u64,
    },
    /// Fence the given nodes immediately, without asking for confirmation
    Kill {
        /// Id or name of the node; may be repeated
        #[arg(short = 'n', long = "node", value_name = "NODE", required = true)]
        nodes: Vec<String>,
    },
    /// Show the versions of cmand and of the active configuration
    Version {
        /// Push this node's cluster.toml, like `config push`; NUMBER is ignored
        #[arg(short = 'r', long, value_name = "NUMBER")]
        reload: Option<Option<u32>>,
        #[command(flatten)]
        force: Force,
    },
    /// Show the fence domain and the lockspaces, as fence_tool ls and dlm_tool ls do
    Services,
    /// List the groups, queues and checkpoints of programs with their memory, or delete one
    Groups {
        #[command(subcommand)]
        action: Option<groups::Action>,
    },
    /// Show which failures quorum survives, or override wait_for_all
    #[command(subcommand)]
    Quorum(QuorumCommand),
    /// Add, replace or remove the quorum witness
    #[command(subcommand)]
    Witness(witness::Command),
    /// Show, edit or check the configuration, or change fence passwords
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Print the daemon's debug log
    Dump,
    /// Convert a corosync configuration, with remarks on what has no equivalent
    Import(commands::Import),
    /// Make corosync.service run Conclave on this node, or corosync again
    Migrate(migrate::Arguments),
    /// Apply corosync.conf and authkey; groupd and the units do this
    #[command(subcommand)]
    Corosync(corosync::Command),
    /// Write an archive of this node's logs, status and configuration, without secrets
    Report(commands::Report),
    /// Print the JSON schema of a command's output
    Schema {
        /// The command; without one, list the commands that have a schema
        command: Vec<String>,
    },
    /// Print completions for a shell
    Completions {
        /// The shell
        shell: Shell,
    },
}

#[derive(Debug, Subcommand)]
enum KeyCommand {
    /// Replace the key of a running cluster, on all members or on none
    Rotate {
        /// Use the key in this file instead of generating one
        #[arg(long, value_name = "KEY")]
        file: Option<PathBuf>,
    },
}

#[derive(Debug, Subcommand)]
enum QuorumCommand {
    /// Form the cluster without missing nodes, despite wait_for_all or as the last quorate half
    Unblock,
    /// Show whether quorum survives the failure of each member
    WhatIf,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// Print the active configuration, or this node's file while cmand is stopped
    Show,
    /// Change any setting, on all nodes
    Edit(Procedure<admin::edit::Arguments>),
    /// Test new passwords of a fence device, and install them on all nodes
    Secrets(Procedure<admin::secrets::Arguments>),
    /// Let this node bootstrap with its configuration, even if other nodes have a different one
    Accept,
    /// Validate a configuration file, and check its fencing against the agents' metadata
    Check {
        /// Configuration file
        #[arg(value_name = "FILE", default_value = config::PATH)]
        file: PathBuf,
        /// Name of this node in the file, instead of the host name
        #[arg(long, value_name = "NAME")]
        node: Option<String>,
    },
    /// Compare a file with the active configuration, and show whether it can be pushed
    Diff {
        /// Configuration file
        #[arg(value_name = "FILE", default_value = config::PATH)]
        file: PathBuf,
    },
    /// Apply a file with a higher config_version to all members; unlike `edit`, without ssh
    #[command(visible_alias = "reload")]
    Push {
        /// Configuration file
        #[arg(value_name = "FILE", default_value = config::PATH)]
        file: PathBuf,
        #[command(flatten)]
        force: Force,
    },
}

const SCHEMAS: &schema::Schemas = &[
    ("config accept", schema::of::<Vec<String>>),
    ("config check", schema::of::<check::Checked>),
    ("config diff", schema::of::<push::Differences>),
    ("config edit", schema::of::<Progress>),
    ("config push", schema::of::<commands::Pushed>),
    ("config secrets", schema::of::<Progress>),
    ("config show", schema::of::<commands::Configuration>),
    ("destroy", schema::of::<Progress>),
    ("drill", schema::of::<Progress>),
    ("dump", schema::of::<Vec<String>>),
    ("events", schema::of::<cluster_observe::stream::Entry>),
    ("expected", schema::of::<commands::Votes>),
    ("groups", schema::of::<groups::Listing>),
    ("groups delete", schema::of::<groups::Group>),
    ("health", schema::of::<health::Report>),
    ("import", schema::of::<cluster_import::Imported>),
    ("init", schema::of::<Progress>),
    ("key rotate", schema::of::<rotate::Rotated>),
    ("keygen", schema::of::<commands::Created>),
    ("links", schema::of::<Vec<links::NodeLinks>>),
    ("maintenance begin", schema::of::<maintenance::Window>),
    ("maintenance end", schema::of::<maintenance::Window>),
    ("node add", schema::of::<Progress>),
    ("node list", schema::of::<Vec<Node>>),
    ("node remove", schema::of::<Progress>),
    ("nodes", schema::of::<Vec<Node>>),
    ("quorum what-if", schema::of::<what_if::WhatIf>),
    ("report", schema::of::<commands::Created>),
    ("restart", schema::of::<Progress>),
    ("services", services::schema),
    ("start", schema::of::<Progress>),
    ("status", schema::of::<Status>),
    ("stop", schema::of::<Progress>),
    (
        "timeline",
        schema::of::<Option<cmand_client::timeline::Timeline>>,
    ),
    ("verify", schema::of::<verify::Verification>),
    ("version", schema::of::<commands::Versions>),
    ("votes", schema::of::<commands::Votes>),
    ("witness add", schema::of::<witness::Edited>),
    ("witness remove", schema::of::<witness::Edited>),
];

fn main() -> ExitCode {
    if let Some(status) = fence_agent::become_helper_if_asked() {
        return status;
    }
    if help::is_all_wanted() {
        let written = help::write_all(&mut Output::lock(), CommandLine::command());
        return ExitCode::from(written.map_or(exit::FAILED, |()| exit::OK));
    }
    cluster_cli::main(GONE, |line| run(line).map_err(cmand::advise_start))
}

fn run(CommandLine { options, command }: &CommandLine) -> anyhow::Result<u8> {
    let out = &mut Output::lock();
    match command {
        Command::Init(arguments) => arguments.run(options, admin::init::run),
        Command::Verify(arguments) => admin::verify(options, arguments),
        Command::Drill(arguments) => arguments.run(options, drill::run),
        Command::Start(nodes) => nodes.run_on_nodes(options, lifecycle::start),
        Command::Stop(nodes) => nodes.run_on_nodes(options, lifecycle::stop),
        Command::Restart(nodes) => nodes.run_on_nodes(options, lifecycle::restart),
        Command::Destroy(arguments) => arguments.run(options, destroy::run),
        Command::Node(command) => admin::node(options, command),
        Command::Maintenance(command) => maintenance::run(options, command),
        Command::Agent => agent::run(options, out),
        Command::Config(ConfigCommand::Edit(edit)) => edit.run(options, admin::edit::run),
        Command::Config(ConfigCommand::Secrets(secrets)) => {
            secrets.run(options, admin::secrets::run)
        }
        Command::Config(ConfigCommand::Show) => commands::show_config(options),
        Command::Status => status::run(options),
        Command::Health(arguments) => health::run(options, arguments),
        Command::Events { follow } => events::run(options, *follow, out),
        Command::Timeline => timeline::run(options),
        Command::Top => top::run(&options.socket, options.timeout, options.json),
        Command::Mounts { phase } => mounts::run(*phase),
        Command::Hooks(arguments) => hooks::run(options, arguments),
        Command::Nodes {
            addresses,
            nodes,
            columns,
        } => commands::nodes(options, nodes, columns, *addresses),
        Command::Links => commands::links(options),
        Command::Keygen { path } => commands::keygen(options, path),
        Command::Key(KeyCommand::Rotate { file }) => commands::rotate(options, file.as_deref()),
        Command::Leave(arguments) => commands::leave(options, arguments),
        Command::Expected { votes, option } => {
            expected::expect(options, votes.or(*option).unwrap_or_default())?;
            commands::show_votes(options)
        }
        Command::Votes { votes, node } => commands::votes(options, node.as_deref(), *votes),
        Command::Wait { quorate, limit } => wait::until_member(options, *quorate, *limit),
        Command::Kill { nodes } => kill::kill(options, nodes),
        Command::Version { reload: None, .. } => commands::version(options),
        Command::Version {
            reload: Some(_),
            force,
        } => commands::push(options, config::PATH.as_ref(), *force),
        Command::Services => services::list(options, out),
        Command::Groups { action } => groups::run(options, action.as_ref(), out),
        Command::Quorum(QuorumCommand::Unblock) => commands::unblock(options),
        Command::Quorum(QuorumCommand::WhatIf) => commands::what_if(options),
        Command::Witness(command) => commands::witness(options, command),
        Command::Config(ConfigCommand::Accept) => commands::accept(options),
        Command::Config(ConfigCommand::Check { file, node }) => {
            commands::check(options, file, node.as_deref())
        }
        Command::Config(ConfigCommand::Diff { file }) => commands::diff(options, file),
        Command::Config(ConfigCommand::Push { file, force }) => {
            commands::push(options, file, *force)
        }
        Command::Import(arguments) => commands::import(options, arguments),
        Command::Migrate(arguments) => migrate::run(arguments, out).map(|()| exit::OK),
        Command::Corosync(command) => corosync::run(options, command),
        Command::Report(arguments) => commands::report(options, arguments),
        Command::Dump => commands::dump(options),
        Command::Schema { command } => {
            schema::print(out, "cman_tool", SCHEMAS, command).map(|()| exit::OK)
        }
        Command::Completions { shell } => {
            cluster_cli::complete::<CommandLine>(out, *shell)?;
            Ok(exit::OK)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_says_what_to_use_instead() {
        cluster_cli::testing::are_in_the_manual(GONE, include_str!("../man/cman_tool.8"));
    }

    #[test]
    fn every_command_has_its_help_under_review() {
        let usage = include_str!("../fixtures/usage.txt");
        cluster_cli::testing::have_reviewed_help(&CommandLine::command(), usage);
    }

    #[test]
    fn every_example_is_a_command_line() {
        for example in help::COMMON.iter().flat_map(|(_, examples)| *examples) {
            let words = ["cman_tool"].into_iter().chain(example.line.split(' '));
            CommandLine::try_parse_from(words).unwrap();
        }
    }

    #[test]
    fn answers_in_json_have_schemas() {
        let silent = [
            "agent",
            "hooks",
            "mounts",
            "leave",
            "top",
            "wait",
            "kill",
            "quorum unblock",
            "migrate",
            "corosync adopt",
            "corosync restore",
            "corosync prepare",
            "corosync reload",
            "corosync sync",
        ];
        cluster_cli::testing::have_schemas(&CommandLine::command(), SCHEMAS, &silent);
    }
}

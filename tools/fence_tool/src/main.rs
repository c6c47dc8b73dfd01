// SPDX-License-Identifier: GPL-2.0-only
//! `fence_tool`: queries fenced through its control socket, and lets an operator fence, unfence or
//! acknowledge a node.
//!
//! This file defines the commands and their confirmation prompts; `render` formats the replies.
//! Results go to standard output, and diagnostics to standard error. The exit status is 0 for
//! success, 1 for a failure, and 2 for a negative result.

mod disk;
mod join;
mod metadata;
mod render;
mod storage;
mod wait;
mod watchdog;

use std::io::BufRead;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use anyhow::bail;
use clap::Parser;
use clap::Subcommand;
use clap_complete::Shell;
use cluster_cli::Output;
use cluster_cli::fencing;
use cluster_cli::json;
use cluster_cli::local_time;
use cluster_cli::schema;
use cluster_cli::tell;
use cluster_cli::troubles;
use cluster_rt::exit;
use cmand_client::NodeId;
use fenced_client::Answer;
use fenced_client::CallError;
use fenced_client::Plan;
use fenced_client::PlannedMethod;
use fenced_client::RefusalKind;
use fenced_client::Reply;
use fenced_client::Request;
use fenced_client::Status;
use fenced_client::Tested;
use fenced_client::Tie;
use fenced_client::TieWait;
use fenced_client::Wait;
use serde::Serialize;

use crate::metadata::Agent;
use crate::wait::Before;

/// How long the storage of a node may take to be switched on: an agent's usual limit, and more.
const UNFENCE_LIMIT: Duration = Duration::from_secs(90);

/// The error for a reply from a daemon of another version.
const OTHER: &str =
    "the reply of fenced does not fit the request: restart fenced if it was upgraded";

/// The word that an operator types to say that a node is off.
const CONFIRMATION: &str = "absolutely";

/// Query and control fencing.
#[derive(Debug, Parser)]
#[command(name = "fence_tool", version, arg_required_else_help = true, after_help = EXIT_STATUS)]
struct Options {
    /// Control socket of fenced
    #[arg(long, value_name = "PATH", default_value = fenced_client::SOCKET, global = true)]
    socket: PathBuf,
    /// Seconds to wait for a reply
    #[arg(long, value_name = "SECONDS", default_value_t = 5,
          value_parser = clap::value_parser!(u64).range(1..=86_400), global = true)]
    timeout: u64,
    /// Print JSON
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    command: Command,
}

/// Foot of `--help`; the man page repeats it.
const EXIT_STATUS: &str = "Exit status:\n\
     \x20 0  success\n\
     \x20 1  failure, or invalid command line\n\
     \x20 2  `why`: the node is not a victim; `plan`: no method can fence the node;\n\
     \x20    `test`: the node has no fence device, or one did not respond or could not be \
     queried";

/// Commands of the older tool that are not there.
const GONE: &cluster_cli::Gone = &[(
    "leave",
    "fenced leaves the fence domain when it stops: use `systemctl stop fenced`",
)];

#[derive(Debug, Subcommand)]
enum Command {
    /// Show the fence domain
    Ls {
        /// Also list all nodes and fence devices
        #[arg(short = 'n', long = "nodes")]
        nodes: bool,
    },
    /// Show the fencing plan of a node: its methods, steps and timeouts
    Plan {
        /// Id or name of the node
        #[arg(value_name = "NODE")]
        node: String,
    },
    /// Show whether and why a node is a victim, the progress of fencing, and any errors
    Why {
        /// Id or name of the node
        #[arg(value_name = "NODE")]
        node: String,
    },
    /// Show which nodes were fenced, by which node, how and when
    History,
    /// Query each fence device of a node from this node; changes nothing
    Test {
        /// Id or name of the node
        #[arg(value_name = "NODE")]
        node: String,
    },
    /// Show the actions and options of a fence agent
    Metadata {
        /// Name of a program on PATH, or an absolute path
        #[arg(value_name = "AGENT")]
        agent: String,
    },
    /// Wait until this node is in the fence domain, which fenced joins when it starts
    Join(join::Limits),
    /// Show or test this node's watchdog
    #[command(subcommand)]
    Watchdog(watchdog::Command),
    /// Create or list a poison-pill disk
    #[command(subcommand)]
    Disk(disk::Command),
    /// Show the shared LUNs, or release the reservation of one
    #[command(subcommand)]
    Storage(storage::Command),
    /// Print the daemon's debug log
    Dump,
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
    /// Fence a node, even a member or the other node of a two-node tie
    Fence {
        /// Id or name of the node
        #[arg(value_name = "NODE")]
        node: String,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
        /// Wait up to this many seconds until the node is fenced
        #[arg(long, value_name = "SECONDS",
              value_parser = clap::value_parser!(u64).range(1..=86_400))]
        wait: Option<u64>,
    },
    /// Restore the storage access of a fabric-fenced node after it has been reset
    Unfence {
        /// Id or name of the node
        #[arg(value_name = "NODE")]
        node: String,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
        /// Run no agent, because storage access was restored by hand
        #[arg(long)]
        by_hand: bool,
    },
    /// Confirm that a victim is off or was reset, so that recovery can continue
    Ack {
        /// Id or name of the victim
        #[arg(value_name = "NODE")]
        node: String,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
}

const SCHEMAS: &schema::Schemas = &[
    ("disk add", schema::of::<disk::Listing>),
    ("disk create", schema::of::<disk::Listing>),
    ("disk list", schema::of::<disk::Listing>),
    ("dump", schema::of::<Vec<String>>),
    ("history", schema::of::<Vec<fenced_client::Past>>),
    ("ls", schema::of::<render::Listed>),
    ("metadata", schema::of::<Agent>),
    ("plan", schema::of::<Plan>),
    (
        "storage status",
        schema::of::<fenced_client::storage::Storage>,
    ),
    ("test", schema::of::<Vec<Tested>>),
    (
        "watchdog status",
        schema::of::<watchdog_core::protocol::Status>,
    ),
    ("why", schema::of::<fenced_client::Why>),
];

fn main() -> ExitCode {
    cluster_cli::main(GONE, run)
}

/// Reports a device that is off although its node runs. Fencing through it would succeed at once.
fn is_off_but_member(options: &Options, node: NodeId, tested: &[Tested]) -> anyhow::Result<bool> {
    let Some(off) = tested.iter().find(|one| one.answer == Answer::Off) else {
        return Ok(false);
    };
    let nodes = status(options)?.nodes;
    let Some(member) = nodes.iter().find(|one| one.node == node && one.member) else {
        return Ok(false);
    };
    tell(&format!(
        "fence_tool: device {} reports off, but {} is running; correct the plug, or switch that \
         supply on\n",
        off.device, member.name
    ));
    Ok(true)
}

/// Carries out the command and returns the exit status.
fn run(options: &Options) -> anyhow::Result<u8> {
    let out = &mut Output::lock();
    let yes = |is_yes| if is_yes { exit::OK } else { exit::NO };
    match &options.command {
        Command::Ls { nodes } => {
            let status = status(options)?;
            let troubles = troubles::beside(&options.socket);
            let listed = render::Listed { status, troubles };
            show(options, out, &listed, |out| {
                render::ls(out, &listed, *nodes)
            })?;
        }
        Command::Plan { node } => {
            let plan = plan(options, node)?;
            show(options, out, &plan, |out| render::plan(out, &plan))?;
            let counts = |method: &PlannedMethod| method.refused.is_empty();
            return Ok(yes(plan.methods.iter().any(counts)));
        }
        Command::Why { node } => {
            let node = find(&status(options)?, node)?.node;
            let Reply::Why(why) = ask(options, &Request::Why { node })? else {
                bail!(OTHER);
            };
            show(options, out, &why, |out| render::why(out, &why, local_time))?;
            if !why.victim && why.wait == Wait::Messages {
                return Ok(exit::FAILED);
            }
            return Ok(yes(why.victim));
        }
        Command::History => {
            let Reply::History(history) = ask(options, &Request::History)? else {
                bail!(OTHER);
            };
            show(options, out, &history, |out| {
                render::history(out, &history, local_time)
            })?;
        }
        Command::Test { node } => {
            let plan = plan(options, node)?;
            // Each device may take as long as when it fences.
            let steps = plan.methods.iter().flat_map(|method| &method.steps);
            let all = Duration::from_millis(steps.map(|step| step.limit_ms).sum());
            let (limit, node) = (limit(options) + all, plan.node);
            let reply =
                fenced_client::call_within(&options.socket, limit, &Request::Test { node })?;
            let Reply::Test(tested) = reply else {
                bail!(OTHER);
            };
            show(options, out, &tested, |out| render::tested(out, &tested))?;
            let answers = |one: &Tested| one.failure.is_empty();
            let is_miswired = is_off_but_member(options, node, &tested)?;
            return Ok(yes(!tested.is_empty()
                && tested.iter().all(answers)
                && !is_miswired));
        }
        Command::Metadata { agent } => {
            let agent = Agent::ask(agent)?;
            show(options, out, &agent, |out| agent.render(out))?;
        }
        Command::Watchdog(command) => {
            let holder = watchdog::Holder::beside(&options.socket, limit(options));
            match command {
                watchdog::Command::Status => {
                    let status = holder.status()?;
                    show(options, out, &status, |out| watchdog::render(out, &status))?;
                }
                watchdog::Command::Test(test) => holder.test(test, out, reset_confirmed)?,
            }
        }
        Command::Disk(command) => {
            let mut listing = command.run()?;
            // The commands also work without the daemon.
            if let Ok(status) = watchdog::Holder::beside(&options.socket, limit(options)).status() {
                listing.add_fault(status.disks);
            }
            show(options, out, &listing, |out| listing.render(out))?;
        }
        Command::Storage(command) => command.run(options, out)?,
        Command::Dump => {
            let Reply::Dump(text) = ask(options, &Request::Dump)? else {
                bail!(OTHER);
            };
            let lines: Vec<&str> = text.lines().collect();
            show(options, out, &lines, |out| out.write_all(text.as_bytes()))?;
        }
        Command::Schema { command } => schema::print(out, "fence_tool", SCHEMAS, command)?,
        Command::Completions { shell } => cluster_cli::complete::<Options>(out, *shell)?,
        Command::Join(limits) => join::join(options, limits)?,
        Command::Fence { node, yes, wait } => {
            let status = status(options)?;
            let node = find(&status, node)?;
            let is_alone = |tie: Tie| tie.node == node.node && tie.wait == TieWait::Operator;
            if !yes && !doomed(&node, status.tie.is_some_and(is_alone))? {
                bail!("not confirmed; nothing was done");
            }
            let before = wait.map(|it| Before::ask(options, node.node, Duration::from_secs(it)));
            let before = before.transpose()?;
            let reason = "requested by an operator";
            fencing::fence(&options.socket, limit(options), node.node, reason)?;
            if let Some(before) = before {
                before.until_fenced(options)?;
            }
        }
        Command::Unfence { node, yes, by_hand } => {
            let node = find(&status(options)?, node)?;
            if !yes && !unfenced(&node)? {
                bail!("not confirmed; nothing was done");
            }
            let limit = limit(options).max(UNFENCE_LIMIT);
            let request = Request::Unfence {
                node: node.node,
                by_hand: *by_hand,
            };
            match fenced_client::call_within(&options.socket, limit, &request) {
                Err(CallError::NoAnswer { .. }) => bail!(
                    "unfencing has begun and continues, but did not finish within {} s; \
                     `fence_tool why {}` shows whether the node is still cut off",
                    limit.as_secs(),
                    node.name
                ),
                reply => reply?,
            };
        }
        Command::Ack { node, yes } => acknowledge(options, node, *yes)?,
    }
    Ok(exit::OK)
}

/// Clears a victim, after the confirmations that its state calls for.
fn acknowledge(options: &Options, node: &str, is_confirmed: bool) -> anyhow::Result<()> {
    let before = status(options)?;
    let victim = find(&before, node)?;
    let (node, name) = (victim.node, &victim.name);
    let is_in_tie = before.tie.is_some_and(|tie| tie.node == node);
    if !victim.victim && !is_in_tie {
        let window =
            cluster_cli::troubles::status_beside(&options.socket).and_then(|it| it.maintenance);
        let advice = window.map_or(
            "`fence_tool ls -n` lists the victims",
            |_| "if it has failed, run `cman_tool maintenance end` first",
        );
        bail!("node {node} is not a victim; {advice}");
    }
    let check_quorum = |status: &Status| {
        let is_possible = is_in_tie || status.wait != Wait::Quorum;
        let error = "this node is inquorate, so nothing was done; see `cman_tool status`";
        is_possible.then_some(()).context(error)
    };
    check_quorum(&before)?;
    let send = |alive: Option<String>| {
        let request = Request::Acknowledge { node, alive };
        fencing::agree(&options.socket, limit(options), node, &request)
    };
    // In a tie the node is silent, whatever the last view says.
    let objection = if victim.member && !is_in_tie {
        format!("node {node} ({name}) is a running member of the cluster")
    } else {
        if !is_confirmed && !confirmed(&victim)? {
            bail!("not confirmed; nothing was done");
        }
        let Err(error) = send(None) else {
            return Ok(());
        };
        match error.downcast_ref() {
            Some(CallError::Refused(refusal)) if refusal.kind == RefusalKind::Busy => {
                check_quorum(&status(options)?)?;
                refusal.message.clone()
            }
            Some(_) | None => return Err(error),
        }
    };
    // No --yes: whoever writes a script does not know what runs when it is run.
    send(Some(named_alive(&objection, name)?))
}

/// Prints an answer as it was asked for.
fn show<W: Write>(
    options: &Options,
    out: &mut W,
    answer: &impl Serialize,
    render: impl FnOnce(&mut W) -> std::io::Result<()>,
) -> anyhow::Result<()> {
    if options.json {
        json(out, answer)
    } else {
        Ok(render(out)?)
    }
}

fn plan(options: &Options, node: &str) -> anyhow::Result<Plan> {
    let node = find(&status(options)?, node)?.node;
    let Reply::Plan(plan) = ask(options, &Request::Plan { node })? else {
        bail!(OTHER);
    };
    Ok(plan)
}

fn ask(options: &Options, request: &Request) -> anyhow::Result<Reply> {
    let reply = fenced_client::call_within(&options.socket, limit(options), request)?;
    Ok(reply)
}

fn limit(options: &Options) -> Duration {
    Duration::from_secs(options.timeout)
}

/// The node of this id or name.
fn find(status: &Status, node: &str) -> anyhow::Result<fenced_client::Node> {
    let known = status
        .nodes
        .iter()
        .map(|node| (node.node.0, node.name.as_str()));
    let at = cluster_cli::choose(&known.collect::<Vec<_>>(), node)?;
    Ok(status.nodes[at].clone())
}

fn status(options: &Options) -> anyhow::Result<Status> {
    let Reply::Status(status) = ask(options, &Request::Status)? else {
        bail!(OTHER);
    };
    Ok(*status)
}

/// Asks the operator to type the name of a node that runs, as `why` says.
fn named_alive(why: &str, name: &str) -> anyhow::Result<String> {
    tell(&format!(
        "NOT DONE: {why}.\n\
         If the node is running, its locks will be granted to other nodes while it still \
         writes.\n\
         That will destroy every file system and volume that it shares with them. Reset it \
         instead.\n\
         To acknowledge it anyway, type the name of the node: "
    ));
    if typed()?.as_deref() != Some(name) {
        bail!("the name does not match; nothing was done");
    }
    Ok(name.to_owned())
}

/// Asks the operator to type the word, for a node that is to be fenced.
fn doomed(node: &fenced_client::Node, is_alone: bool) -> anyhow::Result<bool> {
    let node = &node.name;
    if is_alone {
        tell(&format!(
            "This node has not reached {node} since it booted. If only the network is down,\n\
             {node} is probably running all services of the cluster.\n"
        ));
    }
    tell(&format!(
        "{node} will be reset or cut off from storage, whatever is running on it.\n\
         Data that it has not written yet will be lost. `fence_tool ls` shows the progress.\n\
         To fence it, type \"{CONFIRMATION}\": "
    ));
    said()
}

/// Asks the operator to type the word, for a node whose storage is on again.
fn unfenced(node: &fenced_client::Node) -> anyhow::Result<bool> {
    let node = &node.name;
    tell(&format!(
        "{node} was fabric-fenced, and its locks were granted to other nodes.\n\
         If it has not been reset since then, it will resume its writes and corrupt shared \
         storage.\n\
         If you have made sure that {node} was reset after it was fenced,\n\
         type \"{CONFIRMATION}\": "
    ));
    said()
}

/// Asks the operator to type the word, for a test of the watchdog.
fn reset_confirmed() -> anyhow::Result<bool> {
    tell(&format!(
        "THIS NODE WILL BE RESET by its watchdog, without a shutdown.\n\
         Unsaved data will be lost, and interrupting this command does not prevent the reset.\n\
         To reset it, type \"{CONFIRMATION}\": "
    ));
    said()
}

/// Whether the operator types the word.
fn said() -> anyhow::Result<bool> {
    let Some(word) = typed()? else {
        bail!("no confirmation on standard input; nothing was done. In a script, use --yes");
    };
    Ok(word == CONFIRMATION)
}

/// The operator's input; none if there is nobody.
fn typed() -> anyhow::Result<Option<String>> {
    let mut line = String::new();
    if std::io::stdin().lock().read_line(&mut line)? == 0 {
        tell("\n");
        return Ok(None);
    }
    Ok(Some(line.trim().to_owned()))
}

/// Asks the operator to type the word.
fn confirmed(node: &fenced_client::Node) -> anyhow::Result<bool> {
    let node = &node.name;
    tell(&format!(
        "{node} will be treated as fenced, and its locks will be granted to other nodes.\n\
         If it is still running and writes to shared storage, that storage will be corrupted.\n\
         This cannot be undone. If you have made sure that {node} is off or was reset,\n\
         type \"{CONFIRMATION}\": "
    ));
    said()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_manual_says_what_to_use_instead() {
        cluster_cli::testing::are_in_the_manual(GONE, include_str!("../man/fence_tool.8"));
    }

    #[test]
    fn every_command_has_its_help_under_review() {
        let usage = include_str!("../fixtures/usage.txt");
        cluster_cli::testing::have_reviewed_help(&Options::command(), usage);
    }

    #[test]
    fn answers_in_json_have_schemas() {
        let silent = [
            "join",
            "fence",
            "unfence",
            "ack",
            "watchdog test",
            "storage release",
            "storage extend",
        ];
        cluster_cli::testing::have_schemas(&Options::command(), SCHEMAS, &silent);
    }
}

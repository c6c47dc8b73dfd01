// SPDX-License-Identifier: GPL-2.0-only
//! One function for each command. Each prints its result and returns the exit status.

use std::io::Write;
use std::path::Path;
use std::path::PathBuf;

use anyhow::Context;
use anyhow::Result;
use clap::Args;
use cluster_admin::live::LinkChange;
use cluster_admin::pushes::Step;
use cluster_cli::Output;
use cluster_cli::local_time;
use cluster_observe::Setup;
use cluster_rt::client::CallError;
use cluster_rt::exit;
use cluster_rt::stand_in;
use cmand_client::Reply;
use cmand_client::Request;
use cmand_client::Status;
use cmand_client::WitnessState;
use cmand_client::health::Topic;
use schemars::JsonSchema;
use serde::Serialize;

use crate::admin::Force;
use crate::admin::Login;
use crate::check;
use crate::cmand;
use crate::cmand::ask;
use crate::cmand::execute;
use crate::cmand::wrong_answer;
use crate::corosync::with_write_back;
use crate::expected;
use crate::links;
use crate::options::Options;
use crate::options::show;
use crate::push;
use crate::render;
use crate::report;
use crate::rotate;
use crate::select;
use crate::ssh::Ssh;
use crate::what_if;
use crate::witness;

#[derive(Debug, Args)]
pub(crate) struct Leave {
    /// Leave even if programs on this node are members of groups
    #[arg(long)]
    force: bool,
    /// Wait until cmand has exited
    #[arg(short = 'w', long)]
    wait: bool,
    /// Timeout for --wait; 0 waits forever
    #[arg(short = 't', long, value_name = "SECONDS", default_value_t = 0)]
    limit: u64,
    /// Subtract this node's votes from the expected votes until it rejoins
    #[arg(long)]
    remove: bool,
    /// The same as --force and --remove
    #[arg(value_name = "force|remove", value_parser = ["force", "remove"],
          hide_possible_values = true)]
    words: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Import {
    /// Corosync's configuration
    #[arg(value_name = "FILE", default_value = cluster_import::COROSYNC)]
    file: PathBuf,
    /// Import Pacemaker's fence devices from this output of `cibadmin --query`
    #[arg(long, value_name = "FILE")]
    cib: Option<PathBuf>,
    /// Configuration of the stock dlm_controld; by default /etc/dlm/dlm.conf, if corosync's
    /// has its default path too
    #[arg(long, value_name = "FILE")]
    dlm: Option<PathBuf>,
    /// Replace sbd, importing its settings from this file, such as /etc/default/sbd
    #[arg(long, value_name = "FILE")]
    sbd: Option<PathBuf>,
    /// File to write instead of standard output; it must not exist
    #[arg(short = 'o', long, value_name = "PATH")]
    output: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct Report {
    /// Archive to create, or - for standard output; the default is a generated name in the
    /// current directory
    #[arg(short = 'o', long, value_name = "PATH")]
    output: Option<PathBuf>,
    /// Include the reports of all other nodes, fetched with ssh
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    login: Login,
    /// Hours of logs to include
    #[arg(long, value_name = "HOURS", default_value_t = 24,
          value_parser = clap::value_parser!(u32).range(1..=8760))]
    hours: u32,
    /// Configuration file
    #[arg(long, value_name = "FILE", default_value = report::CONFIG)]
    config: PathBuf,
}

/// A file that was created.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Created<'a> {
    /// Path of the file.
    path: &'a Path,
}

/// The cluster's configuration.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Configuration {
    /// Whether cmand runs with it. Otherwise it is this node's file.
    active: bool,
    /// The text of `cluster.toml`.
    text: String,
}

/// The votes after a change.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Votes {
    /// The expected votes.
    expected_votes: u32,
    /// Votes needed for quorum.
    quorum: u32,
}

/// The versions that are active on this node.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Versions {
    /// Version of the configuration.
    config_version: u32,
    /// Version of cmand.
    version: String,
}

/// The result of a push.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Pushed {
    /// Version of the active configuration.
    config_version: u32,
}

fn ok_or(is_ok: bool, status: u8) -> u8 {
    if is_ok { exit::OK } else { status }
}

pub(crate) fn show_config(options: &Options) -> Result<u8> {
    let configuration = match expected::present(options) {
        Ok(text) => Configuration { active: true, text },
        Err(error) if matches!(error.downcast_ref(), Some(CallError::NotRunning { .. })) => {
            let path = Path::new(cmand_config::PATH);
            stand_in::protect(path)?;
            if path.try_exists().is_ok_and(|exists| !exists) {
                return Err(error);
            }
            let text = std::fs::read_to_string(path).context(cmand_config::PATH)?;
            cluster_cli::tell("cmand is not running, so this is the stored file\n");
            Configuration {
                active: false,
                text,
            }
        }
        Err(error) => return Err(error),
    };
    show(options, &configuration, |out, configuration| {
        // Output escapes a carriage return, which would spoil a copy of a file from Windows.
        out.write_all(configuration.text.replace("\r\n", "\n").as_bytes())
    })
}

pub(crate) fn nodes(
    options: &Options,
    names: &[String],
    columns: &[select::Column],
    addresses: bool,
) -> Result<u8> {
    let nodes = select::only(cmand::nodes(options)?, names)?;
    if options.json || columns.is_empty() {
        return show(options, &nodes, |out, nodes| {
            render::nodes(out, nodes, addresses, &local_time)
        });
    }
    let expected_votes = cmand::status(options)?.expected_votes;
    select::render(&mut Output::lock(), &nodes, columns, expected_votes)?;
    Ok(exit::OK)
}

pub(crate) fn links(options: &Options) -> Result<u8> {
    let all = links::of(&cmand::nodes(options)?);
    show(options, &all, |out, all| links::render(out, all))?;
    Ok(ok_or(all.iter().all(links::NodeLinks::are_good), exit::NO))
}

pub(crate) fn keygen(options: &Options, path: &Path) -> Result<u8> {
    stand_in::protect(path)?;
    crate::keygen::write(path)?;
    show(options, &Created { path }, |out, _| {
        let advice = "copy it to every node, readable by root only";
        writeln!(out, "created {}; {advice}", path.display())
    })
}

pub(crate) fn rotate(options: &Options, file: Option<&Path>) -> Result<u8> {
    let key = rotate::key(file)?;
    let Reply::Rotated { key, former } = ask(options, &Request::RotateKey { key })? else {
        return wrong_answer();
    };
    let rotated = rotate::Rotated::new(key, former, &cmand::nodes(options)?);
    let setup = Setup::of_node(&options.socket);
    show(options, &rotated, |out, rotated| {
        rotate::render(out, rotated, setup)
    })
}

pub(crate) fn leave(options: &Options, arguments: &Leave) -> Result<u8> {
    let has_word = |word: &str| arguments.words.iter().any(|given| given == word);
    let force = arguments.force || has_word("force");
    let leave = || execute(options, &Request::Leave { force });
    if arguments.remove || has_word("remove") {
        expected::remove(options, force)?;
        leave().context("this node's votes were removed, but it is still a member")?;
    } else {
        leave()?;
    }
    if arguments.wait {
        return Ok(crate::wait::until_gone(options, arguments.limit));
    }
    Ok(exit::OK)
}

pub(crate) fn votes(options: &Options, node: Option<&str>, votes: u32) -> Result<u8> {
    with_write_back(options, || expected::give(options, node, votes))?;
    show_votes(options)
}

pub(crate) fn show_votes(options: &Options) -> Result<u8> {
    let status = cmand::status(options)?;
    let Status {
        expected_votes,
        quorum,
        ..
    } = status;
    let votes = Votes {
        expected_votes,
        quorum,
    };
    show(options, &votes, |out, _| {
        writeln!(out, "expected votes: {expected_votes}, quorum: {quorum}")
    })
}

pub(crate) fn version(options: &Options) -> Result<u8> {
    let status = cmand::status(options)?;
    let versions = Versions {
        config_version: status.config_version,
        version: status.version,
    };
    show(options, &versions, |out, both| {
        writeln!(out, "{} config {}", both.version, both.config_version)
    })
}

/// The request stays in effect until a view forms, so a node that still waits is no failure.
pub(crate) fn unblock(options: &Options) -> Result<u8> {
    const VIEW_TIMEOUT_S: u64 = 2;
    execute(options, &Request::Unblock)?;
    if let Ok(Some(reason)) = crate::wait::poll(options, true, VIEW_TIMEOUT_S) {
        cluster_cli::tell(&format!("this node is not quorate yet: {reason}\n"));
    }
    Ok(exit::OK)
}

pub(crate) fn what_if(options: &Options) -> Result<u8> {
    let config = push::parse(&expected::present(options)?)?;
    let Status { node, witness, .. } = cmand::status(options)?;
    let is_ready = witness
        .as_ref()
        .is_some_and(|witness| witness.state == WitnessState::Ready);
    let health = cmand::health(options)?;
    let can_ask = |id| {
        if id == node {
            is_ready
        } else {
            !health.lacks_witness(id)
        }
    };
    let what_if = what_if::WhatIf::new(&config, &cmand::nodes(options)?, witness, can_ask);
    show(options, &what_if, what_if::render)?;
    Ok(ok_or(what_if.survives_one(), exit::NO))
}

pub(crate) fn witness(options: &Options, command: &witness::Command) -> Result<u8> {
    show(options, &witness::run(options, command)?, witness::render)
}

pub(crate) fn accept(options: &Options) -> Result<u8> {
    let Reply::Accepted(ignored) = ask(options, &Request::AcceptConfig)? else {
        return wrong_answer();
    };
    cluster_cli::tell(
        "keep removed nodes away from shared storage and fence devices until their configuration \
         is erased: they could form a second cluster\n",
    );
    if let Ok(present) = expected::present(options)
        && let Some(warning) = push::unread_edit(&present, cmand_config::PATH.as_ref())
    {
        cluster_cli::tell(&warning);
    }
    show(options, &ignored, |out, nodes| render::accepted(out, nodes))
}

pub(crate) fn check(options: &Options, file: &Path, node: Option<&str>) -> Result<u8> {
    let checked = check::check(file, node, || expected::present(options).ok())?;
    show(options, &checked, check::render)?;
    Ok(ok_or(checked.is_good(), exit::FAILED))
}

pub(crate) fn diff(options: &Options, file: &Path) -> Result<u8> {
    stand_in::protect(file)?;
    let differences = push::diff(&expected::present(options)?, file)?;
    show(options, &differences, push::render)?;
    Ok(ok_or(differences.can_be_pushed(), exit::NO))
}

pub(crate) fn push(options: &Options, file: &Path, force: Force) -> Result<u8> {
    stand_in::protect(file)?;
    let status = cmand::status(options)?;
    let text = push::checked(file, Some(&status.name))?;
    if let Some(view) = crate::agent::facts::running(options)? {
        // If a link has failed only between two other nodes, this node cannot tell which.
        let own_links = links::of(&cmand::nodes(options)?);
        let own_links_work = own_links.iter().all(links::NodeLinks::are_good);
        let mut warnings = cmand::health(options)?.peers.into_iter();
        let change = LinkChange {
            old: &push::parse(&view.text)?,
            new: &push::parse(&text)?,
            views: &[(status.node, &view)],
            distrusts_unknown: own_links_work && warnings.any(|it| it.topic == Topic::Link),
        };
        force.check(options, |session| change.check(session))?;
    }
    let active = push::parse(&expected::present(options)?)?;
    let text = Step::new(text)?.completed(&active)?.text;
    with_write_back(options, || execute(options, &Request::PushConfig { text }))?;
    let config_version = cmand::status(options)?.config_version;
    show(options, &Pushed { config_version }, |out, _| {
        let state = "is active on this node; all members voted for it";
        writeln!(out, "configuration version {config_version} {state}")
    })
}

pub(crate) fn import(options: &Options, arguments: &Import) -> Result<u8> {
    stand_in::protect(&arguments.file)?;
    let imported = cluster_import::run(cluster_import::Inputs {
        corosync: arguments.file.as_path(),
        cib: arguments.cib.as_deref(),
        dlm: arguments.dlm.as_deref(),
        sbd: arguments.sbd.as_deref(),
    })?;
    if let Some(output) = &arguments.output {
        stand_in::protect(output)?;
        cluster_import::save(output, &imported.toml)?;
    }
    show(options, &imported, |out, _| {
        let Some(output) = &arguments.output else {
            return out.write_all(imported.toml.as_bytes());
        };
        let advice = if imported.is_complete() {
            "read its remarks"
        } else {
            "resolve its TO DO items before you use it"
        };
        writeln!(out, "created {}; {advice}", output.display())?;
        if !imported.cib_commands.is_empty() {
            let commands = imported.cib_commands.join("\n");
            writeln!(out, "# {}\n{commands}", cluster_import::CIB_ADVICE)?;
        }
        Ok(())
    })?;
    Ok(ok_or(imported.is_complete(), exit::NO))
}

pub(crate) fn report(options: &Options, arguments: &Report) -> Result<u8> {
    stand_in::refuse("the node's logs and state")?;
    let config = &arguments.config;
    let others = arguments.all.then(|| report::other_nodes(config));
    let request = report::Request {
        output: arguments.output.as_deref(),
        others: &others.transpose()?.unwrap_or_default(),
        ssh: &Ssh::new(options, arguments.login.user.as_deref()),
        hours: arguments.hours,
        config,
    };
    let written = report::write(&request)?;
    let Some(path) = &written.path else {
        return Ok(exit::OK);
    };
    show(options, &Created { path }, |out, _| {
        report::render(out, path, arguments.all, &written.missing)
    })
}

pub(crate) fn dump(options: &Options) -> Result<u8> {
    let Reply::Dump(text) = ask(options, &Request::Dump)? else {
        return wrong_answer();
    };
    let lines: Vec<&str> = text.lines().collect();
    show(options, &lines, |out, _| out.write_all(text.as_bytes()))
}

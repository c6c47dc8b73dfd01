// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool config edit`: from an editor to all nodes, whether the cluster runs or is stopped.

use std::path::Path;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use clap::Args;
use cluster_rt::files;
use cmand_config as config;
use cmand_config::Edit;

use super::cluster::Cluster;
use super::progress::Common;
use super::progress::Progress;
use super::request::File;
use super::request::Request;
use crate::Options;
use crate::push;

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Take the new configuration from this file instead of an editor
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    common: Common,
}

pub(crate) fn run(options: &Options, arguments: &Arguments) -> Result<u8> {
    let cluster = Cluster::of_this_node(options, &arguments.common.ssh)?;
    let mut progress = Progress::new(&arguments.common);
    if let Some(file) = &arguments.file {
        apply(&cluster, file, &mut progress)?;
        return progress.finish(options);
    }
    let draft = PathBuf::from(format!("{}.edit-{}", config::PATH, std::process::id()));
    let mut text = Edit::of(&cluster.text).map_err(anyhow::Error::msg)?;
    text.follow_version(cluster.config.cluster.config_version);
    files::replace(&draft, text.same_version().as_bytes(), files::PRIVATE_FILE)
        .with_context(|| format!("writing {}", draft.display()))?;
    open_editor(&draft).and_then(|()| apply(&cluster, &draft, &mut progress)).with_context(|| {
        let draft = draft.display();
        format!("your edit is in {draft}; correct it, and run `cman_tool config edit --file {draft}`")
    })?;
    if progress.is_dry() && std::fs::read_to_string(&draft)? != text.same_version() {
        let draft = draft.display();
        cluster_cli::tell(&format!(
            "to apply your edit, run `cman_tool config edit --file {draft}`\n"
        ));
    } else {
        std::fs::remove_file(&draft)?;
    }
    progress.finish(options)
}

fn open_editor(draft: &Path) -> Result<()> {
    // The variables may include arguments, as for git.
    let script = r#"exec ${VISUAL:-${EDITOR:-$(command -v editor || echo vi)}} "$1""#;
    let status = Command::new("sh")
        .args(["-c", script, "sh"])
        .arg(draft)
        .status()?;
    ensure!(status.success(), "the editor failed ({status})");
    Ok(())
}

fn apply(cluster: &Cluster, file: &Path, progress: &mut Progress) -> Result<()> {
    let text = push::checked(file, None)?;
    let mut edit = Edit::of(&text).map_err(anyhow::Error::msg)?;
    let mut old = Edit::of(&cluster.text).map_err(anyhow::Error::msg)?;
    for it in [&mut edit, &mut old] {
        it.follow_version(cluster.config.cluster.config_version);
    }
    let is_changed = edit.same_version() != old.same_version();
    let new = push::parse(&text)?;
    let (base, active) = (
        new.cluster.config_version,
        cluster.config.cluster.config_version,
    );
    let has_version = text
        .lines()
        .any(|it| it.trim_start().starts_with("config_version"));
    ensure!(
        !is_changed || !has_version || base >= active,
        "the file has config_version {base}, so it would undo the changes up to version {active}; \
         edit the current file, or remove that key"
    );
    let changes = config::changes(&cluster.config, &new);
    let mut summary = Vec::from_iter(changes.into_iter().map(|it| it.what)).join(", ");
    if summary.is_empty() {
        summary += "comments";
    }
    if cluster.machines.iter().all(|it| it.cmand().is_none()) {
        ensure!(
            new.nodes
                .iter()
                .all(|it| cluster.config.node(it.id).is_some()),
            "start the cluster, and add nodes with `cman_tool node add`"
        );
        let text = if is_changed {
            edit.to_string()
        } else {
            cluster.text.clone()
        };
        return distribute(cluster, &text, progress);
    } else if !is_changed {
        return Ok(());
    }
    let request = cluster.push_request(&text, &cluster.members()?)?;
    progress.step(format!("push the changes: {summary}"), || {
        cluster.quorate()?.host.call(&request)
    })
}

/// Replaces the file on all nodes of a stopped cluster.
fn distribute(cluster: &Cluster, text: &str, progress: &mut Progress) -> Result<()> {
    let mut outdated = Vec::new();
    for machine in &cluster.machines {
        let (name, file) = (&machine.host.name, machine.facts()?.file.as_deref());
        let version = file
            .and_then(|it| config::parse(it).ok())
            .map(|it| it.cluster.config_version);
        if file != Some(text) {
            let is_newer = version > Some(cluster.config.cluster.config_version);
            ensure!(
                !is_newer,
                "{name} has a later configuration; run this command there"
            );
            outdated.push(&machine.host);
        }
    }
    let files = vec![File::private(config::PATH, text)];
    let request = Request::Install {
        files,
        may_replace: true,
    };
    for host in outdated {
        progress.step(format!("write {} on {}", config::PATH, host.name), || {
            host.call(&request)
        })?;
    }
    Ok(())
}

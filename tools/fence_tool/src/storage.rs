// SPDX-License-Identifier: GPL-2.0-only
//! `fence_tool storage`: shows the shared LUNs, and releases one that the cluster no longer uses.

use std::io;
use std::path::Path;
use std::path::PathBuf;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use clap::Subcommand;
use cluster_cli::Cell;
use cluster_cli::Screen;
use cluster_cli::Table;
use cluster_cli::tell;
use cluster_rt::stand_in;
use cmand_client::BootId;
use cmand_client::NodeId;
use fenced_client::CallError;
use fenced_client::Reply;
use fenced_client::Request;
use fenced_client::storage::Access;
use fenced_client::storage::Storage;
use storage_core::Scheme;
use storage_io::admin::Lun;

use crate::CONFIRMATION;
use crate::Options;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show each LUN with its users, and each node's key, last read and paths
    Status,
    /// Remove the cluster's keys and reservation from a LUN that no node uses
    Release {
        /// Device file of the LUN
        device: PathBuf,
        /// Configuration file
        #[arg(long, value_name = "PATH", default_value = cmand_config::PATH)]
        config: PathBuf,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Wait until reservations protect the active volumes of a shared group; for udev
    #[command(hide = true)]
    Extend {
        /// Name of the volume group
        group: String,
    },
}

impl Command {
    pub(crate) fn run(&self, options: &Options, out: &mut impl Screen) -> Result<()> {
        match self {
            Self::Status => {
                let storage = ask(options)?;
                crate::show(options, out, &storage, |out| render(out, &storage))
            }
            Self::Release {
                device,
                config,
                yes,
            } => release(options, device, config, *yes),
            Self::Extend { group } => {
                let lockspace = format!("lvm_{group}");
                crate::ask(options, &Request::Extend { lockspace }).map(drop)
            }
        }
    }
}

fn ask(options: &Options) -> Result<Storage> {
    let Reply::Storage(storage) = crate::ask(options, &Request::Storage)? else {
        bail!(crate::OTHER);
    };
    Ok(storage)
}

fn release(options: &Options, device: &Path, config: &Path, is_confirmed: bool) -> Result<()> {
    stand_in::protect(config)?;
    let (config, device) = (cmand_config::load(config)?, std::path::absolute(device)?);
    let (node, cluster) = (
        NodeId(config.local_node(None)?.id),
        config.cluster.name.clone(),
    );
    let scheme = fence_agent::Plan::of_checker(&config).scheme(&cluster, node);
    let scheme = scheme.unwrap_or(Scheme {
        cluster,
        ..Scheme::default()
    });
    let check = || {
        let lun = Lun::read(&device.to_string_lossy(), true).map_err(anyhow::Error::msg)?;
        if let Some(key) = scheme.foreign_key(&lun.state) {
            bail!(
                "LUN {} has the key {key}, which is not from this cluster",
                lun.id
            );
        }
        check_unused(options, &lun.id).map(|()| lun)
    };
    let id = check()?.id;
    if !is_confirmed {
        tell(&format!(
            "Any host will be able to write to LUN {id}, including a fenced node.\n\
             If no node uses it, and all fenced nodes were reset, type \"{CONFIRMATION}\": "
        ));
        ensure!(crate::said()?, "not confirmed; nothing was done");
    }
    check()?
        .clear(scheme.derive(node, BootId([0; 16])))
        .with_context(|| format!("releasing LUN {id}"))
}

fn check_unused(options: &Options, id: &str) -> Result<()> {
    let storage = match ask(options) {
        Err(error) if matches!(error.downcast_ref(), Some(CallError::NotRunning { .. })) => {
            ensure!(
                !storage_io::has_lockspaces(),
                "this node has lockspaces but no fenced; reset it"
            );
            return Ok(());
        }
        storage => storage?,
    };
    let is_quorate =
        cluster_cli::troubles::status_beside(&options.socket).is_some_and(|it| it.quorate);
    let is_settled = is_quorate && crate::status(options)?.wait == fenced_client::Wait::None;
    ensure!(
        is_settled,
        "this node is inquorate, or a node has yet to be fenced; nothing was done"
    );
    let mut nodes = storage
        .luns
        .iter()
        .filter(|it| it.id == id)
        .flat_map(|it| &it.nodes);
    if let Some(Access { name, .. }) = nodes.find(|it| it.wanted && storage.reservations) {
        bail!("{name} uses LUN {id}, or the fence device lists it; nothing was done");
    }
    Ok(())
}

fn render(out: &mut impl Screen, storage: &Storage) -> io::Result<()> {
    let mut table = Table::default();
    if storage.luns.is_empty() {
        table.push(["no LUN is in use".into()]);
    }
    for lun in &storage.luns {
        let users = Vec::from_iter(lun.users.iter().map(String::as_str)).join(", ");
        let users = if users.is_empty() { "no users" } else { &users };
        table.push([format!("{}: {users}", lun.id).into()]);
        for it in &lun.nodes {
            table.push(["", &it.name, &describe(it, storage.reservations)].map(Cell::from));
        }
    }
    for it in &storage.problems {
        let node = it.peer.as_deref().unwrap_or("this node");
        table.push([format!("problem on {node}: {}", it.message).into()]);
    }
    table.write(out)
}

fn describe(access: &Access, shows_key: bool) -> String {
    let key = shows_key.then(|| format!("key {:18}  ", access.key.as_deref().unwrap_or("none")));
    let read = access
        .read_age_ms
        .map_or("never".to_owned(), |ms| format!("{} s ago", ms / 1000));
    let path =
        |(name, works): (&String, &bool)| format!("{name}{}", if *works { "" } else { " (down)" });
    let paths = Vec::from_iter(access.paths.iter().map(path)).join(", ");
    format!(
        "{}read {read}  paths {}",
        key.unwrap_or_default(),
        if paths.is_empty() { "none" } else { &paths }
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_shows_each_node_and_escapes_foreign_text() {
        let json = include_str!("../fixtures/storage-status.json");
        let mut out = Vec::new();
        render(&mut out, &serde_json::from_str(json).unwrap()).unwrap();
        assert_eq!(
            Vec::from_iter(str::from_utf8(&out).unwrap().lines()),
            [
                "naa.1: gfs2 a:b",
                "  n1  key 0xa3effa0001367cc5  read 2 s ago  paths sda, sdb (down)",
                r"problem on n2: a\u{1b}"
            ]
        );
    }
}

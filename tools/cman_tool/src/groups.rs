// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool groups`: lists the groups of the library's services, and deletes abandoned data.

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;
use clap::Subcommand;
use cluster_rt::exit;
use conclave::group;
use conclave::group::Address;
use schemars::JsonSchema;
use serde::Serialize;

use crate::options::Options;

#[derive(Debug, Subcommand)]
pub(crate) enum Action {
    /// Delete the data of a queue or checkpoint that has no members
    Delete {
        /// The service
        #[arg(value_parser = ["queue", "checkpoint"])]
        kind: String,
        /// The name of the queue or checkpoint
        name: String,
    },
}

/// The groups of all services.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Listing {
    /// The memory in use, in bytes.
    bytes: usize,
    /// The memory at which no program can store more, in bytes.
    limit_bytes: usize,
    /// The groups, the largest first.
    groups: Vec<Group>,
}

/// One group.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Group {
    /// Its service: group, barrier, vote, transaction, events, queue or checkpoint.
    kind: &'static str,
    /// Its name.
    name: String,
    /// Its memory in bytes.
    bytes: usize,
    /// The number of its members.
    members: usize,
    /// The first few members, each as its process and node.
    first_members: Vec<String>,
}

/// The local groupd.
struct Groupd<'a> {
    directory: &'a Path,
    timeout: Option<Duration>,
}

pub(crate) fn run(options: &Options, action: Option<&Action>, out: &mut impl Write) -> Result<u8> {
    let groupd = Groupd {
        directory: options.socket.parent().unwrap_or(".".as_ref()),
        timeout: Some(Duration::from_secs(options.timeout)),
    };
    match action {
        None if options.json => cluster_cli::json(out, &groupd.list()?)?,
        None => print(&groupd.list()?, out)?,
        Some(Action::Delete { kind, name }) => {
            let deleted = groupd.delete(kind, name)?;
            if options.json {
                cluster_cli::json(out, &deleted)?;
            } else {
                writeln!(out, "deleted {kind} {name:?}: {} bytes", deleted.bytes)?;
            }
        }
    }
    Ok(exit::OK)
}

/// The number of queues and checkpoints, or `None` unless the local groupd has the state.
pub(crate) fn count_stores(options: &Options) -> Option<usize> {
    /// A groupd that takes longer is of no use to its peers either.
    const LIMIT: Duration = Duration::from_secs(5);

    let is_store =
        |summary: &&group::Summary| ["queue", "checkpoint"].contains(&summary.kind.name());
    let summaries = group::list_in(options.socket.parent()?, Some(LIMIT)).ok()?;
    Some(summaries.iter().filter(is_store).count())
}

fn print(listing: &Listing, out: &mut impl Write) -> Result<()> {
    writeln!(out, "{:<12} {:>9} {:>8}  Name", "Kind", "Bytes", "Members")?;
    for Group {
        kind,
        name,
        bytes,
        members,
        ..
    } in &listing.groups
    {
        writeln!(
            out,
            "{kind:<12} {bytes:>9} {members:>8}  {}",
            name.escape_debug()
        )?;
    }
    let bytes = listing.bytes;
    let limit = listing.limit_bytes;
    Ok(writeln!(out, "{bytes} of {limit} bytes are in use")?)
}

impl Groupd<'_> {
    fn list(&self) -> Result<Listing> {
        let summaries = group::list_in(self.directory, self.timeout)?;
        let groups = summaries.into_iter().map(|summary| Group {
            kind: summary.kind.name(),
            name: summary.name,
            bytes: summary.bytes,
            members: summary.members,
            first_members: summary
                .first_members
                .iter()
                .map(|member| member.to_string())
                .collect(),
        });
        let groups: Vec<_> = groups.collect();
        Ok(Listing {
            bytes: groups.iter().map(|group| group.bytes).sum(),
            limit_bytes: group::STATE_LIMIT,
            groups,
        })
    }

    /// Finds a group, unless it has more than `own` members.
    fn unused(&self, kind: &str, name: &str, own: usize) -> Result<Group> {
        let mut groups = self.list()?.groups.into_iter();
        let group = groups.find(|group| group.kind == kind && group.name == name);
        let group = group.with_context(|| {
            format!("there is no {kind} {name:?}; `cman_tool groups` lists all")
        })?;
        ensure!(
            group.members <= own,
            "the {kind} {name:?} is in use; stop its members first: {}",
            group.first_members.join(", ")
        );
        Ok(group)
    }

    /// Empties the group as an ordinary member, which the replicas of every release understand.
    /// It stops if another member joins, whose new data would be deleted too.
    fn delete(&self, kind: &str, name: &str) -> Result<Group> {
        /// The removals between two such checks of a checkpoint.
        const BATCH: usize = 64;

        let group = self.unused(kind, name, 0)?;
        let address = Address::in_directory(self.directory, name);
        let timeout = self.timeout;
        if kind == "queue" {
            let mut queue = group::Queue::join(address, timeout)?;
            while self.unused(kind, name, 1)?.bytes > 0 {
                let message = queue.take(timeout)?;
                queue.acknowledge(message.id, timeout)?;
            }
        } else {
            let mut checkpoint = group::Checkpoint::join(address, timeout)?;
            let keys: Vec<_> = checkpoint.read(timeout)?.into_keys().collect();
            for batch in keys.chunks(BATCH) {
                self.unused(kind, name, 1)?;
                for key in batch {
                    checkpoint.remove(key, timeout)?;
                }
            }
        }
        Ok(group)
    }
}

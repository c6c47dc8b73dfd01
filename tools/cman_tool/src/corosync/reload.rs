// SPDX-License-Identifier: GPL-2.0-only
//! Pushes the pending edits of this node's files.

use std::time::Duration;
use std::time::Instant;

use anyhow::Result;
use anyhow::anyhow;
use anyhow::ensure;
use cluster_admin::pushes::Obstacle;
use cluster_admin::pushes::Step;
use cluster_admin::pushes::plan;
use cluster_admin::pushes::plan_text;
use cmand_client::NewKey;
use cmand_client::NodeId;
use cmand_client::Request;
use cmand_client::Status;
use cmand_config::Edit;
use cmand_config::Layout;
use cmand_config::corosync::stamp;

use super::local::Conf;
use super::local::Local;
use crate::Options;
use crate::ask;
use crate::expected::present;
use crate::push;
use crate::push::is_busy;

/// How long a reload waits for a node to leave, or for another change to end. Proxmox VE removes a
/// node right after it has told it to stop.
pub(super) const PATIENCE: Duration = Duration::from_secs(5);

pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// The end of every error that only a stopped cluster can resolve.
pub(super) const ADOPT: &str = "To apply the file anyway, stop the cluster, and run `cman_tool \
                                corosync adopt` on each of its nodes";

#[derive(Debug)]
struct StillMember(String);

impl std::fmt::Display for StillMember {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let name = &self.0;
        write!(f, "{name} is a member; stop the cluster on that node first")
    }
}

#[derive(Debug)]
struct Inquorate(String);

impl std::fmt::Display for Inquorate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "cannot apply corosync's files without quorum: {}. If the missing nodes are gone for \
             good, see `corosync adopt` in cman_tool(8)",
            self.0
        )
    }
}

pub(super) fn run(options: &Options, local: &Local) -> Result<()> {
    let _lock = local.lock()?;
    let mut deadline = Instant::now() + PATIENCE;
    let mut before = state(options)?;
    loop {
        let result = advance(options, local, &before.0);
        let after = state(options)?;
        match result {
            Ok(true) => return Ok(()),
            Ok(false) => deadline = Instant::now() + PATIENCE,
            Err(error) if Instant::now() < deadline && (after != before || may_pass(&error)) => {
                std::thread::sleep(PAUSE);
            }
            Err(error) => return Err(error),
        }
        before = state(options)?;
    }
}

/// The active configuration, the fingerprint of the key, and the view. A change of any can abort a
/// vote.
fn state(options: &Options) -> Result<(String, String, u64)> {
    let status = crate::status(options)?;
    Ok((present(options)?, status.key, status.view))
}

fn may_pass(error: &anyhow::Error) -> bool {
    error.is::<StillMember>() || is_busy(error)
}

/// Whether the members have not judged the change, so that groupd may try it again.
pub(super) fn is_premature(error: &anyhow::Error) -> bool {
    error.is::<Inquorate>() || is_busy(error)
}

/// Makes one change, or returns true if none is left.
fn advance(options: &Options, local: &Local, text: &str) -> Result<bool> {
    let config = push::parse(text)?;
    let pending = local.sync(&config)?;
    let applied = local.check_applied(&pending, &config);
    // A node that joins from corosync's files has version 0, and must find a later one.
    let is_unversioned = config.cluster.config_version == 0;
    if !config.groupd.follows_corosync_conf || (applied.is_ok() && !is_unversioned) {
        return applied.map(|()| true);
    }
    let status = await_first_view(options, config.cluster.detection_ms)?;
    let active = Step {
        text: text.to_owned(),
        config,
    };
    if !status.quorate {
        ensure!(applied.is_ok(), Inquorate(status.reason));
        return Ok(true);
    } else if let Some(conf) = &pending.conf {
        push_step(options, &active, conf).map_err(|error| {
            let difference = conf.proposal.difference(&Layout::of(&active.config));
            error.context(local.error(&difference.unwrap_or_default()))
        })?;
    } else if let Some(key) = pending.key {
        let rotated = ask(options, &Request::RotateKey { key: NewKey(key) });
        rotated.map_err(|error| error.context("cannot make corosync's authkey the cluster key"))?;
    } else {
        let text = Edit::of(text).map_err(anyhow::Error::msg)?.to_string();
        crate::execute(options, &Request::PushConfig { text })?;
    }
    Ok(false)
}

/// A cluster whose nodes are all present is quorate a moment after `corosync.service` has started.
fn await_first_view(options: &Options, detection_ms: u32) -> Result<Status> {
    let deadline = Instant::now() + Duration::from_millis(detection_ms.into());
    loop {
        let status = crate::status(options)?;
        let is_forming = status.view == 0 && crate::nodes(options)?.iter().all(|it| it.heard);
        if !is_forming || Instant::now() >= deadline {
            return Ok(status);
        }
        std::thread::sleep(PAUSE);
    }
}

/// Whether the change is possible without the witness. A reload does not take that route, because
/// nothing would restore the witness after an interruption.
fn can_edit(active: &Step, conf: &Conf, members: &[NodeId]) -> bool {
    Edit::of(&active.text).is_ok_and(|mut edit| {
        edit.set_layout(&conf.proposal.layout);
        plan_text(active, &edit.to_string(), members).is_ok()
    })
}

fn push_step(options: &Options, active: &Step, conf: &Conf) -> Result<()> {
    let members = crate::nodes(options)?.into_iter().filter(|it| it.member);
    let members = Vec::from_iter(members.map(|it| it.node));
    let steps = plan(active, &conf.proposal.layout, &members).map_err(|it| match it {
        Obstacle::Member(name) => anyhow!(StillMember(name)),
        Obstacle::Running(reason) if can_edit(active, conf, &members) => anyhow!(
            "{reason}. Make this change with `cman_tool config edit`, which suspends the witness"
        ),
        Obstacle::Running(reason) => anyhow!("{reason}. {ADOPT}"),
        Obstacle::Invalid(reason) => anyhow!(reason),
    })?;
    let mut edit = Edit::of(&steps[0].text).map_err(anyhow::Error::msg)?;
    // At version 0, the bootstrap has shown that all files mean the same, whatever their text.
    let bootstrapped = Layout {
        wait_for_all: true,
        ..conf.proposal.layout.clone()
    };
    if active.config.cluster.config_version > 0 || Layout::of(&active.config) != bootstrapped {
        edit.set_stamp(&stamp(steps[0].config.cluster.config_version, &conf.bytes));
    }
    let text = edit.same_version();
    crate::execute(options, &Request::PushConfig { text })
}

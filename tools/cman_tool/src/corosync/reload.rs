// SPDX-License-Identifier: GPL-2.0-only
//! Applies this node's files to the running cluster: by pushes, or without quorum to this node.

use std::time::Duration;
use std::time::Instant;

use anyhow::Context;
use anyhow::Result;
use anyhow::anyhow;
use anyhow::ensure;
use cluster_admin::pushes::Obstacle;
use cluster_admin::pushes::Step;
use cluster_admin::pushes::plan;
use cluster_admin::pushes::plan_text;
use cmand_client::Kept;
use cmand_client::NewKey;
use cmand_client::NodeId;
use cmand_client::Request;
use cmand_client::Status;
use cmand_config::Edit;
use cmand_config::Layout;
use cmand_config::Node;
use cmand_config::corosync::is_unconfirmed;
use cmand_config::corosync::layout_stamp;

use super::local::Local;
use super::local::Reading;
use super::record::inherited::NEEDS_VOTE;
use super::start::with_layout;
use crate::cmand::ask;
use crate::cmand::execute;
use crate::expected::present;
use crate::options::Options;
use crate::push::is_busy;

/// How long a reload waits for another change to end, or for a node to leave. An eviction takes
/// [`EVICTION`] detection times more.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(5);
const EVICTION: u32 = 3;

const PAUSE: Duration = Duration::from_millis(100);

/// Why a change cannot be made yet.
#[derive(Debug, thiserror::Error)]
enum Wait {
    #[error("{0} is a member; stop the cluster on that node first")]
    Member(String),
    #[error(
        "{0} is a member, so its address on link 0 cannot change; stop the cluster on that node \
         first. To change all of them, stop all nodes, and run `cman_tool corosync adopt` on each"
    )]
    Moving(String),
    #[error(
        "cannot apply corosync's files without quorum: {0}. A restart of corosync.service applies \
         them, or names the steps"
    )]
    Quorum(String),
    #[error("this node is inquorate; {NEEDS_VOTE}")]
    Vote,
}

/// Whether the members have not judged the change.
pub(super) fn is_premature(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(Wait::Quorum(_) | Wait::Vote)) || is_busy(error)
}

/// What a step is based on.
struct Reload<'a> {
    options: &'a Options,
    active: Step,
    status: Status,
    members: Vec<NodeId>,
}

pub(super) fn run(options: &Options, local: &Local) -> Result<()> {
    await_first_view(options)?;
    let mut progress_at = Instant::now();
    loop {
        let lock = local.lock()?;
        let before = Reload::new(options)?;
        let result = before.advance(local);
        let has_changed = Reload::new(options)?.epoch() != before.epoch();
        drop(lock);
        let is_in_time = progress_at.elapsed() < before.progress_timeout();
        let may_retry = is_in_time && (has_changed || result.as_ref().is_err_and(is_transient));
        match result {
            Ok(false) => progress_at = Instant::now(),
            _ if may_retry => std::thread::sleep(PAUSE),
            result => return result.map(drop),
        }
    }
}

/// Whether the error ends when a node has left, or when another change is complete.
fn is_transient(error: &anyhow::Error) -> bool {
    let awaits_leave = matches!(
        error.downcast_ref(),
        Some(Wait::Member(_) | Wait::Moving(_))
    );
    awaits_leave || is_busy(error)
}

/// A cluster whose nodes are all present is quorate a moment after `corosync.service` has started.
fn await_first_view(options: &Options) -> Result<()> {
    let detection_ms = Step::new(present(options)?)?.config.cluster.detection_ms;
    let deadline = Instant::now() + Duration::from_millis(detection_ms.into());
    while Instant::now() < deadline
        && crate::cmand::status(options)?.view == 0
        && crate::cmand::nodes(options)?.iter().all(|node| node.heard)
    {
        std::thread::sleep(PAUSE);
    }
    Ok(())
}

impl<'a> Reload<'a> {
    fn new(options: &'a Options) -> Result<Self> {
        let status = crate::cmand::status(options)?;
        let text = present(options)?;
        let members = crate::cmand::nodes(options)?
            .into_iter()
            .filter(|node| node.member)
            .map(|node| node.node)
            .collect();
        Ok(Self {
            options,
            active: Step {
                config: crate::push::parse(&text)?,
                text,
            },
            status,
            members,
        })
    }

    /// A change of any of these can abort a vote.
    fn epoch(&self) -> (&str, &str, u64) {
        (&self.active.text, &self.status.key, self.status.view)
    }

    fn progress_timeout(&self) -> Duration {
        let config = &self.active.config;
        let eviction_ms = if config.is_permissive() {
            EVICTION * config.cluster.detection_ms
        } else {
            0
        };
        PROGRESS_TIMEOUT + Duration::from_millis(eviction_ms.into())
    }

    /// Makes one change, or returns true if none is left.
    fn advance(&self, local: &Local) -> Result<bool> {
        let config = &self.active.config;
        let reading = local.sync(self.options, config)?;
        if !config.groupd.follows_corosync_conf {
            return local.check_applied(&reading, config).map(|()| true);
        }
        let conf = &reading.conf;
        let layout = Layout::of(config);
        let difference = conf.proposal.difference(&layout).unwrap_or_default();
        let in_file = || local.error(&difference);
        let may_apply_alone = config.is_permissive() && !reading.needs_vote;
        if may_apply_alone {
            self.exclude_dropped(&conf.proposal.layout)
                .with_context(in_file)?;
        }
        // The timeout goes last, because a watchdog can hold it up.
        let wanted = Layout {
            detection_ms: layout.detection_ms,
            ..conf.proposal.layout.clone()
        };
        // Another timeout would also end the view, and with it the quorum of a tie.
        let is_in_pair = layout.two_node && wanted.two_node && !self.members.is_empty();
        let own = if is_in_pair {
            &wanted
        } else {
            &conf.proposal.layout
        };
        if !self.status.quorate && may_apply_alone && *own != layout {
            let text = with_layout(&self.active.text, config, own)?.same_version();
            execute(self.options, &Request::ImposeConfig { text }).with_context(in_file)?;
            await_first_view(self.options)?;
        } else if !self.status.quorate && reading.needs_vote {
            return Err(anyhow!(Wait::Vote).context(in_file()));
        } else if !self.status.quorate {
            ensure!(
                local.check_applied(&reading, config).is_ok(),
                Wait::Quorum(self.status.reason.clone())
            );
            return Ok(true);
        } else if wanted != layout {
            self.push_step(&reading, &wanted).with_context(in_file)?;
        } else if let Some(key) = reading.key.clone() {
            ask(self.options, &Request::RotateKey { key: NewKey(key) })
                .context("cannot make corosync's authkey the cluster key")?;
        } else if conf.proposal.layout != layout {
            self.push_step(&reading, &conf.proposal.layout)
                .with_context(in_file)?;
        } else if is_unconfirmed(config) {
            self.push_step(&reading, &layout)?;
        } else {
            return Ok(true);
        }
        Ok(false)
    }

    /// Has cmand ignore the nodes that the file has dropped, even if other members disagree.
    /// Fails for a file that only a restart can apply.
    fn exclude_dropped(&self, file: &Layout) -> Result<()> {
        let config = &self.active.config;
        let me = self.status.node;
        ensure!(
            file.nodes.contains_key(&me.0),
            "the file does not list this node"
        );
        let is_same_cluster = file.name == config.cluster.name && file.port == config.cluster.port;
        ensure!(
            is_same_cluster,
            "to apply that, stop corosync.service on all nodes, and then start it on each"
        );
        let mut nodes = Vec::new();
        for dropped in config.nodes.iter().filter(|node| !is_listed(file, node)) {
            let node = NodeId(dropped.id);
            let name = &dropped.name;
            let is_quorate_member = self.status.quorate && self.members.contains(&node);
            let is_running = node == me || is_quorate_member;
            ensure!(
                !is_running || !file.nodes.contains_key(&node.0),
                "{name} keeps its addresses until corosync.service is restarted there"
            );
            nodes.push(Kept {
                node,
                boot_id: None,
            });
        }
        execute(self.options, &Request::KeepOut { nodes })
    }

    /// Whether the change is possible without the witness. A reload does not take that route,
    /// because nothing would restore the witness after an interruption.
    fn can_edit(&self, wanted: &Layout) -> bool {
        Edit::of(&self.active.text).is_ok_and(|mut edit| {
            edit.set_layout(wanted);
            plan_text(&self.active, &edit.to_string(), &self.members).is_ok()
        })
    }

    fn explain(&self, obstacle: Obstacle, wanted: &Layout) -> anyhow::Error {
        match obstacle {
            Obstacle::Member(name) if wanted.nodes.values().any(|node| node.name == name) => {
                anyhow!(Wait::Moving(name))
            }
            Obstacle::Member(name) => anyhow!(Wait::Member(name)),
            Obstacle::Invalid(reason) => anyhow!(reason),
            Obstacle::Running(reason) if self.active.config.is_permissive() => anyhow!(reason),
            Obstacle::Running(reason) if self.can_edit(wanted) => anyhow!(
                "{reason}. Make this change with `cman_tool config edit`, which suspends the \
                 witness"
            ),
            Obstacle::Running(reason) => anyhow!(
                "{reason}. To apply the file anyway, stop the cluster, and run `cman_tool corosync \
                 adopt` on each of its nodes"
            ),
        }
    }

    /// Refuses the step that only a permissive cluster takes.
    fn check_quorums_intersect(&self, step: &Step) -> Result<()> {
        let old = self.active.config.quorum_rule();
        let new = step.config.quorum_rule();
        if old == new {
            return Ok(());
        }
        old.check_change(&new, &self.members)
            .map_err(|error| anyhow!("{error}; {NEEDS_VOTE}"))
    }

    fn push_step(&self, reading: &Reading, wanted: &Layout) -> Result<()> {
        let steps = plan(&self.active, wanted, &self.members)
            .map_err(|obstacle| self.explain(obstacle, wanted))?;
        let first = &steps[0];
        if reading.needs_vote {
            self.check_quorums_intersect(first)?;
        }
        let mut edit = Edit::of(&first.text).map_err(anyhow::Error::msg)?;
        edit.set_stamp(&layout_stamp(&first.config, &reading.conf.bytes));
        let text = edit.same_version();
        execute(self.options, &Request::PushConfig { text })
    }
}

/// Whether the file has the id of this node, with at least one of its addresses.
fn is_listed(file: &Layout, node: &Node) -> bool {
    let Some(listed) = file.nodes.get(&node.id) else {
        return false;
    };
    node.addresses()
        .any(|(_, own)| listed.addresses.values().any(|address| *address == own))
}

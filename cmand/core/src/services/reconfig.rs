// SPDX-License-Identifier: GPL-2.0-only
//! The real-time side of a configuration change; `changes` runs the vote.
//!
//! Members apply links and timeouts one by one. From the vote until every reachable node has the
//! new configuration, both digests are accepted. Meanwhile the longer detection time applies and
//! heartbeats follow the shorter one, so a node that is late does not appear to have failed.
//! Changes of nodes or votes are activated by a view instead (`membership/recount.rs`).
//!
//! The DLM identifies a node by its address on link 0, and keeps its own while it has lockspaces.
//! That address can therefore *move* only while the node is neither a member nor a victim. Joins
//! wait during the vote, so that the node cannot become a member at its old address.

use std::mem::replace;

use cmand_quorum::Rule;
use cmand_view::heartbeats::short_interval_ms;

use super::victims::Victims;
use crate::Config;
use crate::Event;
use crate::Instant;
use crate::NodeId;
use crate::ViewId;
use crate::detector::Peers;
use crate::endpoint::Origin;
use crate::env::ActiveConfig;
use crate::env::Env;
use crate::env::Output;
use crate::membership::Membership;
use crate::membership::State;
use crate::wire::Heartbeat;

#[derive(Debug, Default)]
pub(crate) struct Reconfig {
    /// The digest of a configuration that other members may apply first.
    expected: Option<u64>,
    /// When the vote on a new address or wire began.
    moving_since: Option<Instant>,
    rollout: Option<Rollout>,
}

/// A change that is active here, but not yet on all nodes.
#[derive(Debug)]
struct Rollout {
    /// The earlier configurations that other nodes may still use.
    digests: Vec<u64>,
    /// Whether their nodes or votes differ from the active ones.
    is_recount: bool,
    /// The shortest detection time of these configurations and the active one.
    shortest_ms: u64,
    /// The detection time that applies after the rollout.
    detection_ms: u64,
}

impl Reconfig {
    /// The state for the next incarnation, which has not voted on anything.
    pub(crate) fn successor(&mut self) -> Self {
        Self {
            expected: None,
            moving_since: self.moving_since,
            rollout: self.rollout.take(),
        }
    }

    pub(crate) fn moving_since(&self) -> Option<Instant> {
        self.moving_since
    }

    pub(crate) fn is_recounting(&self) -> bool {
        self.rollout.as_ref().is_some_and(|it| it.is_recount)
    }

    /// See [`crate::Core::expect_config`].
    pub(crate) fn prepare(
        &mut self,
        Env { now, config }: Env,
        membership: &mut Membership,
        victims: &Victims,
        new: Config,
        out: &mut Output,
    ) -> Result<(), String> {
        let (digest, moved) = (new.digest(), config.moved(&new));
        for node in &moved {
            let keeps_link =
                config.is_permissive && config.nodes[node].shares_address(&new.nodes[node]);
            if membership.state().member(*node).is_some() && !keeps_link {
                return Err(member_cannot_move(config.name(*node)));
            }
            victims.check(config, *node, "its address cannot change until then")?;
        }
        let rewired = config.rewired(&new);
        let is_member = |node: &&NodeId| membership.state().member(**node).is_some();
        if let Some(name) = rewired.iter().find(is_member).map(|it| config.name(*it)) {
            return Err(format!(
                "cannot change the wire of {name} while it is a member: stop the daemons on \
                 {name}, push the configuration from another node, and then switch its module"
            ));
        }
        if new.majorities() != config.majorities() {
            let base = check_recount(config, membership.state(), victims, &new.rule())?;
            if !membership.abort_recount(config, out) {
                return Err("another change of nodes or votes is in progress; try again".into());
            }
            membership.prepare_recount(base, config, new, out);
        }
        self.moving_since = (!moved.is_empty() || !rewired.is_empty()).then_some(now);
        self.expect(Some(digest));
        Ok(())
    }

    pub(crate) fn expect(&mut self, digest: Option<u64>) {
        self.expected = digest;
    }

    pub(crate) fn abort(
        &mut self,
        config: &ActiveConfig,
        membership: &mut Membership,
        out: &mut Output,
    ) {
        self.moving_since = None;
        if membership.abort_recount(config, out) {
            self.expected = None;
        }
    }

    /// Replaces the active configuration, and starts or extends the rollout.
    pub(crate) fn activate(&mut self, config: &mut ActiveConfig, new: Config, out: &mut Output) {
        let old = replace(config, ActiveConfig::new(new));
        let rollout = self.rollout.get_or_insert(Rollout {
            digests: Vec::new(),
            is_recount: false,
            shortest_ms: old.detection_ms,
            detection_ms: old.detection_ms,
        });
        rollout.digests.push(old.digest());
        rollout.digests.retain(|digest| *digest != config.digest());
        rollout.is_recount |= config.majorities() != old.majorities();
        rollout.shortest_ms = rollout.shortest_ms.min(config.detection_ms);
        rollout.detection_ms = config.detection_ms;
        // A node that has just joined may catch up with one change during the vote on the next.
        self.expected.take_if(|digest| *digest == config.digest());
        self.moving_since = None;
        config.set_detection_ms(old.detection_ms.max(rollout.detection_ms));
        out.report(Event::ConfigApplied);
    }

    /// Ends the rollout once all nodes have followed, and returns the new detection time.
    pub(crate) fn finish(&mut self, peers: Peers, state: &State, out: &mut Output) -> Option<u64> {
        let lags = |node| {
            let newest = peers.record(node).and_then(|record| record.newest());
            newest.is_some_and(|(incarnation, beat)| {
                // A paused member applies the change when it resumes, unless it is evicted first.
                let counts = peers.is_reachable(node) || state.is_member(node, incarnation);
                counts && beat.config != peers.config.digest()
            })
        };
        let rollout = self.rollout.take_if(|_| !peers.config.others().any(lags))?;
        out.report(Event::ConfigSettled);
        Some(rollout.detection_ms)
    }

    /// The heartbeat interval during a rollout.
    pub(crate) fn interval_ms(&self) -> Option<u64> {
        Some(short_interval_ms(self.rollout.as_ref()?.shortest_ms))
    }

    /// Whether the sender's configuration is compatible with the active one. Different votes are
    /// accepted only from members, which switch before they can decide anything.
    pub(crate) fn accepts(
        &self,
        config: &ActiveConfig,
        state: &State,
        from: Origin,
        beat: &Heartbeat,
    ) -> bool {
        let is_member = || state.is_member(from.node, from.incarnation);
        match &self.rollout {
            _ if beat.config == config.digest() => true,
            // A joining node with an old configuration ignores nodes with the new one. Unless it is
            // offered that, neither its join nor the rollout ever completes.
            Some(rollout) if rollout.digests.contains(&beat.config) => {
                !beat.joining && !rollout.is_recount || is_member()
            }
            _ => self.expected == Some(beat.config) && (!state.has_recount() || is_member()),
        }
    }
}

/// Checks the conditions of [`cmand_quorum`] for a new rule, and returns the current view.
pub(crate) fn check_recount(
    config: &ActiveConfig,
    state: &State,
    victims: &Victims,
    new: &Rule,
) -> Result<ViewId, String> {
    let view = state.value().ok_or("this node is not a cluster member")?;
    let is_removed = |node: &NodeId| !new.nodes.contains_key(node);
    if let Some(name) = view.nodes().find(is_removed).map(|node| config.name(node)) {
        return Err(format!(
            "cannot remove {name} while it is a member: stop cmand on {name} first"
        ));
    }
    for node in config.others().filter(is_removed) {
        let name = config.name(node);
        let why = format!("removing {name} would remove its fence methods");
        victims.check(config, node, &why)?;
    }
    let members = Vec::from_iter(view.nodes());
    let result = match config.is_permissive {
        true => new.check_quorate(&members),
        false => config.rule().check_change(new, &members),
    };
    result.map(|()| view.id).map_err(|error| error.to_string())
}

/// The error for a new address on link 0 of the member with this name.
#[must_use]
pub fn member_cannot_move(name: &str) -> String {
    format!(
        "cannot change the address of {name} while it is a member, because the DLM identifies it \
         by that address: stop the daemons on {name}, push the configuration from another node, \
         copy it to {name}, and start the daemons again"
    )
}

// SPDX-License-Identifier: GPL-2.0-only
//! Asks the quorum witness whether one half of the cluster may decide the next view.
//!
//! ```text
//!           a plan needs             priority            answer
//!   (none) --------------> delayed -----------> asked ----------> granted or refused
//!      ^    the witness       |      delay        |                       |
//!      +----------------------+-------------------+-----------------------+
//!                          another plan, view or incarnation
//! ```
//! The proposer starts its ballot only after the grant. Members trust each other, so the ballot
//! carries no proof of it. [`cmand_quorum`] has the safety argument.
//!
//! A petition may reach the witness at any later time, so it *spends* the view: the other half can
//! no longer count on a grant. If the tie heals, the members replace the spent view.

use std::collections::BTreeSet;
use std::mem::take;

use crate::Effect;
use crate::Event;
use crate::Instant;
use crate::NodeId;
use crate::Petition;
use crate::Priorities;
use crate::env::Env;
use crate::env::Output;
use crate::event::NodeList;
use crate::event::WitnessWait;
use crate::wire::Disk;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Delayed { until: Instant },
    Asked,
    Granted,
    Refused,
}

#[derive(Debug, Default)]
pub(crate) struct Petitioner {
    priorities: Priorities,
    open: Option<(Petition, Stage)>,
    is_view_spent: bool,
    /// The petitions that were refused in this view. A witness that was restored from a backup
    /// could grant them later.
    refused: Vec<Petition>,
    /// The worst test write of the open petition's nodes.
    disk: Disk,
}

impl Petitioner {
    /// The petitioner for the next view or incarnation. No petition may be open.
    pub(super) fn successor(&mut self) -> Self {
        Self {
            priorities: take(&mut self.priorities),
            ..Self::default()
        }
    }

    pub(crate) fn set_priorities(&mut self, priorities: Priorities) {
        self.priorities = priorities;
    }

    pub(super) fn is_open(&self) -> bool {
        self.open.is_some()
    }

    pub(super) fn is_view_spent(&self) -> bool {
        self.is_view_spent
    }

    pub(super) fn spend_view(&mut self) {
        self.is_view_spent = true;
    }

    /// Withdraws the open petition, unless it is the wanted one.
    pub(super) fn retain(&mut self, wanted: Option<&Petition>, out: &mut Output) {
        if let Some((_, Stage::Asked)) = self.open.take_if(|(it, _)| Some(&*it) != wanted) {
            out.push(Effect::Petition(None));
        }
    }

    /// Opens or advances a petition, and returns whether it is granted.
    pub(super) fn pursue(
        &mut self,
        env: Env,
        wanted: &Petition,
        disk: Disk,
        serving: &BTreeSet<NodeId>,
        out: &mut Output,
    ) -> bool {
        self.disk = disk;
        self.retain(Some(wanted), out);
        let (_, stage) = self.open.get_or_insert_with(|| {
            if self.refused.contains(wanted) {
                return (wanted.clone(), Stage::Refused);
            }
            let delay_ms = self
                .priorities
                .delay_of(&wanted.nodes, env.config.rule(), serving);
            let until = env.now.after(delay_ms);
            (wanted.clone(), Stage::Delayed { until })
        });
        if matches!(*stage, Stage::Delayed { until } if until <= env.now) && disk == Disk::Current {
            (*stage, self.is_view_spent) = (Stage::Asked, true);
            let (view, nodes) = (wanted.view.number, NodeList(wanted.nodes.clone()));
            out.report(Event::WitnessAsked { view, nodes });
            out.push(Effect::Petition(Some(wanted.clone())));
        }
        *stage == Stage::Granted
    }

    /// Records the first answer to the open petition, and ignores any other.
    pub(crate) fn note_answer(&mut self, petition: &Petition, is_granted: bool, out: &mut Output) {
        if let Some((open, stage @ Stage::Asked)) = &mut self.open
            && open == petition
        {
            let view = petition.view.number;
            if is_granted {
                *stage = Stage::Granted;
                out.report(Event::WitnessGranted { view });
            } else {
                *stage = Stage::Refused;
                self.refused.push(petition.clone());
                out.report(Event::WitnessRefused { view });
            }
        }
    }

    /// What keeps this node's half from deciding.
    pub(super) fn obstacle(&self) -> Option<WitnessWait> {
        match self.open.as_ref()?.1 {
            Stage::Delayed { .. } if self.disk != Disk::Current => Some(WitnessWait::Disk),
            Stage::Delayed { .. } => Some(WitnessWait::Delayed),
            Stage::Asked => Some(WitnessWait::Unanswered),
            Stage::Refused => Some(WitnessWait::Refused),
            Stage::Granted => None,
        }
    }
}

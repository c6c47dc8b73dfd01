// SPDX-License-Identifier: GPL-2.0-only
//! What cmand and the files have been given, so that they get only changes.

use super::context::Context;
use super::io::Output;
use crate::BootId;
use crate::NodeId;
use crate::domain::State;
use crate::snapshot::Contents;
use crate::turns::TieStart;

#[derive(Debug, Default)]
pub(super) struct Published {
    saved: Option<Contents>,
    tie: Option<Option<TieStart>>,
    ended: Option<Vec<(NodeId, BootId)>>,
    barred: Option<Vec<(NodeId, Option<BootId>)>>,
    listed: Option<State>,
}

impl Published {
    pub(super) fn update(&mut self, Context { domain, out, .. }: &mut Context) {
        out.extend(changed(&mut self.tie, domain.tie_start()).map(Output::SaveTie));
        // Until the state is known, cmand and the state file keep that of the previous daemon.
        let Some(state) = domain.memory() else {
            return;
        };
        out.extend(changed(&mut self.saved, state).map(Output::Save));
        out.extend(changed(&mut self.ended, domain.ended().collect()).map(Output::WatchEnded));
        out.extend(changed(&mut self.barred, domain.kept_out().collect()).map(Output::KeepOut));
        let state = domain.state();
        if state.view > 0 || self.listed.is_some() {
            out.extend(changed(&mut self.listed, state).map(Output::KeepListed));
        }
    }
}

fn changed<T: Clone + PartialEq>(last: &mut Option<T>, new: T) -> Option<T> {
    (last.as_ref() != Some(&new)).then(|| last.insert(new).clone())
}

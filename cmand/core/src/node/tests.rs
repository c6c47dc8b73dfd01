// SPDX-License-Identifier: GPL-2.0-only
//! A cluster of cores in memory: seeded runs with faults, then without.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "a test looks at the effects it is about"
)]

mod absent;
mod absent_seeds;
mod admission;
mod change;
mod check;
mod cluster;
mod contests;
mod daemon;
mod disks;
mod evidence;
mod fenced_nodes;
mod files;
mod healing;
mod in_doubt;
mod keys;
mod keys_seeds;
mod large;
mod last_words;
mod leases;
mod links;
mod lost_state;
mod mismatched_files;
mod permissive;
mod permissive_seeds;
mod protocols;
mod recount;
mod recount_seeds;
mod reported_off;
mod restarts;
mod rounds;
mod scenarios;
mod seeds;
mod sites;
mod stateless;
mod ties;
mod windows;
mod witness;
mod witness_seeds;
mod witness_ties;

use super::*;

impl Core {
    fn beats(&self) -> u64 {
        self.detector.schedule().serial()
    }

    fn may_recount(&self, new: &Config) -> Result<ViewId, String> {
        let (state, rule) = (self.state(), new.rule());
        crate::services::reconfig::check_recount(&self.config, state, &self.victims, &rule)
    }

    /// A planted mistake: prepares a change of votes without checking it.
    fn expect_unchecked(
        &mut self,
        live: &crate::LiveConfig,
        fx: &mut dyn Sink,
    ) -> Result<(), String> {
        let view = self.state().view_id();
        let base = view.ok_or("this node is not a cluster member")?;
        let new = self.config.with(live.clone());
        self.reconfig.expect(Some(new.digest()));
        self.run(fx, |it, out| {
            it.membership.prepare_recount(base, &it.config, new, out)
        });
        Ok(())
    }
}

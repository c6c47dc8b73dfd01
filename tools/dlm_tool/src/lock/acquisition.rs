// SPDX-License-Identifier: GPL-2.0-only
//! Takes the lock and its token. Only the master's refusal counts as "in use".

use std::mem::ManuallyDrop;
use std::time::Duration;
use std::time::Instant;

use conclave::Error;
use conclave::Guard;
use conclave::Lockspace;
use conclave::Mode;
use conclave::Options;
use conclave::Result;
use conclave::Token;

use super::nesting::Nesting;

/// The default of `--settle`. A cron job that keeps its lock for a minute then cannot run again on
/// a node whose answer was late.
const SETTLE: Duration = Duration::from_secs(50);
/// The least time for an answer, so that a grant just before the timeout is not wasted.
const ANSWER_TIME: Duration = Duration::from_secs(1);
const QUORUM_RETRY: Duration = Duration::from_millis(100);

pub(super) struct Acquisition<'a> {
    pub(super) name: &'a [u8],
    pub(super) mode: Mode,
    /// How long to wait for other holders.
    pub(super) patience: Option<Duration>,
    /// How much longer to wait for the cluster.
    pub(super) settle: Option<Duration>,
    pub(super) needs_token: bool,
    pub(super) nesting: Nesting,
    pub(super) start: Instant,
}

impl Acquisition<'_> {
    /// Calls `on_no_quorum` once if it has to wait for quorum.
    pub(super) fn run(
        &self,
        lockspace: &str,
        on_no_quorum: impl FnOnce(),
    ) -> Result<(Guard, Option<Token>)> {
        // On the in-tree module, closing a stopped lockspace would delay the error message.
        let lockspace = ManuallyDrop::new(Lockspace::open(lockspace)?);
        let mut notice = Some(on_no_quorum);
        loop {
            match self.attempt(&lockspace) {
                Err(Error::NoQuorum)
                    if self.left(self.settle.unwrap_or_default()) != Some(Duration::ZERO) =>
                {
                    notice.take().into_iter().for_each(|notice| notice());
                    std::thread::sleep(QUORUM_RETRY);
                }
                result => return result,
            }
        }
    }

    /// The time until `extra` after the end of the patience.
    fn left(&self, extra: Duration) -> Option<Duration> {
        let limit = self.patience?.saturating_add(extra);
        Some(limit.saturating_sub(self.start.elapsed()))
    }

    fn answer_time(&self) -> Option<Duration> {
        let left = self.left(self.settle.unwrap_or(SETTLE).max(ANSWER_TIME));
        left.map(|left| left.max(ANSWER_TIME))
    }

    fn attempt(&self, lockspace: &Lockspace) -> Result<(Guard, Option<Token>)> {
        let options = Options::new(self.mode);
        let patience = self.left(Duration::ZERO);
        let options = patience.map_or(options, |time| options.busy_after(time));
        let guard = (self.nesting).lock(lockspace, self.name, options, self.answer_time());
        lockspace.check()?;
        let guard = guard?;
        let token = self.token(&guard)?;
        Ok((guard, token))
    }

    /// The token, or `None` for a shared lock or in a cluster without cmand.
    fn token(&self, guard: &Guard) -> Result<Option<Token>> {
        if self.mode != Mode::Exclusive {
            return Ok(None);
        }
        match guard.token(self.answer_time()) {
            Err(Error::NoDaemon { .. }) if !self.needs_token => guard.check().map(|()| None),
            Err(Error::Timeout) => Err(Error::NoToken {
                reason: "cmand did not answer in time; check `cman_tool status`".into(),
            }),
            result => result.map(Some),
        }
    }
}

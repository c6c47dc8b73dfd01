// SPDX-License-Identifier: GPL-2.0-only
//! Tells deadlock detection that a nested request delays the release of the locks around it.
//!
//! Each lock is an owner. A nested request waits in the name of the next outer lock, and becomes
//! its own owner with the grant, so that parallel steps of one script can wait for each other.

use std::time::Duration;
use std::time::Instant;

use conclave::Error;
use conclave::Guard;
use conclave::Lockspace;
use conclave::Mode;
use conclave::Options;
use conclave::Owner;
use conclave::Request;
use conclave::Result;

/// The owners of the locks around a command, from the outside in, separated by commas.
pub(crate) const VARIABLE: &str = "CONCLAVE_OWNERS";

/// How long a request waits before it is linked to all outer locks, and between two checks of them.
const PERIOD: Duration = Duration::from_millis(500);

pub(super) struct Nesting {
    outer: Vec<Owner>,
    own: Owner,
}

impl Nesting {
    pub(super) fn inherited() -> Self {
        let text = std::env::var(VARIABLE).unwrap_or_default();
        Self {
            outer: text
                .split(',')
                .flat_map(str::parse)
                .map(Owner::new)
                .collect(),
            own: Owner::unique(),
        }
    }

    /// The value of [`VARIABLE`] under this lock.
    pub(super) fn for_command(&self) -> String {
        let all = self.outer.iter().chain([&self.own]);
        Vec::from_iter(all.map(|owner| owner.get().to_string())).join(",")
    }

    pub(super) fn lock(
        &self,
        lockspace: &Lockspace,
        name: &[u8],
        options: Options,
        timeout: Option<Duration>,
    ) -> Result<Guard> {
        let Some((&parent, others)) = self.outer.split_last() else {
            return lockspace.lock(name, options.owned_by(self.own), timeout);
        };
        let (start, mut links) = (Instant::now(), None);
        let mut request = lockspace.request(name, options.owned_by(parent))?;
        let mut guard = loop {
            match request.wait(Some(PERIOD)) {
                Err(Error::Timeout) if timeout.is_none_or(|it| start.elapsed() < it) => {}
                result => break result?,
            }
            match &mut links {
                None => links = self.link(lockspace, parent, others).ok(),
                Some(links) => check(links)?,
            }
        };
        drop(links);
        guard.set_owner(self.own, timeout)?;
        Ok(guard)
    }

    /// A request has only one owner. So the other outer locks wait for a private resource, which
    /// that owner holds.
    fn link(&self, lockspace: &Lockspace, parent: Owner, others: &[Owner]) -> Result<Links> {
        let name = format!("dlm_tool nested lock {:x}", self.own.get());
        let options = |owner| Options::new(Mode::Exclusive).owned_by(owner);
        let holder =
            (!others.is_empty()).then(|| lockspace.lock(&name, options(parent), Some(PERIOD)));
        let _holder = holder.transpose()?;
        let requests = others
            .iter()
            .map(|owner| lockspace.request(&name, options(*owner)));
        let requests = requests.collect::<Result<_>>()?;
        Ok(Links { requests, _holder })
    }
}

struct Links {
    requests: Vec<Request>,
    _holder: Option<Guard>,
}

/// Fails if one of the links was chosen to break a deadlock.
fn check(links: &mut Links) -> Result<()> {
    let mut results = links
        .requests
        .iter_mut()
        .map(|it| it.wait(Some(Duration::ZERO)));
    match results.any(|result| matches!(result, Err(Error::Deadlock))) {
        true => Err(Error::Deadlock),
        false => Ok(()),
    }
}

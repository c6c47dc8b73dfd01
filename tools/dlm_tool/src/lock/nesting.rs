// SPDX-License-Identifier: GPL-2.0-only
//! Tells deadlock detection that a nested request delays the release of the locks around it.
//!
//! Each lock is an owner. A nested request waits in the name of the next outer lock, and becomes
//! its own owner with the grant, so that parallel steps of one script can wait for each other.

use std::os::fd::RawFd;
use std::path::Path;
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

/// The locks around a command, from the outside in: `OWNER:DESCRIPTOR`, separated by commas.
pub(super) const VARIABLE: &str = "CONCLAVE_OWNERS";

/// How long a request waits before it is linked to all outer locks, and between two checks of them.
const PERIOD: Duration = Duration::from_millis(500);

pub(super) struct Nesting {
    outer: Vec<(Owner, RawFd)>,
    own: Owner,
}

impl Nesting {
    /// A process that has not inherited a lock's descriptor need not delay its release.
    pub(super) fn inherited() -> Self {
        let text = std::env::var(VARIABLE).unwrap_or_default();
        let parse = |entry: &str| {
            let (owner, fd) = entry.split_once(':')?;
            let (owner, fd): (_, RawFd) = (Owner::new(owner.parse().ok()?), fd.parse().ok()?);
            Path::new(&format!("/proc/self/fd/{fd}"))
                .is_symlink()
                .then_some((owner, fd))
        };
        Self {
            outer: text.split(',').filter_map(parse).collect(),
            own: Owner::unique(),
        }
    }

    /// The value of [`VARIABLE`] for a command that inherits this lock as `fd`.
    pub(super) fn for_command(&self, fd: RawFd) -> String {
        let all = self.outer.iter().copied().chain([(self.own, fd)]);
        Vec::from_iter(all.map(|(owner, fd)| format!("{}:{fd}", owner.get()))).join(",")
    }

    pub(super) fn is_nested(&self) -> bool {
        !self.outer.is_empty()
    }

    /// The owner in whose name to request the lock.
    pub(super) fn requester(&self) -> Owner {
        self.outer.last().map_or(self.own, |(parent, _)| *parent)
    }

    pub(super) fn wait(
        &self,
        lockspace: &Lockspace,
        request: &mut Request,
        timeout: Option<Duration>,
    ) -> Result<Guard> {
        let (start, mut links) = (Instant::now(), None);
        loop {
            match request.wait(Some(PERIOD)) {
                Err(Error::Timeout) if timeout.is_none_or(|it| start.elapsed() < it) => {}
                result => return result,
            }
            match &mut links {
                None if self.outer.len() > 1 => links = self.link(lockspace).ok(),
                None => {}
                Some(links) => links.check()?,
            }
        }
    }

    /// Makes a granted lock its own owner.
    pub(super) fn take_over(&self, guard: &mut Guard, timeout: Option<Duration>) -> Result<()> {
        match self.is_nested() {
            true => guard.set_owner(self.own, timeout),
            false => Ok(()),
        }
    }

    /// A request has only one owner. So the other outer locks wait for a private resource, which
    /// that owner holds.
    fn link(&self, lockspace: &Lockspace) -> Result<Links> {
        let name = format!("dlm_tool nested lock {:x}", self.own.get());
        let options = |owner| Options::new(Mode::Exclusive).owned_by(owner);
        let _holder = lockspace.lock(&name, options(self.requester()), Some(PERIOD))?;
        let others = self.outer.iter().rev().skip(1);
        let requests = others.map(|(owner, _)| lockspace.request(&name, options(*owner)));
        let requests = requests.collect::<Result<_>>()?;
        Ok(Links { requests, _holder })
    }
}

struct Links {
    requests: Vec<Request>,
    _holder: Guard,
}

impl Links {
    /// Fails if one of them was chosen to break a deadlock.
    fn check(&mut self) -> Result<()> {
        let mut results = self
            .requests
            .iter_mut()
            .map(|it| it.wait(Some(Duration::ZERO)));
        match results.any(|result| matches!(result, Err(Error::Deadlock))) {
            true => Err(Error::Deadlock),
            false => Ok(()),
        }
    }
}

// SPDX-License-Identifier: MIT OR Apache-2.0
//! An open file that many locks use, and the thread that distributes its results.

use std::collections::HashMap;
use std::collections::VecDeque;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::Weak;

use nix::errno::Errno;

use super::port::Port;
use super::record;
use super::record::RESULT_LEN;
use super::worker;
use crate::Result;
use crate::wait;
use crate::wait::Bell;
use crate::wait::Wake;
use crate::wait::locked;

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) port: Arc<Port>,
    /// A forked child must not take this mutex.
    routes: Mutex<Routes>,
    pid: u32,
}

#[derive(Debug, Default)]
struct Routes {
    last_serial: u64,
    by_serial: HashMap<u64, Route>,
    /// Why the file cannot be read any more.
    failure: Option<Errno>,
}

#[derive(Debug, Default)]
struct Route {
    results: VecDeque<[u8; RESULT_LEN]>,
    bell: Arc<Bell>,
}

impl Shared {
    pub(super) fn start(port: Port) -> Result<Arc<Self>> {
        let shared = Arc::new(Self {
            port: Arc::new(port),
            routes: Mutex::default(),
            pid: std::process::id(),
        });
        let weak = Arc::downgrade(&shared);
        worker::spawn(move || while Weak::upgrade(&weak).is_some_and(|it| it.distribute()) {})?;
        Ok(shared)
    }

    /// Waits for one result, and passes it on. Returns false if there will be no more.
    fn distribute(&self) -> bool {
        match self.port.read() {
            Ok(None) => _ = wait::is_readable(self.port.as_fd(), wait::RECHECK),
            Ok(Some(result)) => {
                let mut routes = locked(&self.routes);
                if let Some(route) = routes.by_serial.get_mut(&record::serial(&result)) {
                    route.results.push_back(result);
                    route.bell.ring();
                }
            }
            Err(errno) => {
                locked(&self.routes).failure = Some(errno);
                return false;
            }
        }
        true
    }
}

/// The results of one lock on a shared file.
#[derive(Debug)]
pub(super) struct Inbox {
    shared: Arc<Shared>,
    pub(super) serial: u64,
    bell: Arc<Bell>,
}

impl Inbox {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        let mut routes = locked(&shared.routes);
        routes.last_serial += 1;
        let serial = routes.last_serial;
        let bell = routes.by_serial.entry(serial).or_default().bell.clone();
        drop(routes);
        Self {
            shared,
            serial,
            bell,
        }
    }

    pub(super) fn read(&self) -> nix::Result<Option<[u8; RESULT_LEN]>> {
        let mut routes = locked(&self.shared.routes);
        let route = routes.by_serial.get_mut(&self.serial);
        match (route.and_then(|it| it.results.pop_front()), routes.failure) {
            (None, Some(errno)) => Err(errno),
            (result, _) => Ok(result),
        }
    }

    pub(super) fn wake(&self) -> Wake {
        Wake::Rung(self.bell.clone())
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        if self.shared.pid == std::process::id() {
            locked(&self.shared.routes).by_serial.remove(&self.serial);
        }
    }
}

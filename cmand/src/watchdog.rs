// SPDX-License-Identifier: GPL-2.0-only
//! Arms the watchdog, and passes the core's leases to its holder. A thread of its own makes the
//! calls, because the membership thread must not wait and the service thread writes files.
//!
//! At boot, the driver or a disk can appear after cmand. The thread then retries, and the core does
//! not start before it has succeeded.

mod arming;
mod marks;

use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering;
use std::sync::mpsc;
use std::time::Duration;

use cluster_rt::client::CallError;
use cluster_rt::config;
use cluster_rt::events;
use cluster_rt::events::Event;
use cluster_rt::events::Kind;
use cluster_rt::exit;
use cluster_rt::realtime;
use cmand_client::health::Topic;
use cmand_core::Instant;
use tokio::sync::watch;
use watchdog_core::Armed;
use watchdog_core::Driver;
use watchdog_core::Phase;
use watchdog_core::Terms;
use watchdog_core::protocol;
use watchdog_core::protocol::Request;

use self::arming::Arming;
use self::marks::Exchange;
use crate::args::Args;
use crate::args::KernelUse;
use crate::error::Error;
use crate::kernel;

/// The pause between two attempts to arm.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The timeout of a call, and of the wait for the last one when cmand exits.
pub(crate) const CALL_LIMIT: Duration = Duration::from_secs(5);

/// What the service shows of the watchdog. The holder's own socket is for root only.
#[derive(Default)]
pub(crate) struct Condition {
    /// The settings with which this process arms.
    pub(crate) settings: Option<config::Watchdog>,
    pub(crate) driver: Option<Driver>,
    pub(crate) warnings: Vec<(Topic, String)>,
}

enum Update {
    Renew(Instant),
    /// The last lease.
    Expelled(Instant),
    Left,
}

/// The result of an attempt to arm: the terms to announce.
type Attempt = Result<Terms, Error>;

/// The membership thread's end.
pub(crate) struct Watchdog {
    settings: config::Watchdog,
    /// The settings to announce, or why the last attempt has failed.
    state: Result<Armed, String>,
    /// The digest of this node's slots on the disks.
    disks: Option<u64>,
    attempts: mpsc::Receiver<Attempt>,
    updates: mpsc::Sender<Update>,
    confirmed: Arc<AtomicBool>,
    exchange: Option<Exchange>,
}

impl Watchdog {
    /// Starts the thread, which drops `running` when it exits, and waits for its first attempt.
    pub(crate) fn start(
        args: &Args,
        config: &config::Watchdog,
        core: &cmand_core::Config,
        running: mpsc::Sender<()>,
        condition: watch::Sender<Condition>,
    ) -> Result<Self, Error> {
        condition.send_modify(|it| it.settings = Some(config.clone()));
        let holder = Holder {
            arming: Arming::new(&args.socket, config, core),
            kernel: args.kernel,
            confirmed: Arc::default(),
            condition,
        };
        let exchange = Exchange::start(holder.arming.socket(), config)?;
        let ((updates, queue), confirmed) = (mpsc::channel(), Arc::clone(&holder.confirmed));
        let (results, attempts) = mpsc::channel();
        let thread = std::thread::Builder::new().name("lease".to_owned());
        let run = move || {
            realtime::enter_below();
            if let Some(terms) = holder.arm(&queue, &results) {
                holder.serve(&queue, terms);
            }
            drop(running);
        };
        let what = "cannot start a thread";
        thread
            .spawn(run)
            .map_err(|source| Error::System { what, source })?;
        let first = attempts.recv().expect("a panic ends the process");
        let mut watchdog = Self {
            settings: config.clone(),
            state: Err(String::new()),
            disks: config.armed(core.name(core.node)).disks,
            attempts,
            updates,
            confirmed,
            exchange,
        };
        watchdog.note(first)?;
        Ok(watchdog)
    }

    /// What arming waits for; `None` once the watchdog is armed.
    ///
    /// # Errors
    /// The watchdog cannot be armed before this node is reset.
    pub(crate) fn awaited(&mut self) -> Result<Option<String>, Error> {
        while let Ok(attempt) = self.attempts.try_recv() {
            self.note(attempt)?;
        }
        Ok(self.state.clone().err())
    }

    fn note(&mut self, attempt: Attempt) -> Result<(), Error> {
        let disks = self.disks;
        self.state = match attempt {
            Ok(terms) => Ok(Armed { terms, disks }),
            Err(error) if needs_reset(&error) => return Err(error),
            Err(error) => Err(waiting(&error)),
        };
        Ok(())
    }

    /// The exchange of marks, if there are pill disks.
    pub(crate) fn exchange(&mut self) -> Option<&mut Exchange> {
        self.exchange.as_mut()
    }

    pub(crate) fn armed(&self) -> Armed {
        let armed = self.state.as_ref();
        *armed.expect("the core starts after the watchdog is armed")
    }

    /// Why the armed settings do not suit a new configuration.
    pub(crate) fn conflict(&self, new: &config::Config) -> Option<String> {
        self.settings.conflict(new)
    }

    pub(crate) fn renew(&self, start: Instant) {
        // The thread outlives this sender.
        let _ = self.updates.send(Update::Renew(start));
    }

    /// Passes on the last lease, which the pill disks must not extend.
    pub(crate) fn surrender(&self, start: Instant) {
        let _ = self.updates.send(Update::Expelled(start));
    }

    /// Returns `true` once, after the holder has accepted its first lease.
    pub(crate) fn take_confirmation(&self) -> bool {
        self.confirmed.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn disarm(self) {
        let _ = self.updates.send(Update::Left);
    }
}

/// Has the watchdog reset a node on which cmand cannot start before a reset. `socket` is cmand's.
pub(crate) fn surrender_after(error: &Error, socket: &Path) {
    // A second cmand gets the same errors from the lockspaces and the lease of a healthy one.
    let is_served = |path: &Path| UnixStream::connect(path).is_ok();
    if needs_reset(error) && !is_served(socket) && !is_served(&socket.with_file_name("cmand.sock"))
    {
        // Most nodes run no holder.
        let _ = arming::call(&arming::socket(socket), CALL_LIMIT, &Request::Surrender);
    }
}

fn needs_reset(error: &Error) -> bool {
    error.status() == exit::RESET
}

fn waiting(error: &Error) -> String {
    format!("{error}. cmand keeps trying; restart it if you change its configuration")
}

struct Holder {
    arming: Arming,
    kernel: KernelUse,
    condition: watch::Sender<Condition>,
    confirmed: Arc<AtomicBool>,
}

impl Holder {
    fn call(&self, request: &Request) -> Result<protocol::Status, CallError> {
        self.arming.call(CALL_LIMIT, request)
    }

    /// Tries until the watchdog is armed or cmand exits, and returns the terms to announce.
    fn arm(
        &self,
        queue: &mpsc::Receiver<Update>,
        results: &mpsc::Sender<Attempt>,
    ) -> Option<Terms> {
        loop {
            match self.arming.attempt().map_err(Error::Watchdog) {
                Ok((terms, status)) => {
                    let driver = status.driver.as_ref().map(tracing::field::display);
                    tracing::info!(driver, wait = %terms, "watchdog armed");
                    for warning in &status.warnings {
                        tracing::warn!("{warning}");
                    }
                    self.report(&Ok(status));
                    let _ = results.send(Ok(terms));
                    return Some(terms);
                }
                Err(error) => {
                    self.publish(None, vec![(Topic::Watchdog, waiting(&error))]);
                    let _ = results.send(Err(error));
                }
            }
            // Without a core there are no updates.
            if queue.recv_timeout(RETRY_PAUSE).err()? == mpsc::RecvTimeoutError::Disconnected {
                return None;
            }
        }
    }

    fn serve(&self, queue: &mpsc::Receiver<Update>, announced: Terms) {
        let (mut is_bound, mut is_failing) = (false, false);
        while let Some(first) = self.next_update(queue, is_bound) {
            let last = queue.try_iter().last().unwrap_or(first);
            let Instant(granted_ms) = match last {
                Update::Renew(start) | Update::Expelled(start) => start,
                Update::Left => return self.disarm(),
            };
            let renew = Request::Renew {
                incarnation: self.arming.incarnation(),
                granted_ms,
            };
            let armed = if is_bound {
                Ok(())
            } else {
                self.arming.maintain(announced)
            };
            let mut result = armed.and_then(|()| self.call(&renew));
            if let Update::Expelled(_) = last {
                result = result.and(self.call(&Request::Surrender));
            }
            match &result {
                Ok(_) if !is_bound => self.confirmed.store(true, Ordering::Relaxed),
                Err(error) if !is_failing => {
                    tracing::error!(%error, "cannot renew the watchdog lease")
                }
                Ok(_) | Err(_) => {}
            }
            self.report(&result);
            (is_bound, is_failing) = (is_bound || result.is_ok(), result.is_err());
        }
        if is_bound {
            tracing::error!("the watchdog stays armed, because this node has not left cleanly");
        } else {
            self.disarm();
        }
    }

    /// Without quorum there are no renewals, so this keeps the warnings current while it waits.
    fn next_update(&self, queue: &mpsc::Receiver<Update>, is_bound: bool) -> Option<Update> {
        loop {
            match queue.recv_timeout(Duration::from_secs(1)) {
                Ok(update) => return Some(update),
                Err(mpsc::RecvTimeoutError::Disconnected) => return None,
                Err(_) if is_bound => self.report(&self.call(&Request::Status)),
                Err(_) => {}
            }
        }
    }

    fn report(&self, renewal: &Result<protocol::Status, CallError>) {
        let mut warnings = Vec::new();
        match renewal {
            Ok(status) => {
                if matches!(status.phase, Phase::Lapsed | Phase::Poisoned) {
                    warnings.push((Topic::Lease, format!("the watchdog is {}", status.phase)));
                }
                // A holder that reports no driver is too old to report its disks.
                let faulty = status.disks.iter().filter_map(|it| it.warning()).count();
                for (place, text) in status.warnings.iter().enumerate() {
                    let is_driver = status.driver.is_some() && place >= faulty;
                    let topic = if is_driver {
                        Topic::WatchdogDriver
                    } else {
                        Topic::Watchdog
                    };
                    warnings.push((topic, text.clone()));
                }
            }
            Err(error) => warnings.push((
                Topic::Lease,
                format!("cannot renew the watchdog lease: {error}"),
            )),
        }
        let driver = renewal.as_ref().ok().and_then(|it| it.driver.clone());
        self.publish(driver, warnings);
    }

    fn publish(&self, driver: Option<Driver>, warnings: Vec<(Topic, String)>) {
        let mut before = warnings.clone();
        self.condition.send_modify(|condition| {
            condition.driver = driver;
            std::mem::swap(&mut condition.warnings, &mut before);
        });
        if warnings.is_empty() && !before.is_empty() {
            events::publish(Event::new(Kind::WarningCleared, "the watchdog works again"));
        }
        for (_, text) in warnings.iter().filter(|it| !before.contains(it)) {
            events::publish(Event::new(Kind::Warning, text));
        }
    }

    fn disarm(&self) {
        if self.kernel == KernelUse::Auto && kernel::refuse_leftover_lockspaces().is_err() {
            return tracing::error!("the watchdog stays armed, because the kernel has lockspaces");
        }
        let incarnation = self.arming.incarnation();
        match self.call(&Request::Disarm { incarnation }) {
            Ok(_) => tracing::info!("watchdog disarmed"),
            Err(error) => tracing::error!(%error, "cannot disarm the watchdog"),
        }
    }
}

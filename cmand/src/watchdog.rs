// SPDX-License-Identifier: GPL-2.0-only
//! Arms the watchdog, and passes the core's leases to its holder. A thread of its own makes the
//! calls, because the membership thread must not wait and the service thread writes files.

mod marks;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering;
use std::sync::mpsc;
use std::time::Duration;

use cluster_rt::client;
use cluster_rt::client::CallError;
use cluster_rt::config;
use cluster_rt::events;
use cluster_rt::events::Event;
use cluster_rt::events::Kind;
use cluster_rt::realtime;
use cmand_client::health::Topic;
use cmand_core::Incarnation;
use cmand_core::Instant;
use watchdog_core::Armed;
use watchdog_core::Phase;
use watchdog_core::protocol;
use watchdog_core::protocol::DAEMON;
use watchdog_core::protocol::Request;

use self::marks::Exchange;
use crate::args::Args;
use crate::args::KernelUse;
use crate::error::Error;
use crate::kernel;

/// Arming includes disk I/O.
const ARM_LIMIT: Duration = Duration::from_secs(20);

/// The timeout of the other calls, and of the wait for the last one when cmand exits.
pub(crate) const CALL_LIMIT: Duration = Duration::from_secs(5);

/// The health warnings from the last renewal. The holder's own socket is for root only.
pub(crate) type Warnings = tokio::sync::watch::Sender<Vec<(Topic, String)>>;

enum Update {
    Renew(Instant),
    Left,
}

/// The membership thread's end.
pub(crate) struct Watchdog {
    armed: Armed,
    settings: config::Watchdog,
    updates: mpsc::Sender<Update>,
    confirmed: Arc<AtomicBool>,
    exchange: Option<Exchange>,
}

impl Watchdog {
    /// Arms the watchdog and starts the thread, which drops `running` when it exits.
    pub(crate) fn arm(
        args: &Args,
        config: &config::Watchdog,
        core: &cmand_core::Config,
        running: mpsc::Sender<()>,
        warnings: Warnings,
    ) -> Result<Self, Error> {
        let holder = Holder {
            socket: args.socket.with_file_name(format!("{DAEMON}.sock")),
            incarnation: core.incarnation,
            kernel: args.kernel,
            confirmed: Arc::default(),
            warnings,
        };
        let arm = Request::Arm(protocol::Arm {
            incarnation: core.incarnation,
            node: core.name(core.node).to_owned(),
            device: config.device.clone(),
            terms: config.terms,
            allow_guest: config.allow_guest,
            disks: config.disks.clone(),
        });
        holder.call(ARM_LIMIT, &arm).map_err(Error::Watchdog)?;
        tracing::info!(wait = %config.terms, "watchdog armed");
        let exchange = Exchange::start(&holder.socket, config)?;
        let ((updates, queue), confirmed) = (mpsc::channel(), Arc::clone(&holder.confirmed));
        let thread = std::thread::Builder::new().name("lease".to_owned());
        let run = move || {
            realtime::enter_below();
            holder.serve(&queue, &arm);
            drop(running);
        };
        let what = "cannot start a thread";
        thread
            .spawn(run)
            .map_err(|source| Error::System { what, source })?;
        Ok(Self {
            armed: config.armed(core.name(core.node)),
            settings: config.clone(),
            updates,
            confirmed,
            exchange,
        })
    }

    /// The exchange of marks, if there are pill disks.
    pub(crate) fn exchange(&mut self) -> Option<&mut Exchange> {
        self.exchange.as_mut()
    }

    pub(crate) fn armed(&self) -> Armed {
        self.armed
    }

    /// Why the armed settings do not suit a new configuration.
    pub(crate) fn conflict(&self, new: &config::Config) -> Option<String> {
        self.settings.conflict(new)
    }

    pub(crate) fn renew(&self, start: Instant) {
        // The thread outlives this sender.
        let _ = self.updates.send(Update::Renew(start));
    }

    /// Returns `true` once, after the holder has accepted its first lease.
    pub(crate) fn take_confirmation(&self) -> bool {
        self.confirmed.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn disarm(self) {
        let _ = self.updates.send(Update::Left);
    }
}

struct Holder {
    socket: PathBuf,
    /// The first incarnation of this process. Later ones inherit its watchdog.
    incarnation: Incarnation,
    kernel: KernelUse,
    warnings: Warnings,
    confirmed: Arc<AtomicBool>,
}

impl Holder {
    fn call(&self, limit: Duration, request: &Request) -> Result<protocol::Status, CallError> {
        client::call::<_, _, ()>(DAEMON, &self.socket, limit, request)
    }

    fn serve(&self, queue: &mpsc::Receiver<Update>, arm: &Request) {
        let (mut is_bound, mut is_failing) = (false, false);
        while let Some(first) = self.next_update(queue, is_bound) {
            let Update::Renew(Instant(granted_ms)) = queue.try_iter().last().unwrap_or(first)
            else {
                return self.disarm();
            };
            let renew = Request::Renew {
                incarnation: self.incarnation,
                granted_ms,
            };
            let armed = if is_bound {
                Ok(())
            } else {
                self.keep_armed(arm)
            };
            let result = armed.and_then(|()| self.call(CALL_LIMIT, &renew));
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
                Err(_) if is_bound => self.report(&self.call(CALL_LIMIT, &Request::Status)),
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
                warnings.extend(
                    status
                        .warnings
                        .iter()
                        .map(|it| (Topic::Watchdog, it.clone())),
                );
            }
            Err(error) => warnings.push((
                Topic::Lease,
                format!("cannot renew the watchdog lease: {error}"),
            )),
        }
        let before = self.warnings.send_replace(warnings.clone());
        if warnings.is_empty() && !before.is_empty() {
            events::publish(Event::new(Kind::WarningCleared, "the watchdog works again"));
        }
        for (_, text) in warnings.iter().filter(|it| !before.contains(it)) {
            events::publish(Event::new(Kind::Warning, text));
        }
    }

    /// A holder in standby can be restarted, and then knows nothing of this process.
    fn keep_armed(&self, arm: &Request) -> Result<(), CallError> {
        if self.call(CALL_LIMIT, &Request::Status)?.phase == Phase::Disarmed {
            self.call(ARM_LIMIT, arm)?;
        }
        Ok(())
    }

    fn disarm(&self) {
        if self.kernel == KernelUse::Auto && kernel::refuse_leftover_lockspaces().is_err() {
            return tracing::error!("the watchdog stays armed, because the kernel has lockspaces");
        }
        let incarnation = self.incarnation;
        match self.call(CALL_LIMIT, &Request::Disarm { incarnation }) {
            Ok(_) => tracing::info!("watchdog disarmed"),
            Err(error) => tracing::error!(%error, "cannot disarm the watchdog"),
        }
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! The event loop. It runs in a real-time thread, which never waits for a disk.

use std::fs;
use std::path::Path;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use anyhow::Context;
use anyhow::ensure;
use cluster_rt::client::Refusal;
use cluster_rt::client::RefusalKind;
use cluster_rt::daemon::Failure;
use cluster_rt::exit;
use cluster_rt::notify::Manager;
use cluster_rt::notify::State;
use cluster_rt::server::BindError;
use cluster_rt::server::Input;
use cluster_rt::server::Server;
use cluster_rt::signals::Signals;
use cmand_view::Instant;
use nix::time::ClockId;
use pill_disk::Owner;
use pill_disk::format::Message;
use tokio::time;
use watchdog_core::Driver;
use watchdog_core::Holder;
use watchdog_core::Phase;
use watchdog_core::Refused;
use watchdog_core::Terms;
use watchdog_core::pill::Command;
use watchdog_core::protocol::Arm;
use watchdog_core::protocol::Request;
use watchdog_core::protocol::Status;

use crate::device::Candidate;
use crate::device::Device;
use crate::mailboxes::Mailboxes;

/// The feeding interval of a disarmed device that cannot be stopped.
const IDLE_INTERVAL_MS: u64 = 250;

pub(crate) struct Daemon {
    server: Server<Request>,
    holder: Holder,
    device: Option<Device>,
    mailboxes: Option<Mailboxes>,
    /// A file that exists while the watchdog is armed. It keeps a restarted daemon from opening
    /// the device, which would feed it without a lease.
    marker: PathBuf,
    next_tick: time::Instant,
    logged: Phase,
    simulate: bool,
}

impl Daemon {
    pub(crate) fn start(socket: &Path, simulate: bool) -> Result<Self, Failure> {
        // Other users must not be able to keep the feeding thread busy.
        let server = Server::bind_private(socket).map_err(|error| match error {
            BindError::Running { .. } => (exit::RUNNING, error.into()),
            BindError::System { .. } => (exit::FAILED, error.into()),
        })?;
        let marker = socket.with_extension("armed");
        if marker.try_exists().unwrap_or(true) {
            let message = "the previous instance exited while the watchdog was armed; this node \
                           must be reset";
            return Err((exit::RESET, message.into()));
        }
        if simulate {
            tracing::warn!("--simulate: this node will never be reset");
        } else {
            for warning in cluster_rt::realtime::enter() {
                tracing::warn!("{warning}");
            }
        }
        Ok(Self {
            server,
            holder: Holder::default(),
            device: None,
            mailboxes: None,
            marker,
            next_tick: time::Instant::now(),
            logged: Phase::Disarmed,
            simulate,
        })
    }

    pub(crate) async fn run(
        mut self,
        mut signals: Signals,
        manager: Manager,
    ) -> Result<(), Failure> {
        manager.tell(State::Ready);
        loop {
            let reading = async { self.mailboxes.as_mut()?.next().await };
            tokio::select! {
                () = time::sleep_until(self.next_tick), if self.device.is_some() => self.tick(),
                Some((disk, submitted, message)) = reading => {
                    self.holder.mailbox(disk, submitted, message.command);
                    self.obey(&message)?;
                }
                input = self.server.next() => {
                    if let Input::Request { client, peer, id, request } = input {
                        let result = match peer.require_privileged() {
                            Ok(()) => self.handle(request).await,
                            refused => refused,
                        };
                        self.server.reply(client, id, result.map(|()| self.status()));
                    }
                }
                signal = signals.told_to_end() => if self.stop(signal) {
                    break;
                },
            }
            self.follow_phase();
        }
        self.server.shutdown().await;
        Ok(())
    }

    fn tick(&mut self) {
        let timeout_ms = self.device.as_ref().and_then(Device::timeout_ms);
        let terms = self.holder.terms().zip(timeout_ms);
        let terms = terms.map(|(terms, timeout_ms)| terms.with_timeout(timeout_ms));
        let interval = Duration::from_millis(terms.map_or(IDLE_INTERVAL_MS, Terms::interval_ms));
        self.next_tick = time::Instant::now() + interval;
        if !self.simulate && self.holder.is_overdue(now()) {
            reset(Command::Reset);
        }
        if let Some(device) = &mut self.device
            && self.holder.feeds(now())
            && let Err(error) = device.feed()
            && cluster_rt::log::is_due("feeding failed", 0)
        {
            tracing::error!(%error, "cannot feed the watchdog");
        }
        if let Some(mailboxes) = self.mailboxes.as_mut().filter(|_| terms.is_some()) {
            mailboxes.poll(now(), interval);
        }
    }

    /// Logs a new phase, and feeds at once if it ends a lapse.
    fn follow_phase(&mut self) {
        let phase = self.holder.phase(now());
        if std::mem::replace(&mut self.logged, phase) == phase {
            return;
        }
        self.tick();
        match phase {
            Phase::Disarmed | Phase::Standby | Phase::Leased => tracing::info!("watchdog {phase}"),
            Phase::Lapsed | Phase::Poisoned => tracing::error!("watchdog {phase}"),
        }
    }

    fn obey(&self, message: &Message) -> Result<(), Failure> {
        let (command, sender) = (message.command, &message.sender);
        if matches!(command, Command::Test | Command::Exit) {
            tracing::info!(%command, sender, "cleared a message from the mailbox");
        }
        if !command.is_pill() || self.holder.phase(now()) != Phase::Poisoned {
            return Ok(());
        }
        tracing::error!(%command, sender, "received a poison pill; resetting this node");
        if self.simulate {
            return Err((exit::RESET, Refused::Poisoned.into()));
        }
        reset(command);
        Ok(())
    }

    async fn handle(&mut self, request: Request) -> Result<(), Refusal> {
        match request {
            Request::ArmDriver { arm, identity } => self.rearm(&arm, identity.as_deref()).await?,
            Request::Renew {
                incarnation,
                granted_ms,
            } => {
                let renewed = self.holder.renew(now(), incarnation, Instant(granted_ms));
                renewed.map_err(busy)?;
            }
            Request::Disarm { incarnation } => {
                self.holder.disarm(incarnation).map_err(busy)?;
                self.release().map_err(busy)?;
                self.mailboxes = None;
            }
            Request::Peers(peers) => {
                if let Some(mailboxes) = &mut self.mailboxes {
                    mailboxes.set_peers(peers);
                }
            }
            Request::Surrender => self.holder.surrender(),
            Request::Status => {}
        }
        Ok(())
    }

    /// Replaces any standby. A failure leaves the watchdog disarmed.
    async fn rearm(&mut self, arm: &Arm, identity: Option<&str>) -> Result<(), Refusal> {
        self.release().map_err(busy)?;
        if let Err(error) = self.arm(arm, identity).await {
            self.release().map_err(busy)?;
            return Err(Refusal::new(RefusalKind::Invalid, format!("{error:#}")));
        }
        for warning in self.device.iter().flat_map(Device::warnings) {
            tracing::warn!("{warning}");
        }
        Ok(())
    }

    async fn arm(&mut self, arm: &Arm, identity: Option<&str>) -> anyhow::Result<()> {
        ensure!(
            arm.allow_guest || !cluster_rt::guest::is_this_machine(),
            "this is a virtual machine, whose watchdog stands still while the host pauses it; \
             fence it through its host or its storage, or set allow_guest in [watchdog] if it is \
             never paused"
        );
        let candidate = Candidate::select(&arm.device, identity, self.simulate)?;
        self.attach_disks(arm).await?;
        let marker = &self.marker;
        fs::write(marker, "").with_context(|| format!("cannot write {}", marker.display()))?;
        let started = self.start_device(&candidate, arm.terms.timeout_ms);
        let driver = started.with_context(|| candidate.name())?;
        let terms = arm.terms.with_timeout(driver.expiry_ms);
        self.holder.arm(arm.incarnation, terms, arm.disks.len())?;
        tracing::info!(%driver, "the fencing wait is {terms}");
        Ok(())
    }

    async fn attach_disks(&mut self, arm: &Arm) -> anyhow::Result<()> {
        let previous = self.mailboxes.take();
        if arm.disks.is_empty() {
            return Ok(());
        }
        // Each node could have its own copy of an image file.
        let file = arm.disks.iter().find(|disk| disk.path.is_file());
        if let Some(disk) = file.filter(|_| !self.simulate) {
            let fault = pill_disk::Fault::NotADisk;
            return Err(pill_disk::Error::Disk(disk.path.clone(), fault).into());
        }
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id");
        let owner = Owner {
            node: arm.node.clone(),
            boot: boot.context("cannot read the boot id")?.trim().parse()?,
            wait_ms: arm.terms.wait_ms(),
            uptime_ms: now().0,
            peers: [].into(),
        };
        let mailboxes = Mailboxes::new(&arm.disks, owner, now(), previous)?;
        let mut attach = pin!(self.mailboxes.insert(mailboxes).attach());
        loop {
            tokio::select! {
                result = &mut attach => return result,
                () = time::sleep_until(self.next_tick) => self.tick(),
            }
        }
    }

    fn start_device(&mut self, candidate: &Candidate, timeout_ms: u32) -> anyhow::Result<Driver> {
        let device = match &mut self.device {
            Some(device) => device,
            none => none.insert(candidate.open()?),
        };
        ensure!(
            device.path() == candidate.path(),
            "{} is running and cannot be stopped; reboot to change the device",
            device.path().display()
        );
        self.next_tick = time::Instant::now();
        let driver = device.configure(timeout_ms)?;
        device.feed().context("cannot feed it")?;
        Ok(driver)
    }

    /// Ends any standby and stops the device, unless a lease or a pill forbids that.
    fn release(&mut self) -> Result<(), Refused> {
        self.holder.check_unbound()?;
        self.holder = Holder::default();
        self.device = self.device.take().and_then(Device::stop);
        // A marker that stays only prevents a restart.
        let _ = fs::remove_file(&self.marker);
        Ok(())
    }

    /// Returns whether the daemon can exit without a reset.
    fn stop(&mut self, signal: &str) -> bool {
        let reason = match self.release() {
            Ok(()) if self.device.is_none() => return true,
            Ok(()) => "the driver has nowayout set",
            Err(_) => "the watchdog is armed; stop cmand first",
        };
        tracing::warn!(signal, "not stopping: {reason}");
        false
    }

    fn status(&self) -> Status {
        let now = now();
        Status {
            phase: self.holder.phase(now),
            terms: self.holder.terms(),
            lease_left_ms: self.holder.deadline().map(|deadline| deadline.since(now)),
            warnings: self
                .mailboxes
                .iter()
                .flat_map(Mailboxes::warnings)
                .chain(self.device.iter().flat_map(Device::warnings))
                .collect(),
            disks: Vec::from_iter(self.mailboxes.iter().flat_map(Mailboxes::status).cloned()),
            driver: self.device.as_ref().and_then(Device::driver),
            version: Some(env!("CARGO_PKG_VERSION").to_owned()),
        }
    }
}

fn busy(refused: Refused) -> Refusal {
    Refusal::new(RefusalKind::Busy, refused.to_string())
}

/// Resets through SysRq. reboot(2) and a power-off stop many watchdogs, and can then hang.
fn reset(command: Command) {
    let is_dump = command == Command::Crashdump;
    if let Err(error) = fs::write("/proc/sysrq-trigger", if is_dump { "c" } else { "b" }) {
        tracing::error!(%error, "cannot reset through SysRq; waiting for the watchdog");
    }
}

/// The time on cmand's clock.
fn now() -> Instant {
    let time = ClockId::CLOCK_BOOTTIME.now().expect("Linux has this clock");
    Instant(Duration::from(time).as_millis() as u64)
}

// SPDX-License-Identifier: GPL-2.0-only
//! `fence_tool watchdog`: shows and tests this node's watchdog, through fenced-watchdog.

use std::io;
use std::io::Write;
use std::path::Path;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use clap::Args;
use clap::Subcommand;
use cmand_client::Incarnation;
use nix::time::ClockId;
use watchdog_core::Phase;
use watchdog_core::Terms;
use watchdog_core::protocol;
use watchdog_core::protocol::Arm;
use watchdog_core::protocol::Request;
use watchdog_core::protocol::Status;

/// The interval at which a test renews its lease, and then counts.
const STEP: Duration = Duration::from_millis(100);

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show whether the watchdog is armed, its driver, its lease and any failed disks
    Status,
    /// Let the watchdog expire. THIS RESETS THE NODE
    Test(Test),
}

#[derive(Debug, Args)]
pub(crate) struct Test {
    /// Watchdog device
    #[arg(long, value_name = "PATH", default_value = "/dev/watchdog")]
    device: PathBuf,
    /// Select the device by the name that its driver reports
    #[arg(long, value_name = "NAME", conflicts_with = "device")]
    identity: Option<String>,
    /// Timeout of the device; raised to the driver's minimum
    #[arg(long, value_name = "SECONDS", default_value_t = Terms::DEFAULT.timeout_ms / 1000,
          value_parser = clap::value_parser!(u32).range(1..=600))]
    seconds: u32,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

/// The control socket of fenced-watchdog.
pub(crate) struct Holder {
    socket: PathBuf,
    limit: Duration,
}

impl Holder {
    /// The socket in the directory of fenced's.
    pub(crate) fn beside(fenced: &Path, limit: Duration) -> Self {
        let socket = fenced.with_file_name(format!("{}.sock", protocol::DAEMON));
        Self { socket, limit }
    }

    pub(crate) fn status(&self) -> Result<Status> {
        self.call(&Request::Status)
    }

    fn call(&self, request: &Request) -> Result<Status> {
        let call = cluster_rt::client::call::<_, _, ()>;
        Ok(call(protocol::DAEMON, &self.socket, self.limit, request)?)
    }

    /// Arms and feeds the watchdog as cmand does, and lets the lease expire. Returns only with an
    /// error.
    pub(crate) fn test(
        &self,
        test: &Test,
        out: &mut impl Write,
        confirm: impl FnOnce() -> Result<bool>,
    ) -> Result<()> {
        let status = self.status()?;
        ensure!(
            status.phase == Phase::Disarmed,
            "the watchdog is in use; stop cmand on this node first"
        );
        ensure!(test.yes || confirm()?, "not confirmed; nothing was done");
        nix::unistd::sync();
        let incarnation = Incarnation(std::process::id().into());
        let terms = Terms {
            lease_ms: 1000,
            timeout_ms: test.seconds * 1000,
            ..Terms::DEFAULT
        };
        let arm = Arm {
            incarnation,
            node: String::new(),
            device: std::path::absolute(&test.device)?,
            terms,
            allow_guest: true,
            disks: Vec::new(),
        };
        let identity = test.identity.clone();
        let armed = self.call(&Request::ArmDriver { arm, identity })?;
        let survived = self.expire(incarnation, &armed, out);
        self.call(&Request::Disarm { incarnation })?;
        bail!(
            "the watchdog did not reset this node within {} ms, and was disarmed; do not use it \
             for fencing",
            survived?
        )
    }

    /// Feeds for two timeouts, and returns the start of the last lease. This finds a device that
    /// resets too early.
    fn feed(&self, incarnation: Incarnation, terms: Terms, out: &mut impl Write) -> Result<u64> {
        let feed_ms = 2 * u64::from(terms.timeout_ms);
        writeln!(
            out,
            "feeding for {feed_ms} ms; if the node resets meanwhile, do not use this watchdog"
        )?;
        let end_ms = now_ms()? + feed_ms;
        loop {
            let granted_ms = now_ms()?;
            self.call(&Request::Renew {
                incarnation,
                granted_ms,
            })?;
            if granted_ms >= end_ms {
                writeln!(out, "feeding ends; the node must reset now")?;
                return Ok(granted_ms);
            }
            std::thread::sleep(STEP);
        }
    }

    /// Counts aloud, and returns the time without feeding that the node should not have survived.
    fn expire(
        &self,
        incarnation: Incarnation,
        armed: &Status,
        out: &mut impl Write,
    ) -> Result<u64> {
        render(out, armed)?;
        let terms = armed.terms.context("the watchdog is not armed")?;
        let granted_ms = self.feed(incarnation, terms, out)?;
        let nominal_ms = u64::from(terms.timeout_ms + terms.reset_ms);
        let limit_ms = nominal_ms * (100 + u64::from(terms.drift_percent)) / 100;
        loop {
            match now_ms()?.checked_sub(granted_ms + u64::from(terms.lease_ms)) {
                Some(unfed_ms) if unfed_ms >= limit_ms => return Ok(limit_ms),
                Some(unfed_ms) => writeln!(out, "running {unfed_ms} ms after the lease ended")?,
                None => {}
            }
            std::thread::sleep(STEP);
        }
    }
}

fn now_ms() -> Result<u64> {
    Ok(Duration::from(ClockId::CLOCK_BOOTTIME.now()?).as_millis() as u64)
}

pub(crate) fn render(out: &mut impl Write, status: &Status) -> io::Result<()> {
    writeln!(out, "watchdog  {}", status.phase)?;
    if let Some(driver) = &status.driver {
        writeln!(out, "driver    {driver}")?;
    }
    if let Some(left_ms) = status.lease_left_ms {
        writeln!(out, "lease     {left_ms} ms left")?;
    }
    if let Some(terms) = status.terms {
        writeln!(out, "wait      {terms}")?;
    }
    let mut warnings = status.warnings.iter();
    warnings.try_for_each(|warning| writeln!(out, "warning   {warning}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::tests::is_as_under_review;

    #[test]
    fn the_status_shows_the_lease_the_wait_and_failed_disks() {
        let status = Status {
            phase: Phase::Leased,
            terms: Some(Terms::DEFAULT.with_timeout(6600)),
            lease_left_ms: Some(2900),
            warnings: vec!["/dev/sdb: Input/output error".to_owned()],
            disks: vec![protocol::DiskStatus {
                path: "/dev/sdb".into(),
                uuid: "5b1c7a0e-3f42-4d8b-9a66-0c2d9e41f7b3".to_owned(),
                mark: 7,
                fault: Some("Input/output error".to_owned()),
            }],
            driver: Some(watchdog_core::Driver {
                identity: "iTCO_wdt".to_owned(),
                device: "/dev/watchdog0".into(),
                timeout_ms: 3000,
                expiry_ms: 6600,
            }),
            version: Some("0.5.0".to_owned()),
        };
        let mut text = Vec::new();
        render(&mut text, &status).unwrap();
        is_as_under_review("watchdog-status.txt", &text);
        let json = serde_json::to_vec_pretty(&status).unwrap();
        is_as_under_review("watchdog-status.json", &json);
    }
}

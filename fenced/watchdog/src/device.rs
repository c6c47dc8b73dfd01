// SPDX-License-Identifier: GPL-2.0-only
//! The watchdog device. Opening it, setting its timeout and closing it all feed it.

use std::fs;
use std::fs::File;
use std::io;
use std::io::Write;
use std::path::Path;
use std::path::PathBuf;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use watchdog_device::OptionFlags;
use watchdog_device::Watchdog;

/// The timeout of a disarmed device that cannot be stopped: enough for the end of a shutdown.
const IDLE_TIMEOUT_S: i32 = 120;

/// A running watchdog. Dropping it leaves it running.
pub(crate) struct Device {
    path: PathBuf,
    driver: Driver,
}

enum Driver {
    Kernel {
        watchdog: Watchdog,
        nowayout: bool,
    },
    /// A regular file, which gets a `.` for each feed and a `V` for a stop.
    Simulated(File),
}

impl Device {
    /// Opens and thereby starts the device.
    pub(crate) fn open(path: &Path, simulate: bool) -> Result<Self> {
        let target = path.canonicalize();
        let target = target.context("no such device; load its driver, or correct the path")?;
        let driver = if simulate {
            ensure!(target.is_file(), "--simulate needs a regular file");
            Driver::Simulated(File::options().append(true).open(target)?)
        } else {
            open_kernel(&target)?
        };
        let path = path.to_owned();
        Ok(Self { path, driver })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Sets the timeout, and checks that the driver is fit for fencing.
    pub(crate) fn configure(&self, timeout_ms: u32) -> Result<()> {
        ensure!(
            timeout_ms > 0 && timeout_ms.is_multiple_of(1000),
            "the timeout must be a whole number of seconds"
        );
        let Driver::Kernel { watchdog, nowayout } = &self.driver else {
            return Ok(());
        };
        let wanted_s = i32::try_from(timeout_ms / 1000)?;
        // A driver may refuse or round the timeout; what it reports afterwards counts.
        let _ = watchdog.set_timeout(wanted_s);
        let has = |option| watchdog.is_option_supported(&option);
        let properties = Properties {
            survives_close: *nowayout || has(OptionFlags::MagicClose)?,
            resets: !has(OptionFlags::AlarmOnly)?,
            timeout_s: watchdog.get_timeout().context("cannot read the timeout")?,
        };
        properties.check(wanted_s)
    }

    pub(crate) fn feed(&mut self) -> io::Result<()> {
        match &mut self.driver {
            Driver::Kernel { watchdog, .. } => Ok(watchdog.keep_alive()?),
            Driver::Simulated(file) => file.write_all(b"."),
        }
    }

    /// Stops the device, or returns it if it cannot be stopped and must still be fed.
    pub(crate) fn stop(mut self) -> Option<Self> {
        let result = match &mut self.driver {
            Driver::Kernel { watchdog, nowayout } if *nowayout => {
                let _ = watchdog.set_timeout(IDLE_TIMEOUT_S);
                return Some(self);
            }
            Driver::Kernel { watchdog, .. } => watchdog.magic_close(),
            Driver::Simulated(file) => file.write_all(b"V"),
        };
        // Even a failed write may have made the next close stop the device, so never reuse it.
        if let Err(error) = result {
            tracing::error!(%error, "cannot stop the watchdog; it may reset this node");
        }
        None
    }
}

fn open_kernel(path: &Path) -> Result<Driver> {
    let suffix = path
        .to_str()
        .and_then(|it| it.strip_prefix("/dev/watchdog"));
    let id = match suffix.map(|suffix| (suffix, suffix.parse())) {
        Some(("", _)) => 0,
        Some((_, Ok(id))) => id,
        _ => bail!("not a watchdog device; use /dev/watchdog or /dev/watchdogN"),
    };
    // Without this knowledge, closing a device that is refused or disarmed could reset the node.
    let attribute = format!("/sys/class/watchdog/watchdog{id}/nowayout");
    let nowayout = fs::read_to_string(&attribute).with_context(|| {
        format!("a driver with sysfs support is needed: cannot read {attribute}")
    })?;
    let nowayout = nowayout.trim() == "1";
    let watchdog = match Watchdog::new_by_id(id) {
        Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
            bail!("in use; stop sbd or watchdog, or unset RuntimeWatchdogSec= of systemd")
        }
        opened => opened?,
    };
    Ok(Driver::Kernel { watchdog, nowayout })
}

/// What a driver reports about itself.
struct Properties {
    survives_close: bool,
    resets: bool,
    timeout_s: i32,
}

impl Properties {
    fn check(&self, wanted_s: i32) -> Result<()> {
        ensure!(
            self.survives_close,
            "the driver stops when it is closed, so a crash of this daemon would prevent the \
             reset; load it with nowayout=1, or use another device"
        );
        ensure!(
            self.resets,
            "the device only raises an alarm; use one that resets the machine"
        );
        ensure!(
            self.timeout_s == wanted_s,
            "the driver does not accept a timeout of {wanted_s} s, and has {} s; configure a \
             timeout that it supports",
            self.timeout_s
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_driver_that_may_not_reset_in_time_is_refused() {
        for (survives_close, resets, timeout_s, message) in [
            (false, true, 2, "stops when it is closed"),
            (true, false, 2, "only raises an alarm"),
            (true, true, 30, "timeout of 2 s, and has 30 s"),
        ] {
            let properties = Properties {
                survives_close,
                resets,
                timeout_s,
            };
            let error = properties.check(2).unwrap_err().to_string();
            assert!(error.contains(message), "{error}");
        }
    }
}

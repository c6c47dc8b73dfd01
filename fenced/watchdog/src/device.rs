// SPDX-License-Identifier: GPL-2.0-only
//! The watchdog device. Opening it, setting its timeout and closing it all feed it.

mod timer;

use std::fs;
use std::fs::File;
use std::io;
use std::io::Write;
use std::path::Path;
use std::path::PathBuf;

use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use watchdog_core::Driver;
use watchdog_device::OptionFlags;
use watchdog_device::Watchdog;
use watchdog_driver::Found;
use watchdog_driver::Host;
use watchdog_driver::Profile;
use watchdog_driver::pretimeout_warning;

use self::timer::Times;

/// The timeout of a disarmed device that cannot be stopped: enough for the end of a shutdown.
const IDLE_TIMEOUT_S: i32 = 120;

/// The identity of a simulated device, unless a file beside it has another.
const SIMULATED: &str = "i6300ESB timer";

/// A device that has been found and judged, but not opened.
pub(crate) struct Candidate {
    path: PathBuf,
    found: Found,
    simulate: bool,
}

impl Candidate {
    pub(crate) fn select(path: &Path, identity: Option<&str>, simulate: bool) -> Result<Self> {
        let (path, found) = if simulate {
            (path.to_owned(), simulated(path)?)
        } else {
            let found = Host::local().select(path, identity)?;
            (found.path(), found)
        };
        Ok(Self {
            path,
            found,
            simulate,
        })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// The name of the device in messages.
    pub(crate) fn name(&self) -> String {
        format!("{} ({})", self.found.identity, self.path.display())
    }

    /// Opens and thereby starts the device.
    pub(crate) fn open(&self) -> Result<Device> {
        let handle = if self.simulate {
            Handle::Simulated(File::options().append(true).open(&self.path)?)
        } else {
            match Watchdog::new_by_id(self.found.index) {
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                    bail!("in use; stop sbd or watchdog, or unset RuntimeWatchdogSec= of systemd")
                }
                opened => Handle::Kernel(opened?),
            }
        };
        Ok(Device {
            path: self.path.clone(),
            found: self.found.clone(),
            handle,
            times: None,
        })
    }
}

fn simulated(path: &Path) -> Result<Found> {
    let name = path.display();
    ensure!(path.exists(), "{name}: no such device");
    ensure!(path.is_file(), "{name}: --simulate needs a regular file");
    let identity = fs::read_to_string(path.with_extension("identity"));
    let identity = identity.as_deref().map_or(SIMULATED, str::trim);
    Ok(Found {
        index: 0,
        identity: identity.to_owned(),
        nowayout: false,
        profile: Profile::of(identity, None),
    })
}

/// A running watchdog. Dropping it leaves it running.
pub(crate) struct Device {
    path: PathBuf,
    found: Found,
    handle: Handle,
    /// None until the device is configured, and after an attempt to stop it.
    times: Option<Times>,
}

enum Handle {
    Kernel(Watchdog),
    /// A regular file, which gets a `.` for each feed and a `V` for a stop.
    Simulated(File),
}

impl Device {
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Sets at least this timeout, and checks that the driver is fit for fencing.
    pub(crate) fn configure(&mut self, timeout_ms: u32) -> Result<Driver> {
        ensure!(
            timeout_ms > 0 && timeout_ms.is_multiple_of(1000),
            "the timeout must be a whole number of seconds"
        );
        let timeout_s = timeout_ms / 1000;
        let times = match &mut self.handle {
            Handle::Kernel(watchdog) => {
                let has = |option| watchdog.is_option_supported(&option);
                let properties = Properties {
                    survives_close: self.found.nowayout || has(OptionFlags::MagicClose)?,
                    resets: !has(OptionFlags::AlarmOnly)?,
                };
                properties.check()?;
                timer::program(watchdog, timeout_s)?
            }
            Handle::Simulated(_) => Times {
                timeout_s,
                pretimeout_s: 0,
            },
        };
        self.times = Some(times);
        Ok(self.describe(times))
    }

    /// The device as it is configured.
    pub(crate) fn driver(&self) -> Option<Driver> {
        self.times.map(|times| self.describe(times))
    }

    fn describe(&self, times: Times) -> Driver {
        let timeout_ms = times.timeout_s * 1000;
        Driver {
            identity: self.found.identity.clone(),
            device: self.path.clone(),
            timeout_ms,
            expiry_ms: self.found.profile.expiry_ms(timeout_ms),
        }
    }

    /// The configured timeout. The device may expire that early, whatever its worst case is.
    pub(crate) fn timeout_ms(&self) -> Option<u32> {
        self.times.map(|times| times.timeout_s * 1000)
    }

    /// The weaknesses of a configured device.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let Some(Times { pretimeout_s, .. }) = self.times else {
            return Vec::new();
        };
        let early =
            (pretimeout_s > 0).then(|| pretimeout_warning(&self.found.identity, pretimeout_s));
        Vec::from_iter(self.found.profile.warning().into_iter().chain(early))
    }

    pub(crate) fn feed(&mut self) -> io::Result<()> {
        match &mut self.handle {
            Handle::Kernel(watchdog) => Ok(watchdog.keep_alive()?),
            Handle::Simulated(file) => file.write_all(b"."),
        }
    }

    /// Stops the device, or returns it if it cannot be stopped and must still be fed.
    pub(crate) fn stop(mut self) -> Option<Self> {
        let result = match &mut self.handle {
            Handle::Kernel(watchdog) if self.found.nowayout => {
                let _ = watchdog.set_timeout(IDLE_TIMEOUT_S);
                self.times = None;
                return Some(self);
            }
            Handle::Kernel(watchdog) => watchdog.magic_close(),
            Handle::Simulated(file) => file.write_all(b"V"),
        };
        // Even a failed write may have made the next close stop the device, so never reuse it.
        if let Err(error) = result {
            tracing::error!(%error, "cannot stop the watchdog; it may reset this node");
        }
        None
    }
}

/// What a driver reports about itself.
struct Properties {
    survives_close: bool,
    resets: bool,
}

impl Properties {
    fn check(&self) -> Result<()> {
        ensure!(
            self.survives_close,
            "the driver stops when it is closed, so a crash of this daemon would prevent the \
             reset; load it with nowayout=1, or use another device"
        );
        ensure!(
            self.resets,
            "the device only raises an alarm; use one that resets the machine"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_driver_that_may_not_reset_is_refused() {
        for (survives_close, resets, message) in [
            (false, true, "stops when it is closed"),
            (true, false, "only raises an alarm"),
        ] {
            let properties = Properties {
                survives_close,
                resets,
            };
            let error = properties.check().unwrap_err().to_string();
            assert!(error.contains(message), "{error}");
        }
    }
}

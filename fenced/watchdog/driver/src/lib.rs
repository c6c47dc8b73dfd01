// SPDX-License-Identifier: GPL-2.0-only
//! Finds a watchdog device and judges its driver. Opens no watchdog, because that would start it.
//!
//! [`Host`] reads sysfs, `profile` has what is known about each driver, and `parameters` finds the
//! module parameters that sysfs hides.

mod parameters;
mod profile;

use std::fs;
use std::path::Path;
use std::path::PathBuf;

pub use profile::Profile;
pub use profile::pretimeout_warning;

/// The number of devices that the kernel's watchdog core supports.
const DEVICES_MAX: u8 = 32;

/// Why a device cannot be used for fencing.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The path leads to something else.
    #[error("{0} is not a watchdog device; use /dev/watchdog or /dev/watchdogN")]
    NotAWatchdog(PathBuf),
    /// The device is missing, or its driver bypasses the watchdog core, as `ipmi_watchdog` does.
    #[error(
        "{wanted}: no such device in /sys/class/watchdog, which has {present}; load its driver, or \
         select another device"
    )]
    Missing {
        /// The path or the identity.
        wanted: String,
        /// The devices that exist.
        present: String,
    },
    /// A module parameter keeps the driver from resetting the machine.
    #[error(
        "{module} is loaded with {parameter}={value}, so it may never reset this node; load it \
         without that parameter, or select another device"
    )]
    NeverResets {
        /// The driver's module.
        module: &'static str,
        /// The parameter's name.
        parameter: &'static str,
        /// Its value.
        value: String,
    },
}

/// A device of the kernel's watchdog core.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// The N of `/dev/watchdogN`.
    pub index: u8,
    /// The name that the driver reports, such as `iTCO_wdt`.
    pub identity: String,
    /// Whether the device cannot be stopped once it runs.
    pub nowayout: bool,
    /// What is known about the driver.
    pub profile: Profile,
}

impl Found {
    /// The device file.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        format!("/dev/watchdog{}", self.index).into()
    }
}

/// The machine whose devices are examined.
#[derive(Debug)]
pub struct Host {
    root: PathBuf,
}

impl Host {
    /// This machine.
    #[must_use]
    pub fn local() -> Self {
        Self { root: "/".into() }
    }

    /// The first device with this identity, or without an identity the device at `path`.
    ///
    /// # Errors
    /// Any [`Error`].
    pub fn select(&self, path: &Path, identity: Option<&str>) -> Result<Found, Error> {
        let found = match identity {
            Some(identity) => self.devices().find(|it| it.identity == identity),
            None => self.device(index(path)?),
        };
        let found = found.ok_or_else(|| Error::Missing {
            wanted: identity.map_or_else(|| path.display().to_string(), |it| format!("{it:?}")),
            present: self.list(),
        })?;
        for mode in found.profile.modes() {
            let value = parameters::value(&self.root, mode.module, mode.parameter);
            if let Some(value) = value.filter(|value| !(mode.resets)(value)) {
                return Err(Error::NeverResets {
                    module: mode.module,
                    parameter: mode.parameter,
                    value,
                });
            }
        }
        Ok(found)
    }

    /// Whether a holder could open the device. A simulated one is an ordinary file.
    ///
    /// # Errors
    /// Any [`Error`].
    pub fn check(&self, path: &Path, identity: Option<&str>) -> Result<(), Error> {
        match self.select(path, identity) {
            Err(Error::NotAWatchdog(_)) if path.is_file() => Ok(()),
            result => result.map(drop),
        }
    }

    fn devices(&self) -> impl Iterator<Item = Found> {
        (0..DEVICES_MAX).filter_map(|index| self.device(index))
    }

    fn device(&self, index: u8) -> Option<Found> {
        let class = self.root.join("sys/class/watchdog");
        let read = |name| {
            let text = fs::read_to_string(class.join(format!("watchdog{index}/{name}")));
            text.ok().map(|text| text.trim().to_owned())
        };
        let identity = read("identity")?;
        // Older kernels lack this attribute.
        let version = read("fw_version").and_then(|it| it.parse().ok());
        Some(Found {
            index,
            nowayout: read("nowayout")? == "1",
            profile: Profile::of(&identity, version),
            identity,
        })
    }

    fn list(&self) -> String {
        let describe = |it: Found| format!("watchdog{} {:?}", it.index, it.identity);
        let all = Vec::from_iter(self.devices().map(describe));
        if all.is_empty() {
            return "none".to_owned();
        }
        all.join(", ")
    }
}

/// The number of the device at a path, which can be a symbolic link.
fn index(path: &Path) -> Result<u8, Error> {
    let target = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let name = target.to_str();
    match name.and_then(|it| it.strip_prefix("/dev/watchdog")) {
        Some("") => Some(0),
        suffix => suffix.and_then(|it| it.parse().ok()),
    }
    .ok_or_else(|| Error::NotAWatchdog(path.to_owned()))
}

#[cfg(test)]
mod tests;

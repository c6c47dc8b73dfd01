// SPDX-License-Identifier: GPL-2.0-only
//! The identity that distinguishes this incarnation of the daemon from every other one.

use std::fs::File;
use std::io;
use std::io::Read;
use std::path::PathBuf;
use std::time::SystemTime;
use std::time::UNIX_EPOCH;

use cmand_core::BootId;
use cmand_core::Incarnation;

use crate::error::Error;

/// Where the kernel tells which boot this is.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Bits of an incarnation that are random; the others are the time, so that a
/// reader of logs sees which incarnation is the later one.
const RANDOM_BITS: u32 = 20;

/// The identity that distinguishes this incarnation from every other one.
#[derive(Debug)]
pub(crate) struct Identity {
    pub(crate) incarnation: Incarnation,
    pub(crate) boot: BootId,
    pub(crate) seed: u64,
}

impl Identity {
    /// A new incarnation in the given boot, by default the kernel's.
    pub(crate) fn new(boot: Option<BootId>) -> Result<Self, Error> {
        let mut random = [0; 16];
        File::open("/dev/urandom")
            .and_then(|mut file| file.read_exact(&mut random))
            .map_err(unreadable("/dev/urandom"))?;
        let random = u128::from_le_bytes(random);
        let since = SystemTime::now().duration_since(UNIX_EPOCH);
        let ms = since.map_or(0, |since| since.as_millis() as u64);
        Ok(Self {
            incarnation: Incarnation(
                (ms << RANDOM_BITS) | (random as u64 & ((1 << RANDOM_BITS) - 1)),
            ),
            boot: boot.map_or_else(kernel_boot, Ok)?,
            seed: (random >> 64) as u64,
        })
    }
}

fn kernel_boot() -> Result<BootId, Error> {
    std::fs::read_to_string(BOOT_ID)
        .and_then(|text| text.trim().parse().map_err(io::Error::other))
        .map_err(unreadable(BOOT_ID))
}

fn unreadable(path: &str) -> impl FnOnce(io::Error) -> Error {
    let path = PathBuf::from(path);
    move |source| Error::File {
        what: "cannot read",
        path,
        source,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_incarnations_differ_on_one_boot() {
        let (a, b) = (Identity::new(None).unwrap(), Identity::new(None).unwrap());
        assert_ne!((a.incarnation, a.seed), (b.incarnation, b.seed));
        assert_eq!(a.boot, b.boot);
    }

    #[test]
    fn a_given_boot_id_replaces_that_of_the_kernel() {
        let boot = BootId([7; 16]);
        assert_eq!(Identity::new(Some(boot)).unwrap().boot, boot);
    }
}

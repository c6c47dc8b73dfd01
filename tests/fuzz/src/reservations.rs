// SPDX-License-Identifier: GPL-2.0-only
//! A target's replies with its reservation keys, in SCSI and NVMe.

use storage_io::nvme;
use storage_io::scsi;

/// One reply.
///
/// # Panics
/// A fault was found.
pub fn run(data: &[u8]) {
    for state in [
        scsi::decode(data, data, data),
        nvme::decode(data, true),
        nvme::decode(data, false),
    ]
    .into_iter()
    .flatten()
    {
        assert!(8 * state.keys.len() < data.len());
        let is_exclusive = state.reserved.is_some_and(|it| !it.is_shared());
        assert!(
            !(is_exclusive && crate::is_planted()),
            "planted: an exclusive reservation"
        );
    }
}

/// A shared reservation with one key, and lists without keys.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let mut report = vec![0; 128];
    (report[4], report[5]) = (5, 1);
    vec![report, vec![0; 24], vec![0; 64]]
}

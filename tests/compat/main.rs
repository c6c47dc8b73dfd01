// SPDX-License-Identifier: GPL-2.0-only
//! Checks the promises of `docs/compatibility.md` against recorded fixtures.
//!
//! `fixtures/RELEASE` never changes. The stored files of all [`RELEASES`] must open, and a module
//! `vRELEASE` checks those that are new in one. Interfaces and messages are checked for [`LAST`].
#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod device;
mod interface;
mod json;
mod messages;
mod node;
mod stand_in;
mod stored;
mod unusable;
mod v0_1_0;
mod v0_2_0;
mod v0_3_0;
mod v0_4_0;
mod v0_5_0;

use std::path::Path;
use std::path::PathBuf;

/// The release from which a cluster can be upgraded.
const LAST: &str = "0.5.0";

/// All releases, oldest first.
const RELEASES: [&str; 5] = ["0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0"];

/// Their two-node clusters with a witness and a poison-pill disk.
const PAIRS: [&str; 4] = [v0_2_0::PAIR, v0_3_0::PAIR, v0_4_0::PAIR, v0_5_0::PAIR];

/// Their four-node clusters of which one half has failed.
const HALVES: [&str; 3] = [v0_3_0::HALF, v0_4_0::HALF, v0_5_0::HALF];

fn fixture(release: &str, name: &str) -> PathBuf {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures");
    fixtures.join(release).join(name)
}

fn read(path: impl AsRef<Path>) -> String {
    let path = path.as_ref();
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn unhex(hex: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    (0..hex.len()).step_by(2).map(byte).collect()
}

/// The lines of a fixture. An empty one would let its test pass without checking anything.
fn lines(release: &str, name: &str) -> Vec<String> {
    let text = read(fixture(release, name));
    assert!(!text.is_empty(), "{release}: {name} is empty");
    text.lines().map(str::to_owned).collect()
}

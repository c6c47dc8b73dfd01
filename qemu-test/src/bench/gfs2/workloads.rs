// SPDX-License-Identifier: GPL-2.0-only
//! The workloads of a file system bench, in the order of a run, and their figures.

use crate::bench::figure::Figure;

/// What runs in one pass.
#[derive(Clone, Copy, Debug)]
pub(super) enum Work {
    /// `fsload` on the first node: its verb, tree and file size.
    One(&'static str, &'static str, u32),
    /// The same on two nodes. The figure is the mean of their rates.
    Both(&'static str, &'static str, u32),
    /// Four processes on the first node create empty files, each in its own tree. The figure is the
    /// sum of their rates.
    Parallel,
    /// The first node stats files that the second has just written.
    Held,
    /// A command on the source tree. The figure is files per second.
    Program(&'static str),
}

/// A workload with the names of its figures.
#[derive(Clone, Copy, Debug)]
pub(super) struct Workload {
    pub(super) name: &'static str,
    pub(super) work: Work,
    /// The duration of `fsload`. Passes with many wrong guesses outlast their expiry.
    pub(super) seconds: u32,
    /// Whether it should gain nothing from read-ahead. It is then compared with read-ahead turned
    /// off, and otherwise with the ceiling.
    pub(super) is_adverse: bool,
    /// The rate in that comparison.
    pub(super) reference: &'static str,
    /// The DLM traffic of all nodes for each operation.
    pub(super) bytes: &'static str,
    /// The same in the comparison.
    pub(super) reference_bytes: &'static str,
}

macro_rules! workload {
    (gains $name:literal, $work:expr, $seconds:literal) => {
        workload!($name, $work, $seconds, false, ", ceiling")
    };
    (adverse $name:literal, $work:expr) => {
        workload!($name, $work, 5, true, ", off")
    };
    ($name:literal, $work:expr, $seconds:literal, $is_adverse:literal, $reference:literal) => {
        Workload {
            name: $name,
            work: $work,
            seconds: $seconds,
            is_adverse: $is_adverse,
            reference: concat!($name, $reference),
            bytes: concat!($name, ", sent"),
            reference_bytes: concat!($name, $reference, ", sent"),
        }
    };
}

/// The tree of empty files that exists before the first pass.
pub(super) const OLD: &str = "old";

/// Where the first node has the archive of the source tree.
pub(super) const ARCHIVE: &str = "/dev/disk/by-id/shared2";

pub(super) const ALL: [Workload; 16] = [
    workload!(gains "create", Work::One("create", "empty", 0), 4),
    workload!(gains "stat", Work::One("stat", OLD, 0), 4),
    workload!(adverse "sparse stat", Work::One("sparse", OLD, 0)),
    workload!(adverse "random stat", Work::One("random", OLD, 0)),
    workload!(gains "create 10 kB", Work::One("create", "small", 10_000), 15),
    workload!(gains "stat 10 kB", Work::One("stat", "small", 0), 15),
    workload!(adverse "create 256 kB", Work::One("create", "large", 262_144)),
    workload!(gains "tar x", Work::Program("mkdir tree && tar -xf $ARCHIVE -C tree"), 0),
    workload!(gains "find -ls", Work::Program("find tree -ls >/dev/null"), 0),
    // tar would not read the files for /dev/null.
    workload!(gains "tar c", Work::Program("tar -cf /dev/zero tree"), 0),
    workload!(gains "create, two nodes", Work::Both("share", "both", 0), 4),
    workload!(adverse "stat of held files", Work::Held),
    workload!(adverse "append, two nodes", Work::Both("append", "log", 100)),
    workload!(gains "rm -r", Work::Program("rm -r tree"), 0),
    workload!(gains "unlink", Work::One("unlink", OLD, 0), 4),
    // Last, because it fragments the free space.
    workload!(gains "create, four processes", Work::Parallel, 4),
];

/// The network's round-trip time, by `ping`.
pub(super) const ROUND_TRIP: &str = "round trip";

pub(in crate::bench) const FIGURES: &[Figure] = &{
    let mut figures = [Figure::cost(ROUND_TRIP, "ms"); 1 + 4 * ALL.len()];
    let mut at = 0;
    while at < ALL.len() {
        let (workload, rates, bytes) = (&ALL[at], 1 + 2 * at, 1 + 2 * (ALL.len() + at));
        figures[rates] = Figure::rate(workload.name, "1/s");
        figures[rates + 1] = Figure::rate(workload.reference, "1/s").without_peer();
        figures[bytes] = Figure::cost(workload.bytes, "B/op");
        figures[bytes + 1] = Figure::cost(workload.reference_bytes, "B/op").without_peer();
        at += 1;
    }
    figures
};

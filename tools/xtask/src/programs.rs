// SPDX-License-Identifier: GPL-2.0-only
//! The programs that test nodes run.

/// Our programs. Each of [`PRODUCT`] has a package of its name, and the rest are in the package
/// `guest-programs`.
pub(crate) const PROGRAMS: [&str; 18] = [
    "cmand",
    "fenced",
    "dlm_controld",
    "fence_vm",
    "cman_tool",
    "dlm_tool",
    "fence_tool",
    "groupd",
    "fenced-watchdog",
    "witnessd",
    "fence_conclave",
    "conclave-exporter",
    "conclave-local",
    "dlm-steer",
    "dlm-forge",
    "group-load",
    "lock-pairs",
    "lock-load",
];

/// The programs that users get.
pub(crate) const PRODUCT: &[&str] = PROGRAMS.split_at(13).0;

// SPDX-License-Identifier: GPL-2.0-only
//! The locks of user-space programs.

pub(super) mod cluster;
pub(super) mod local;

use super::figure::Figure;
use super::figure::Of;

/// The peer of the library's local figures is libdlm on the in-tree module.
pub(super) const FIGURES: &[Figure] = &[
    Figure::cost("libdlm lock+unlock instructions", "instr").with_bar(Of::Ratio, 0.8),
    Figure::cost("library lock+unlock instructions", "instr").with_bar(Of::Ratio, 0.55),
    Figure::cost("4 empty system calls instructions", "instr"),
    Figure::cost("libdlm lock+unlock", "µs").with_bar(Of::Ratio, 0.8),
    Figure::cost("library lock+unlock", "µs").with_bar(Of::Ratio, 0.6),
    Figure::cost("4 empty system calls", "µs"),
    Figure::rate("hand-overs (etcd)", "1/s").with_bar(Of::Ratio, 10.0),
    Figure::rate("hand-overs with tokens (etcd)", "1/s"),
    Figure::rate("hand-overs (etcd uncontended)", "1/s"),
    Figure::cost("holder dies (etcd)", "s").with_bar(Of::Ratio, 0.25),
    Figure::cost("holder paused (etcd)", "writes").with_bar(Of::Ours, 0.0),
];

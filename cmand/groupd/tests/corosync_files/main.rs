// SPDX-License-Identifier: GPL-2.0-only
//! A cluster that follows corosync's files.

#![cfg(test)]

mod edits;
mod migration;
mod node;
mod release_0_3_0;
mod with_fenced;

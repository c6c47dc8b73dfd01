// SPDX-License-Identifier: GPL-2.0-only
//! `fence_tool` as its users run it, beside mock daemons.

#![cfg(test)]

mod heard;
mod json;
mod silent;
mod troubles;
mod usage;
mod waits;

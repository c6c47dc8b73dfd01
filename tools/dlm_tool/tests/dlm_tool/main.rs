// SPDX-License-Identifier: GPL-2.0-only
//! `dlm_tool` as its users run it, beside mock daemons.

#![cfg(test)]

mod json;
mod silent;
mod usage;

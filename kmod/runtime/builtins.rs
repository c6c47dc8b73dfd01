// SPDX-License-Identifier: GPL-2.0-only
//! rustc requires this crate. It is empty, so modpost rejects floats and 128-bit division.

#![allow(internal_features)]
#![feature(compiler_builtins)]
#![compiler_builtins]
#![no_builtins]
#![no_std]

// SPDX-License-Identifier: GPL-2.0-only
//! libFuzzer's entry to `fuzz::groupd_wire`.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzz::groupd_wire::run(data));

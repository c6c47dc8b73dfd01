// SPDX-License-Identifier: GPL-2.0-only
//! libFuzzer's entry to `fuzz::pill_disk`.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzz::pill_disk::run(data));

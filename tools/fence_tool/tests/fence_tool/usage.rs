// SPDX-License-Identifier: GPL-2.0-only
//! Help and usage errors, as a file under review.

use cluster_cli::testing::usage;

#[test]
fn help_and_usage_errors_are_as_reviewed() {
    usage::check(env!("CARGO_BIN_EXE_fence_tool"));
}

#[test]
fn an_answer_that_cannot_be_written_is_no_panic() {
    usage::check_outputs(env!("CARGO_BIN_EXE_fence_tool"));
}

// SPDX-License-Identifier: GPL-2.0-only
//! The JSON of commands whose answer is made where it is printed, as files under review.

use cluster_cli::testing::json;
use fenced_client::Reply;
use fenced_client::Request;

#[tokio::test]
async fn the_log_is_as_under_review() {
    let say = |_: Request| Reply::Dump("must be fenced node=2\nfenced node=2\n".to_owned());
    let (place, program) = (json::Place::new("json"), env!("CARGO_BIN_EXE_fence_tool"));
    place.check(program, ("dump", &[]), say).await;
}

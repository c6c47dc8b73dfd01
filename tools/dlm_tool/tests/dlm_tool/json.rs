// SPDX-License-Identifier: GPL-2.0-only
//! The JSON of commands whose answer is made where it is printed, as files under review.

use cluster_cli::testing::json;
use dlm_controld_client::Reply;
use dlm_controld_client::Request;

#[tokio::test]
async fn the_logs_are_as_under_review() {
    let (place, program) = (json::Place::new("json"), env!("CARGO_BIN_EXE_dlm_tool"));
    for verb in ["dump", "log_plock"] {
        let say = |request: Request| Reply::Dump(format!("first line\nasked: {request:?}\n"));
        place.check(program, (verb, &[]), say).await;
    }
}

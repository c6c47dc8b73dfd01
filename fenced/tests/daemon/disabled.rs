// SPDX-License-Identifier: GPL-2.0-only
//! A configuration for a cluster without fenced.

use fenced_client::Request;

use crate::lab::Lab;
use crate::lab::fenced_command;
use crate::lab::place;
use crate::lab::reconfigure;

#[tokio::test]
async fn fenced_neither_accepts_it_nor_starts_with_it() {
    let dir = place();
    let lab = Lab::begin(&dir).await;
    reconfigure(&dir, "clean_start = true", "enabled = false");
    let text = std::fs::read_to_string(dir.join("cluster.toml")).unwrap();
    let reply = lab.answer(Request::Validate { text }).await;
    assert!(format!("{reply:?}").contains("but fenced is running"));
    let output = fenced_command(&dir, "n1").output().await.unwrap();
    assert_eq!(output.status.code(), Some(3));
    assert!(String::from_utf8_lossy(&output.stderr).contains("`enabled = false` in [fence]"));
}

// SPDX-License-Identifier: GPL-2.0-only
//! Runs the exporter on a node, and relays it to the host's loopback.
//!
//! The nodes' network has no route to the host, so each request goes through the control channel.

use std::net::SocketAddr;

use anyhow::Result;
use anyhow::ensure;
use tokio::io::AsyncBufReadExt;
use tokio::io::AsyncReadExt;
use tokio::io::AsyncWriteExt;
use tokio::io::BufReader;
use tokio::net::TcpListener;
use tokio::net::TcpStream;

use crate::node::Node;
use crate::stack::BIN;
use crate::stack::STEP_LIMIT;

/// Sends `$0` to the node's exporter, and prints the response.
const EXCHANGE: &str = r#"exec 3<>/dev/tcp/127.0.0.1/5407 && printf %s "$0" >&3 && exec cat <&3"#;

const HEAD_LIMIT: u64 = 16 * 1024;

/// Starts an unprivileged exporter, which runs until the node is reset. Returns the host's address.
pub(crate) async fn start(node: &Node) -> Result<SocketAddr> {
    let program = format!("{BIN}/conclave-exporter");
    let argv = [
        "setpriv",
        "--reuid=65534",
        "--regid=65534",
        "--clear-groups",
        &program,
    ];
    let exporter = node.spawn_argv("exporter", &argv)?;
    exporter
        .wait_for_line(STEP_LIMIT, |line| line.contains("listening"))
        .await?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let (address, node) = (listener.local_addr()?, node.clone());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(tokio::time::timeout(
                STEP_LIMIT,
                relay(node.clone(), stream),
            ));
        }
    });
    Ok(address)
}

async fn relay(node: Node, mut stream: TcpStream) -> Result<()> {
    let (mut reader, mut head) = (BufReader::new(&mut stream).take(HEAD_LIMIT), String::new());
    while !head.ends_with("\r\n\r\n") {
        ensure!(reader.read_line(&mut head).await? > 0, "incomplete request");
    }
    let response = node.exec(&["bash", "-c", EXCHANGE, &head]).await?;
    Ok(stream.write_all(&response.stdout).await?)
}

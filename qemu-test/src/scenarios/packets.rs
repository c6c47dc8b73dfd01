// SPDX-License-Identifier: GPL-2.0-only
//! The size and the DSCP of the packets between nodes.
//!
//! The switch drops every frame that is longer than cmand's, as one without jumbo frames does
//! between hosts that have them. A recovery then sends bursts of lock messages.

use std::time::Duration;

use anyhow::Result;

use super::lock_client::Client;
use crate::scenario::Ctx;
use crate::scenario::Expect;
use crate::scenario::Scenario;
use crate::spec::ClusterSpec;
use crate::spec::Kind;
use crate::stack::Module;
use crate::stack::STEP_LIMIT;
use crate::stack::Stack;
use crate::switch::Link;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "packets",
    about: "the DLM's packets are no longer than cmand's, and both have the configured DSCP",
    rungs: &[Kind::Uml, Kind::Qemu],
    limit: Duration::from_secs(300),
    expect: Expect::Success,
    run: |ctx| Box::pin(run(ctx)),
};

/// A datagram of 1400 bytes with the headers of UDP, IPv4 and Ethernet.
const LONGEST_FRAME: usize = 1442;

/// The names of so many resources fill several packets.
const LOCKS: u32 = 200;

/// Prints the protocol and the DSCP of each packet that arrives.
const SNIFF: &str = "import select, socket
sockets = [socket.socket(socket.AF_INET, socket.SOCK_RAW, protocol) for protocol in (6, 17)]
while True:
    for ready in select.select(sockets, [], [])[0]:
        print({6: 'tcp', 17: 'udp'}[ready.proto], ready.recv(20)[1] >> 2, flush=True)";

async fn run(ctx: Ctx) -> Result<()> {
    let spec = ClusterSpec::new(ctx.kind(), 2).with_image();
    let cluster = ctx.boot(&spec).await?;
    for (from, to) in [(1, 2), (2, 1)] {
        let link = Link {
            longest: Some(LONGEST_FRAME),
            ..Link::default()
        };
        cluster.switch().set_link(from, to, link);
    }
    let stack = Stack::new(&cluster, |_| Module::Ours).with_cluster("dscp = 46");
    ctx.timed("view", stack.start()).await?;

    let holder = Client::start(cluster.node(1))?;
    holder.create("work").await?;
    for lock in 0..LOCKS {
        holder.say(&format!("lock l{lock} {lock:060} EX")).await?;
        holder.expect(&format!("ast l{lock} status=0")).await?;
    }
    let joiner = Client::start(cluster.node(2))?;
    ctx.timed("recovery", joiner.create("work")).await?;

    for node in cluster.nodes() {
        let sniffer = node.spawn_argv("sniffer", &["python3", "-c", SNIFF])?;
        sniffer
            .wait_for_line(STEP_LIMIT, |line| line == "udp 46")
            .await?;
        let lock = node.id();
        joiner.say(&format!("lock a{lock} {lock:060} NL")).await?;
        sniffer
            .wait_for_line(STEP_LIMIT, |line| line == "tcp 46")
            .await?;
    }
    Ok(())
}

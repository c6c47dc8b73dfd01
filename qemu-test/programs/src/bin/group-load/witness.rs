// SPDX-License-Identifier: GPL-2.0-only
//! Plays two idle nodes for each cluster of a witness on this machine, with cmand's own client.

use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use cluster_rt::config::WITNESS_PORT;
use cluster_rt::key::random;
use witness_core::Client;
use witness_core::Enrolment;
use witness_core::Instant;
use witness_core::wire::DATAGRAM_LIMIT;
use witness_core::wire::Nonces;

/// Nodes start this far apart, so that each ping wakes the witness separately.
const STAGGER_MS: u64 = 30;

/// Pings for so many seconds, and returns the number of replies. Every ping must get one.
pub(crate) fn idle(seconds: u32) -> Result<String> {
    let mut nodes = Vec::new();
    for line in std::io::stdin().lines() {
        let enrolment = Enrolment::from_token(&line?).context("not a token")?;
        for _ in 0..2 {
            let mut node = Client::new(enrolment.id, enrolment.key.clone(), Nonces::new(random()?));
            node.ping(Instant(nodes.len() as u64 * STAGGER_MS));
            nodes.push(node);
        }
    }
    let socket = cluster_rt::udp::connect(([127, 0, 0, 1], WITNESS_PORT).into())?;
    socket.set_read_timeout(Some(Duration::from_secs(60)))?;
    let (began, mut buffer, mut replies) = (std::time::Instant::now(), [0; DATAGRAM_LIMIT], 0);
    while began.elapsed().as_secs() < seconds.into() {
        let node = nodes
            .iter_mut()
            .min_by_key(|node| node.next_timeout())
            .context("no tokens")?;
        let due = node.next_timeout();
        std::thread::sleep(Duration::from_millis(due.0).saturating_sub(began.elapsed()));
        socket.send(node.handle_timeout(due).context("no ping is due")?)?;
        let length = socket.recv(&mut buffer)?;
        let outcome = node.handle_datagram(due, &buffer[..length]);
        outcome.with_context(|| format!("the witness {}", node.health()))?;
        replies += 1;
    }
    Ok(replies.to_string())
}

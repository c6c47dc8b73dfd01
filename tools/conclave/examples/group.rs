// SPDX-License-Identifier: MIT OR Apache-2.0
//! Joins a process group, greets each new member, and prints what the group delivers.

#![expect(clippy::print_stdout, reason = "an example")]

use anyhow::Context;
use conclave::group::Delivery;
use conclave::group::Group;

fn main() -> anyhow::Result<()> {
    let name = std::env::args().nth(1).context("usage: group NAME")?;
    let mut group = Group::join(name, None)?;
    loop {
        match group.receive(None)? {
            Delivery::Joined { member, members } => {
                println!("{member} joined; members: {}", members.len());
                group.send(format!("hello, {member}").as_bytes(), None)?;
            }
            Delivery::Departed { member, how } => println!("{member}: {how:?}"),
            Delivery::Message { from, payload } => println!("{from}: {}", payload.escape_ascii()),
        }
    }
}

// SPDX-License-Identifier: MIT OR Apache-2.0
//! Sets or removes entries of a checkpoint, and prints all of them.

#![expect(clippy::print_stdout, reason = "an example")]

use anyhow::Context;
use conclave::group::Checkpoint;

fn main() -> anyhow::Result<()> {
    let mut arguments = std::env::args().skip(1);
    let usage = "usage: checkpoint NAME [KEY=VALUE | KEY]...";
    let mut checkpoint = Checkpoint::join(arguments.next().context(usage)?, None)?;
    for change in arguments {
        match change.split_once('=') {
            Some((key, value)) => checkpoint.set(key, value.as_bytes(), None)?,
            None => checkpoint.remove(&change, None)?,
        }
    }
    for (key, value) in checkpoint.read(None)? {
        println!("{key}={}", value.escape_ascii());
    }
    Ok(())
}

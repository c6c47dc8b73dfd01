// SPDX-License-Identifier: MIT OR Apache-2.0
//! Waits until SIZE processes have reached a barrier.

#![expect(clippy::print_stdout, reason = "an example")]

use conclave::group::Barrier;
use conclave::group::Membership;

fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [name, size] = &arguments[..] else {
        anyhow::bail!("usage: barrier NAME SIZE");
    };
    // An early return must not leave the others waiting.
    let mut barrier = Barrier::join(name, size.parse()?, None)?.fail_on_drop();
    println!("joined");
    println!("passed round {}", barrier.wait(None)?);
    barrier.leave();
    Ok(())
}

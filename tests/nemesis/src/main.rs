// SPDX-License-Identifier: GPL-2.0-only
//! Runs the real daemons in namespaces under seeded faults, and checks from outside that
//!
//! 1. the cluster is whole again after the faults, without an operator;
//! 2. a single fault neither stops the other nodes nor gets one of them reset;
//! 3. fencing tokens only grow.
//!
//! There is no kernel module. A seed fixes the cluster and the faults, but not their timing.

mod cluster;
mod faults;
mod machine;
mod network;
mod shape;
mod switch;

use std::os::unix::process::CommandExt;

use clap::Parser;

/// Run the daemons under random faults.
#[derive(Debug, Parser)]
struct Arguments {
    /// Selects the faults. Any 32 consecutive seeds cover all kinds of cluster.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of rounds of faults and recovery.
    #[arg(long, default_value_t = 10)]
    rounds: u32,
    #[arg(long, hide = true)]
    inside: bool,
}

#[expect(clippy::print_stdout, reason = "the result is the output")]
fn main() -> std::io::Result<()> {
    let Arguments {
        seed,
        rounds,
        inside,
    } = Arguments::parse();
    if !inside {
        // No process outlives these namespaces, and no packet leaves them.
        let mut again = lab::unshare("-mnpf --kill-child --mount-proc");
        again
            .arg(std::env::current_exe()?)
            .args(std::env::args_os().skip(1));
        return Err(again.arg("--inside").exec());
    }
    let (shape, mut random) = (shape::Shape::of(seed), fastrand::Rng::with_seed(seed));
    println!("seed {seed}: {shape:?}");
    let mut cluster = cluster::Cluster::new(shape, seed);
    cluster.recover();
    for number in 1..=rounds {
        let round = faults::Round::draw(shape, &mut random);
        println!("round {number}: {round:?}");
        round.run(&mut cluster);
    }
    println!("seed {seed}: {rounds} rounds good");
    Ok(())
}

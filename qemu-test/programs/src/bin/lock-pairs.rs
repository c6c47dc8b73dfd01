// SPDX-License-Identifier: GPL-2.0-only
//! The loop of `tests/clients/lockpairs.c`, through the `conclave` library.

use std::io::Write;
use std::time::Instant;

use anyhow::Result;
use anyhow::bail;
use conclave::Lockspace;
use conclave::Mode;

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().collect();
    let [_, lockspace, rounds, pairs] = &args[..] else {
        bail!("usage: lock-pairs LOCKSPACE ROUNDS PAIRS");
    };
    let (rounds, pairs): (u64, u64) = (rounds.parse()?, pairs.parse()?);
    let lockspace = Lockspace::open(lockspace)?;
    for _ in 0..rounds {
        let begin = Instant::now();
        for _ in 0..pairs {
            lockspace.lock("pair", Mode::Exclusive, None)?.unlock()?;
        }
        writeln!(std::io::stdout(), "{}", begin.elapsed().as_nanos())?;
    }
    Ok(())
}

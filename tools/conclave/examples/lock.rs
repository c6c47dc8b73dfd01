// SPDX-License-Identifier: MIT OR Apache-2.0
//! `lock LOCKSPACE NAME` takes an exclusive lock, and holds it until somebody else asks for it.

use std::io::Write;
use std::io::stdout;

use conclave::Lockspace;
use conclave::Mode;

fn main() -> anyhow::Result<()> {
    let [_, lockspace, name] = &std::env::args().collect::<Vec<_>>()[..] else {
        anyhow::bail!("usage: lock LOCKSPACE NAME");
    };
    let mut guard = Lockspace::open(lockspace)?.lock(name, Mode::Exclusive, None)?;
    writeln!(stdout(), "locked with token {}", guard.token(None)?)?;
    let wanted = guard.wait_contended(None)?;
    writeln!(stdout(), "yielding to a request for {wanted:?}")?;
    Ok(())
}

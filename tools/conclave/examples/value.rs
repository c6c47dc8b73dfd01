// SPDX-License-Identifier: MIT OR Apache-2.0
//! `value LOCKSPACE NAME` stores each input line in a value block, and prints the previous value.

use std::io::Write;
use std::io::stdin;
use std::io::stdout;

use conclave::Lockspace;
use conclave::Mode;
use conclave::Options;
use conclave::Value;

fn main() -> anyhow::Result<()> {
    let [_, lockspace, name] = &std::env::args().collect::<Vec<_>>()[..] else {
        anyhow::bail!("usage: value LOCKSPACE NAME");
    };
    // The null lock keeps the value alive between updates.
    let options = Options::new(Mode::Null).with_value();
    let mut guard = Lockspace::open(lockspace)?.lock(name, options, None)?;
    for line in stdin().lines() {
        guard.convert(Mode::Exclusive, None)?;
        let previous = match guard.value()? {
            Value::Valid(bytes) => String::from_utf8_lossy(&bytes).replace('\0', ""),
            Value::Invalid => "(invalid)".into(),
            Value::Empty => "(empty)".into(),
        };
        guard.set_value(line?.as_bytes())?;
        guard.convert(Mode::Null, None)?;
        writeln!(stdout(), "{previous}")?;
    }
    Ok(())
}

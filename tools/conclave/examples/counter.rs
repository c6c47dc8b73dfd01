// SPDX-License-Identifier: MIT OR Apache-2.0
//! `counter LOCKSPACE NAME ROUNDS` has four threads increment a counter in a value block, and
//! prints the highest count. The timeouts are very short on purpose: a timeout that races with a
//! grant loses neither the lock nor the value.

use std::io::Write;
use std::io::stdout;
use std::time::Duration;

use anyhow::Result;
use anyhow::bail;
use conclave::Error;
use conclave::Lockspace;
use conclave::Mode;
use conclave::Options;
use conclave::Value;

fn main() -> Result<()> {
    let [_, lockspace, name, rounds] = &std::env::args().collect::<Vec<_>>()[..] else {
        bail!("usage: counter LOCKSPACE NAME ROUNDS");
    };
    let (lockspace, rounds) = (Lockspace::open(lockspace)?, rounds.parse::<u32>()?);
    let _keeps_value = lockspace.lock(name, Mode::Null, None)?;
    let count = || (0..rounds).try_fold(0, |_, _| increment(&lockspace, name));
    let counts: Result<Vec<u64>> = std::thread::scope(|scope| {
        let threads = [(); 4].map(|()| scope.spawn(count));
        threads
            .into_iter()
            .flat_map(|thread| thread.join())
            .collect()
    });
    Ok(writeln!(
        stdout(),
        "{}",
        counts?.into_iter().fold(0, u64::max)
    )?)
}

fn increment(lockspace: &Lockspace, name: &str) -> Result<u64> {
    let options = Options::new(Mode::Exclusive).with_value();
    let mut timeout = Duration::from_micros(500);
    let mut guard = loop {
        match lockspace.lock(name, options, Some(timeout)) {
            Err(Error::Timeout) => timeout *= 4,
            result => break result?,
        }
    };
    let count = match guard.value()? {
        Value::Valid(bytes) => u64::from_le_bytes(bytes[..8].try_into()?) + 1,
        Value::Empty => 1,
        Value::Invalid => bail!("a writer has crashed, so the count is unknown"),
    };
    guard.set_value(&count.to_le_bytes())?;
    guard.unlock()?;
    Ok(count)
}

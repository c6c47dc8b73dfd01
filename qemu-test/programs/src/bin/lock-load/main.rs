// SPDX-License-Identifier: GPL-2.0-only
//! `lock-load WRITER LOCK COMMAND`: the client of the scenario and the bench `programs`.
//!
//! `WRITER` names this client. `LOCK` is `dlm`, `etcd`, or the token of the caller's lock.
//!
//! | Command | Effect |
//! | --- | --- |
//! | `rate MS`, `token-rate MS` | After a line of input, locks and unlocks; counts hand-overs. |
//! | `once DISK` | Appends a few records to the disk under the lock. |
//! | `repeat DISK` | Does so again and again. |
//! | `hold DISK` | Keeps the lock, and appends until it is told that the lock is lost. |
//! | `hold-blindly DISK` | Ignores that notice, so only fencing stops it. |

mod dlm;
mod etcd;
mod grpc;
mod log;

use std::io;
use std::io::Write;
use std::thread;
use std::time::Duration;
use std::time::Instant;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;

use crate::log::Log;

const USAGE: &str = "usage: lock-load WRITER dlm|etcd|TOKEN COMMAND ARGUMENT";

/// The name of the lock.
const NAME: &str = "disk";

/// The simulated work between the check of the lock and a write.
const WORK: Duration = Duration::from_millis(10);

/// The records of a short hold.
const FEW: u64 = 3;

/// An exclusive lock, as its holder sees it.
struct Held<'a> {
    /// False if this client was also the previous holder.
    is_handed_over: bool,
    token: &'a dyn Fn() -> Result<u64>,
    is_lost: &'a dyn Fn() -> bool,
}

/// A lasting connection to a lock service.
trait Session {
    fn with_lock(&mut self, work: &mut dyn FnMut(Held<'_>) -> Result<()>) -> Result<()>;
}

/// The token of a lock that the caller holds.
struct Inherited(u64);

impl Session for Inherited {
    fn with_lock(&mut self, work: &mut dyn FnMut(Held<'_>) -> Result<()>) -> Result<()> {
        work(Held {
            is_handed_over: false,
            token: &|| Ok(self.0),
            is_lost: &|| false,
        })
    }
}

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().collect();
    let [_, writer, lock, command, argument] = &args[..] else {
        bail!(USAGE);
    };
    let session: &mut dyn Session = match lock.as_str() {
        "dlm" => &mut dlm::Dlm::open(writer)?,
        "etcd" => &mut etcd::Etcd::open()?,
        token => &mut Inherited(token.parse().context(USAGE)?),
    };
    let mut write = |records, is_blind| {
        let mut log = Log::open(argument)?;
        session.with_lock(&mut |held| {
            let token = (held.token)()?;
            writeln!(io::stdout(), "granted {token}")?;
            (0..records).try_for_each(|sequence| {
                ensure!(is_blind || !(held.is_lost)(), "the lock is lost");
                thread::sleep(WORK);
                log.append(&format!("{writer} {token} {sequence}"))
            })
        })
    };
    match command.as_str() {
        "rate" => rate(session, argument.parse()?, false),
        "token-rate" => rate(session, argument.parse()?, true),
        "once" => write(FEW, false),
        "repeat" => loop {
            write(FEW, false)?;
        },
        "hold" => write(u64::MAX, false),
        "hold-blindly" => write(u64::MAX, true),
        _ => bail!(USAGE),
    }
}

fn rate(session: &mut dyn Session, millis: u64, with_tokens: bool) -> Result<()> {
    writeln!(io::stdout(), "ready")?;
    io::stdin().read_line(&mut String::new())?;
    let end = Instant::now() + Duration::from_millis(millis);
    let mut count = 0;
    while Instant::now() < end {
        session.with_lock(&mut |held| {
            count += u64::from(held.is_handed_over);
            with_tokens.then(held.token).transpose().map(drop)
        })?;
    }
    Ok(writeln!(io::stdout(), "hand-overs {count}")?)
}

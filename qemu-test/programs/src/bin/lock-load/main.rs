// SPDX-License-Identifier: GPL-2.0-only
//! `lock-load WRITER LOCK COMMAND DISK`: the client of the scenario `programs`.
//!
//! `WRITER` names this client. `LOCK` is `dlm`, to take the lock through the `conclave` library, or
//! the token of a lock that the caller holds.
//!
//! | Command | Effect |
//! | --- | --- |
//! | `once` | Appends a few records to the disk under the lock. Fails if the lock is lost. |
//! | `repeat` | Does so again and again. |
//! | `hold-blindly` | Keeps appending even if the lock is lost, so only fencing stops it. |

mod log;

use std::io;
use std::io::Write;
use std::thread;
use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use conclave::Lockspace;
use conclave::Mode;
use conclave::Options;

use crate::log::Log;

const USAGE: &str = "usage: lock-load WRITER dlm|TOKEN once|repeat|hold-blindly DISK";

/// The name of the lock.
const NAME: &str = "disk";

/// The simulated work between the check of the lock and a write.
const WORK: Duration = Duration::from_millis(10);

/// The records of a short hold.
const FEW: u64 = 3;

/// An exclusive lock, as its holder sees it.
struct Held<'a> {
    token: u64,
    is_lost: &'a dyn Fn() -> bool,
}

/// Where the exclusive lock comes from.
enum Lock {
    /// This process takes it in the lockspace.
    Own(Lockspace),
    /// The caller holds it, with this token.
    Inherited(u64),
}

impl Lock {
    /// Runs `work` under the lock.
    fn hold(&self, work: impl FnOnce(Held<'_>) -> Result<()>) -> Result<()> {
        match self {
            Lock::Own(lockspace) => {
                let guard = lockspace.lock(NAME, Options::new(Mode::Exclusive), None)?;
                work(Held {
                    token: guard.token(None)?.get(),
                    is_lost: &|| !guard.is_held(),
                })?;
                Ok(guard.unlock()?)
            }
            Lock::Inherited(token) => work(Held {
                token: *token,
                is_lost: &|| false,
            }),
        }
    }
}

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().collect();
    let [_, writer, lock, command, disk] = &args[..] else {
        bail!(USAGE);
    };
    let lock = match lock.as_str() {
        "dlm" => Lock::Own(Lockspace::open("programs")?),
        token => Lock::Inherited(token.parse().context(USAGE)?),
    };
    let write = |records: u64, is_blind: bool| {
        let mut log = Log::open(disk)?;
        lock.hold(|Held { token, is_lost }| {
            writeln!(io::stdout(), "granted {token}")?;
            for sequence in 0..records {
                ensure!(is_blind || !is_lost(), "the lock is lost");
                thread::sleep(WORK);
                log.append(&format!("{writer} {token} {sequence}"))?;
            }
            Ok(())
        })
    };
    match command.as_str() {
        "once" => write(FEW, false),
        "repeat" => loop {
            write(FEW, false)?;
        },
        "hold-blindly" => write(u64::MAX, true),
        _ => bail!(USAGE),
    }
}

// SPDX-License-Identifier: MIT OR Apache-2.0
//! `async_lock LOCKSPACE NAME SECONDS` works under a lock, and stops early if the lock is in doubt.

use std::io::Write;
use std::io::stdout;
use std::time::Duration;

use conclave::Lockspace;
use conclave::Mode;
use tokio::time;

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let [_, lockspace, name, seconds] = &std::env::args().collect::<Vec<_>>()[..] else {
        anyhow::bail!("usage: async_lock LOCKSPACE NAME SECONDS");
    };
    let lockspace = Lockspace::open(lockspace)?;
    // A timeout drops the future, which withdraws the request.
    let request = lockspace.lock_async(name, Mode::Exclusive);
    let guard = time::timeout(Duration::from_secs(60), request).await??;
    writeln!(stdout(), "locked with token {}", guard.token_async().await?)?;
    let work = time::sleep(Duration::from_secs(seconds.parse()?));
    tokio::select! {
        () = work => Ok(guard.unlock_async().await?),
        why = guard.wait_lost_async() => Err(why.into()),
    }
}

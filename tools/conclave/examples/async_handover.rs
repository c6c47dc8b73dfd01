// SPDX-License-Identifier: MIT OR Apache-2.0
//! `async_handover LOCKSPACE NAME` passes a lock, and then a leadership, between two futures.

use std::time::Duration;

use anyhow::ensure;
use conclave::Election;
use conclave::Lockspace;
use conclave::Mode;
use tokio::time::timeout;

const SHORT: Duration = Duration::from_millis(100);

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let [_, lockspace, name] = &std::env::args().collect::<Vec<_>>()[..] else {
        anyhow::bail!("usage: async_handover LOCKSPACE NAME");
    };
    let lockspace = Lockspace::open(lockspace)?;
    let mut first = lockspace.lock_async(name, Mode::Exclusive).await?;
    let give_way = async {
        first.wait_contended_async().await?;
        first.convert_async(Mode::Null).await
    };
    let (second, ()) = tokio::try_join!(lockspace.lock_async(name, Mode::Exclusive), give_way)?;

    // These futures are dropped while they wait, and leave nothing in the queues.
    let conversion = timeout(SHORT, first.convert_async(Mode::Exclusive)).await;
    let request = timeout(SHORT, lockspace.lock_async(name, Mode::Exclusive)).await;
    ensure!(conversion.is_err() && request.is_err());
    second.unlock_async().await?;
    first.unlock_async().await?;
    drop(lockspace.lock_async(name, Mode::Exclusive).await?);

    let election = Election::new(&lockspace, name)?;
    let term = election.campaign("first")?.wait_async().await?;
    let (successor, known) = (election.campaign("second")?, election.leader_async().await?);
    tokio::task::spawn_blocking(|| term.resign()).await??;
    let _term = successor.wait_async().await?;
    let leader = election.wait_changed_async(known.as_ref()).await?;
    ensure!(leader.is_some_and(|it| it.id == "second"));
    Ok(())
}

// SPDX-License-Identifier: MIT OR Apache-2.0
//! `election LOCKSPACE NAME ID [GRACE]` campaigns and then leads. Without an id, it observes.

use std::io::Write;
use std::io::stdout;
use std::time::Duration;

use conclave::Election;
use conclave::Lockspace;

fn main() -> anyhow::Result<()> {
    let [_, lockspace, name, rest @ ..] = &std::env::args().collect::<Vec<_>>()[..] else {
        anyhow::bail!("usage: election LOCKSPACE NAME [ID [GRACE]]");
    };
    // The survivor of two nodes has no quorum until it has fenced its peer.
    let grace = Duration::from_secs(rest.get(1).map_or(Ok(30), |it| it.parse())?);
    let election = Election::new(&Lockspace::open_with_grace(lockspace, grace)?, name)?;
    if let Some(id) = rest.first() {
        let leadership = election.campaign(id)?.wait(None)?;
        match leadership.token() {
            Some(token) => writeln!(stdout(), "leading with token {token}")?,
            None => writeln!(stdout(), "leading")?,
        }
        return leadership
            .wait_lost(None)
            .map_or(Ok(()), |why| Err(why.into()));
    }
    let mut leader = election.leader(None)?;
    loop {
        match &leader {
            Some(leader) => writeln!(stdout(), "leader: {}", leader.id)?,
            None => writeln!(stdout(), "no leader")?,
        }
        leader = election.wait_changed(leader.as_ref(), None)?;
    }
}

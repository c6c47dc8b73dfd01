// SPDX-License-Identifier: MIT OR Apache-2.0
//! Takes part in transactions, and reads each vote, "yes" or "no", from standard input.
//!
//! With a CHANGE, it begins a transaction with the OTHER participants. Kill it at any time and
//! start it again with the same LOG: it learns the outcome.

#![expect(clippy::print_stdout, reason = "an example")]

use std::path::Path;

use conclave::group::Participant;
use conclave::group::Step;

fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [group, name, log, rest @ ..] = &arguments[..] else {
        anyhow::bail!("usage: transaction GROUP NAME LOG [CHANGE OTHER...]");
    };
    let mut participant = Participant::join(group, name, Path::new(log), None)?;
    println!(
        "joined with {} unfinished",
        participant.unfinished().count()
    );
    if let [change, others @ ..] = rest {
        let others: Vec<&str> = others.iter().map(String::as_str).collect();
        participant.begin(&others, change.as_bytes(), None)?;
    }
    loop {
        match participant.receive(None)? {
            Step::Prepare { id, payload } => {
                println!("Prepare {}", payload.escape_ascii());
                let answer = std::io::stdin().lines().next().transpose()?;
                participant.vote(id, answer.as_deref() == Some("yes"), None)?;
                println!("voted");
            }
            Step::Decided {
                id,
                outcome,
                payload,
            } => {
                // Apply a commit here, idempotently: a crash before the finish repeats this step.
                println!("{outcome:?} {}", payload.escape_ascii());
                participant.finish(id, None)?;
            }
        }
    }
}

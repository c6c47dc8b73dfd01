// SPDX-License-Identifier: MIT OR Apache-2.0
//! Takes part in one poll, and reads "yes" or "no" from standard input. A QUESTION opens the poll.

#![expect(clippy::print_stdout, reason = "an example")]

use conclave::group::Poll;
use conclave::group::Vote;

fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [name, question @ ..] = &arguments[..] else {
        anyhow::bail!("usage: vote NAME [QUESTION]");
    };
    let mut vote = Vote::join(name, None)?;
    println!("joined");
    if !question.is_empty() {
        vote.propose(question.join(" ").as_bytes(), None)?;
    }
    loop {
        match vote.receive(None)? {
            Poll::Opened { id, question, .. } => {
                println!("question: {}", question.escape_ascii());
                let answer = std::io::stdin().lines().next().transpose()?;
                vote.cast(id, answer.as_deref() == Some("yes"), None)?;
            }
            Poll::Closed { tally, .. } => {
                let [yes, no, absent] = [tally.yes, tally.no, tally.absent].map(|it| it.len());
                println!("{yes} yes, {no} no, {absent} absent");
                return Ok(());
            }
        }
    }
}

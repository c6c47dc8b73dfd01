// SPDX-License-Identifier: GPL-2.0-only
//! Controls Conclave's `dlm.ko` on a test node in place of the daemons. It reads one command per
//! line, and holds both roles of the netlink family until end of input.
//!
//! ```text
//! cluster NAME NODE INCARNATION ADDRESS       sets the identity of this node
//! node NODE INCARNATION ADDRESS up|down       sets the membership state of a peer
//! forget NODE
//! quorum yes|no
//! stop LOCKSPACE                              returns when the lockspace has stopped
//! change LOCKSPACE                            like stop, but this node remains a member
//! start LOCKSPACE ID NODE,NODE,… [FAILED,…]
//! nodir LOCKSPACE ID NODE,NODE,… [FAILED,…]   like start, but without a resource directory
//! answer LOCKSPACE RESULT                     completes a pending join or leave
//! ```
//!
//! The reply to each command is `done` or `error MESSAGE`. The module's events appear between the
//! replies, as `event join LOCKSPACE`, `event leave LOCKSPACE` and
//! `event recovered LOCKSPACE RESULT MS`. Use it only on test clusters: it makes no safety checks,
//! so commands in the wrong order can break mutual exclusion.

use std::io::BufRead;
use std::io::Write;
use std::os::fd::AsFd;
use std::process::ExitCode;

use anyhow::Context;
use anyhow::Result;
use anyhow::anyhow;
use anyhow::bail;
use dlm_client::Client;
use dlm_client::Event;
use dlm_client::Events;
use dlm_client::Member;
use dlm_client::NodeUpdate;
use dlm_client::Role;
use dlm_client::Start;
use dlm_client::WireKey;
use nix::poll::PollFd;
use nix::poll::PollFlags;
use nix::poll::PollTimeout;
use nix::poll::poll;

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            say(&format!("error {error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<()> {
    let mut events = Events::open()?;
    let mut steer = Steer::new()?;
    std::thread::spawn(move || {
        if let Err(error) = tell(&mut events) {
            say(&format!("error listening: {error:#}"));
        }
    });
    say("ready");
    for line in std::io::stdin().lock().lines() {
        match steer.carry_out(&line.context("reading a line")?) {
            Ok(()) => say("done"),
            Err(error) => say(&format!("error {error:#}")),
        }
    }
    Ok(())
}

/// Prints events for ever.
fn tell(events: &mut Events) -> Result<()> {
    loop {
        poll(
            &mut [PollFd::new(events.as_fd(), PollFlags::POLLIN)],
            PollTimeout::NONE,
        )?;
        while let Some(event) = events.receive()? {
            match event {
                Event::Join { lockspace, .. } => say(&format!("event join {lockspace}")),
                Event::Leave { lockspace, .. } => say(&format!("event leave {lockspace}")),
                Event::Recovered {
                    lockspace,
                    result,
                    milliseconds,
                    ..
                } => say(&format!(
                    "event recovered {lockspace} {result} {milliseconds}"
                )),
                Event::Peer { node, suspicion } => say(&format!("event peer {node} {suspicion}")),
            }
        }
    }
}

fn say(line: &str) {
    // Whoever closed the output does not want to know.
    let _ = writeln!(std::io::stdout().lock(), "{line}");
}

/// The two roles, each bound to its socket.
struct Steer {
    membership: Client,
    lockspaces: Client,
}

impl Steer {
    fn new() -> Result<Self> {
        let mut membership = Client::open()?;
        membership.claim(Role::Membership)?;
        let mut lockspaces = Client::open()?;
        lockspaces.claim(Role::Lockspaces)?;
        Ok(Steer {
            membership,
            lockspaces,
        })
    }

    fn node(
        &mut self,
        node: &str,
        incarnation: &str,
        address: &str,
        state: &str,
        key: Option<WireKey>,
    ) -> Result<()> {
        Ok(self.membership.node_set(&NodeUpdate {
            node: number(node)?,
            incarnation: incarnation.parse().context("the incarnation")?,
            address: address.parse().context("the address")?,
            links: Vec::new(),
            up: choice(state, "up", "down")?,
            key,
            last_word: None,
        })?)
    }

    fn carry_out(&mut self, line: &str) -> Result<()> {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            ["cluster", name, node, incarnation, address] => Ok(self.membership.cluster_set(
                name,
                number(node)?,
                incarnation.parse().context("the incarnation")?,
                address.parse().context("the address")?,
                &[],
            )?),
            ["node", node, incarnation, address, state] => {
                self.node(node, incarnation, address, state, None)
            }
            ["node", node, incarnation, address, state, key] => {
                let bytes = key
                    .as_bytes()
                    .try_into()
                    .context("a key has 32 characters")?;
                self.node(node, incarnation, address, state, Some(WireKey(bytes)))
            }
            ["forget", node] => Ok(self.membership.node_del(number(node)?)?),
            ["quorum", state] => Ok(self.membership.quorum_set(choice(state, "yes", "no")?)?),
            ["stop", name] => Ok(self.lockspaces.lockspace_stop(name, false)?),
            ["change", name] => Ok(self.lockspaces.lockspace_stop(name, true)?),
            ["start" | "nodir", name, id, members, ref rest @ ..] => {
                let nodir = words[0] == "nodir";
                let failed = rest.first().unwrap_or(&"");
                self.start(name, id, members, failed, nodir)
            }
            ["answer", name, result] => {
                let result = result.parse().context("the result")?;
                Ok(self.lockspaces.lockspace_answer(name, result)?)
            }
            _ => bail!("{line:?}: no such command"),
        }
    }

    fn start(
        &mut self,
        name: &str,
        id: &str,
        members: &str,
        failed: &str,
        nodir: bool,
    ) -> Result<()> {
        let weight = 1;
        let members = list(members)?.into_iter();
        Ok(self.lockspaces.lockspace_start(&Start {
            name: name.to_owned(),
            id: number(id)?,
            members: members.map(|node| Member { node, weight }).collect(),
            failed: list(failed)?,
            nodir,
        })?)
    }
}

fn number(word: &str) -> Result<u32> {
    word.parse().with_context(|| format!("{word:?}"))
}

fn list(words: &str) -> Result<Vec<u32>> {
    let words = words.split(',').filter(|word| !word.is_empty());
    words.map(number).collect()
}

fn choice(word: &str, yes: &str, no: &str) -> Result<bool> {
    match word {
        _ if word == yes => Ok(true),
        _ if word == no => Ok(false),
        _ => Err(anyhow!("{word:?} is neither {yes} nor {no}")),
    }
}

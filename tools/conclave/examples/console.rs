// SPDX-License-Identifier: MIT OR Apache-2.0
//! `console LOCKSPACE [GRACE_MS]` runs one library call for each input line, and prints its result.
//! Start it on two nodes to experiment with modes, conversions and value blocks.

use std::collections::BTreeMap;
use std::io::Write;
use std::io::stdin;
use std::io::stdout;
use std::time::Duration;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use conclave::Guard;
use conclave::Lockspace;
use conclave::Mode;
use conclave::Options;
use conclave::Request;
use nix::unistd::Pid;

const USAGE: &str = "commands: lock|try|convert NAME MODE [MS]; try-convert|request NAME MODE; \
    wait|contended|lost|token NAME [MS]; set NAME TEXT; \
    mode|value|invalidate|check|unlock|drop|fork NAME; close. MODE is NL, CR, CW, PR, PW or EX; \
    a new lock with EX+ and so on has a value block";

struct Console {
    lockspace: Lockspace,
    guards: BTreeMap<String, Guard>,
    requests: BTreeMap<String, Request>,
}

fn main() -> Result<()> {
    let name = std::env::args()
        .nth(1)
        .context("usage: console LOCKSPACE [GRACE_MS]")?;
    let grace_ms = std::env::args().nth(2).map_or(Ok(0), |ms| ms.parse())?;
    let mut console = Console {
        lockspace: Lockspace::open_with_grace(&name, Duration::from_millis(grace_ms))?,
        guards: BTreeMap::new(),
        requests: BTreeMap::new(),
    };
    let mut lines = stdin().lines();
    while let Some(line) = lines.next() {
        let line = line?;
        if line.trim() == "close" {
            drop(console);
            writeln!(stdout(), "closed")?;
            return Ok(lines.try_for_each(|line| line.map(drop))?);
        }
        match console.run(&line.split_whitespace().collect::<Vec<_>>()) {
            Ok(answer) => writeln!(stdout(), "{answer}")?,
            Err(error) => writeln!(stdout(), "error: {error}")?,
        }
    }
    Ok(())
}

impl Console {
    fn run(&mut self, words: &[&str]) -> Result<String> {
        let &[verb, name, ref rest @ ..] = words else {
            bail!(USAGE)
        };
        let guard = match (verb, rest) {
            ("lock", [how, ms @ ..]) => self.lockspace.lock(name, options(how)?, timeout(ms)?)?,
            ("try", [how]) => self
                .lockspace
                .try_lock(name, options(how)?)?
                .context("in use")?,
            ("try", [how, ms]) => {
                let how = options(how)?.busy_after(Duration::from_millis(ms.parse()?));
                self.lockspace.lock(name, how, None)?
            }
            ("request", [how]) => {
                let request = self.lockspace.request(name, options(how)?)?;
                self.requests.insert(name.into(), request);
                return Ok("done".into());
            }
            ("wait", ms) => self
                .requests
                .get_mut(name)
                .context("not requested")?
                .wait(timeout(ms)?)?,
            ("drop", []) => {
                drop((self.requests.remove(name), self.guards.remove(name)));
                return Ok("done".into());
            }
            ("unlock", []) => return done(self.guards.remove(name).context("not held")?.unlock()),
            ("fork", []) => return self.fork(name),
            _ => return use_guard(self.guards.get_mut(name).context("not held")?, verb, rest),
        };
        self.guards.insert(name.into(), guard);
        Ok("granted".into())
    }

    /// A child can use neither the guard nor the lockspace, and its drop releases nothing.
    fn fork(&mut self, name: &str) -> Result<String> {
        if let fork::Fork::Parent(child) = fork::fork()? {
            nix::sys::wait::waitpid(Pid::from_raw(child), None)?;
            return Ok(String::new());
        }
        let is_held = self
            .guards
            .remove(name)
            .is_some_and(|guard| guard.is_held());
        let request = self.lockspace.try_lock(name, Mode::Null).map(drop);
        let written = write!(stdout(), "child: held {is_held}, new request {request:?}");
        std::process::exit(written.and_then(|()| stdout().flush()).is_err().into())
    }
}

fn use_guard(guard: &mut Guard, verb: &str, rest: &[&str]) -> Result<String> {
    match (verb, rest) {
        ("convert", [to, ms @ ..]) => done(guard.convert(mode(to)?, timeout(ms)?)),
        ("try-convert", [to]) => Ok(guard.try_convert(mode(to)?)?.to_string()),
        ("contended", ms) => Ok(format!("{:?}", guard.wait_contended(timeout(ms)?)?)),
        ("lost", ms) => done(guard.wait_lost(timeout(ms)?).map_or(Ok(()), Err)),
        ("token", ms) => Ok(guard.token(timeout(ms)?)?.to_string()),
        ("set", [text]) => done(guard.set_value(text.as_bytes())),
        ("invalidate", []) => done(guard.invalidate_value()),
        ("value", []) => Ok(format!("{:?}", guard.value()?)),
        ("mode", []) => Ok(format!("{:?}", guard.mode())),
        ("check", []) => done(guard.check()),
        _ => bail!(USAGE),
    }
}

fn done(result: conclave::Result<()>) -> Result<String> {
    Ok(result.map(|()| "done".into())?)
}

fn mode(word: &str) -> Result<Mode> {
    let mut names = ["NL", "CR", "CW", "PR", "PW", "EX"].into_iter();
    Ok(Mode::ALL[names.position(|name| name == word).context(USAGE)?])
}

fn options(word: &str) -> Result<Options> {
    Ok(match word.strip_suffix('+') {
        Some(word) => Options::new(mode(word)?).with_value(),
        None => mode(word)?.into(),
    })
}

fn timeout(words: &[&str]) -> Result<Option<Duration>> {
    let ms = words.first().map(|word| word.parse()).transpose()?;
    Ok(ms.map(Duration::from_millis))
}

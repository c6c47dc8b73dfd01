// SPDX-License-Identifier: GPL-2.0-only
//! Runs command lines on the machines in memory, with a fault at a chosen request.

use std::cell::Cell;
use std::cell::RefCell;
use std::cell::RefMut;
use std::net::IpAddr;
use std::rc::Rc;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use clap::Parser;
use cmand_client::NodeId;
use cmand_config::PATH;
use serde_json::Value;
use witness_core::Enrolment;
use witness_core::EnrolmentId;
use witness_core::Key;

use super::agent::Machine;
use super::agent::World;
use crate::Held;
use crate::Home;
use crate::Host;
use crate::Machines;
use crate::Operator;
use crate::Progress;
use crate::Session;
use crate::draft::SECRETS;
use crate::procedures::add;
use crate::procedures::destroy;
use crate::procedures::drill;
use crate::procedures::edit;
use crate::procedures::init;
use crate::procedures::lifecycle;
use crate::procedures::remove;
use crate::procedures::secrets;
use crate::request::File;
use crate::request::Request;

/// The machine that no name leads to. Machine `K` is called `nK`.
pub(super) const COPY: usize = 0;

#[derive(Parser)]
#[command(no_binary_name = true)]
struct Line {
    #[arg(long, global = true)]
    force: bool,
    #[arg(long, global = true)]
    dry_run: bool,
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    Init(Box<init::Arguments>),
    Add(add::Arguments),
    Destroy(destroy::Arguments),
    Drill(drill::Arguments),
    Remove {
        node: String,
    },
    Start {
        nodes: Vec<String>,
    },
    Stop {
        nodes: Vec<String>,
    },
    Restart {
        nodes: Vec<String>,
    },
    /// `config edit --file` with this node's own file.
    Apply,
    /// Replaces a word of the current text, or of the lab's draft.
    Edit {
        old: String,
        new: String,
    },
    Secrets {
        text: String,
    },
    Verify,
}

#[derive(Debug, Clone)]
pub(super) enum Fault {
    /// The command ends before this request.
    Interrupt,
    /// The request is served, but its reply is lost.
    LoseReply,
    /// Another command runs first, on this machine.
    Race(usize, String),
}

#[derive(Default)]
pub(super) struct Lab {
    pub(super) world: RefCell<World>,
    pub(super) draft: Option<String>,
    /// The operator's answer, if there is a terminal.
    pub(super) answer: Option<bool>,
    /// The machines after each request that may have changed them.
    pub(super) history: RefCell<Vec<World>>,
    /// The attempts to log in to a machine that is off.
    pub(super) failed_logins: Cell<usize>,
    locks: [Rc<()>; 7],
    time_s: Cell<u64>,
}

pub(super) fn init_line(count: usize, rest: &str) -> String {
    let names = Vec::from_iter((1..=count).map(|it| format!("n{it}"))).join(" ");
    let networks = "--network 10.0.0.0/24 --network 10.0.1.0/24";
    format!("init alpha {names} --agent fence_x --secrets - {networks} {rest}")
}

impl Lab {
    pub(super) fn new() -> Self {
        let machine = |byte| Machine {
            name: format!("n{byte}"),
            byte,
            version: cmand_client::protocols::AGENT.max,
            ..Machine::default()
        };
        Self::of(World {
            machines: (0..7).map(machine).collect(),
            secrets: "password=one".into(),
            ..World::default()
        })
    }

    pub(super) fn of(world: World) -> Self {
        Self {
            world: world.into(),
            ..Self::default()
        }
    }

    pub(super) fn running(count: usize, rest: &str) -> Self {
        let lab = Self::new();
        lab.ok(1, &init_line(count, rest));
        lab
    }

    pub(super) fn machine(&self, at: usize) -> RefMut<'_, Machine> {
        RefMut::map(self.world.borrow_mut(), |it| &mut it.machines[at])
    }

    pub(super) fn kill(&self, at: usize) {
        self.machine(at).reboot();
        self.machine(at).is_off = true;
    }

    pub(super) fn reinstall(&self, at: usize) {
        let mut machine = self.machine(at);
        machine.reboot();
        machine.files.clear();
        machine.enabled.clear();
    }

    /// Makes [`COPY`] a copy of a machine, with other addresses.
    pub(super) fn copy(&self, at: usize) {
        let copy = Machine {
            byte: 99,
            is_off: false,
            ..self.machine(at).clone()
        };
        *self.machine(COPY) = copy;
        self.machine(COPY).reboot();
    }

    /// The files and daemons of the machines that have names.
    pub(super) fn state(&self) -> String {
        let state = |it: &Machine| {
            format!(
                "{:?}\n",
                (
                    it.text(PATH),
                    it.text(SECRETS),
                    it.files.keys(),
                    &it.active,
                    &it.enabled
                )
            )
        };
        self.world.borrow().machines[1..]
            .iter()
            .map(state)
            .collect()
    }

    pub(super) fn run(&self, home: usize, line: &str, fault: Option<(usize, Fault)>) -> Outcome {
        let shell = Shell {
            lab: self,
            home,
            fault,
            count: Cell::new(0),
            told: RefCell::default(),
        };
        let result = shell.run(line);
        let mut output = shell.told.take();
        match &result {
            Ok(progress) => {
                let mut text = Vec::new();
                progress
                    .verdict()
                    .inspect(|it| it.write(&mut text).unwrap());
                output.push(String::from_utf8(text).unwrap());
                output.extend(progress.result.clone());
                output.extend(progress.next.iter().map(|it| format!("Next: {it}")));
            }
            Err(error) => output.push(cluster_cli::describe("cman_tool", error)),
        }
        let progress = result
            .ok()
            .filter(|it| it.verdict().is_none_or(|it| it.is_good()));
        assert!(
            line.contains("--force") || self.world.borrow().resets.is_empty(),
            "{line}: {:?}",
            self.world.borrow().resets
        );
        Outcome {
            progress,
            output: output.join("\n"),
            requests: shell.count.get(),
        }
    }

    #[track_caller]
    pub(super) fn ok(&self, home: usize, line: &str) -> String {
        let Outcome {
            progress, output, ..
        } = self.run(home, line, None);
        assert!(progress.is_some(), "{line}:\n{output}");
        output
    }

    /// Runs the first command that an output advises.
    #[track_caller]
    pub(super) fn follow(&self, home: usize, output: &str) -> String {
        let (_, advice) = output.split_once("Next: ").expect(output);
        let (_, rest) = advice.split_once("`cman_tool ").expect(output);
        let line = rest.split('`').next().unwrap().replace("node ", "");
        self.ok(
            home,
            &line.replace(&format!("config edit --file {PATH}"), "apply"),
        )
    }

    /// The command fails with this text, and changes nothing.
    #[track_caller]
    pub(super) fn refuses(&self, home: usize, line: &str, text: &str) -> String {
        let (
            before,
            Outcome {
                progress, output, ..
            },
        ) = (self.state(), self.run(home, line, None));
        assert!(
            progress.is_none() && output.contains(text),
            "{line}:\n{output}"
        );
        assert_eq!(self.state(), before, "{line}");
        output
    }
}

pub(super) struct Outcome {
    /// Set if the exit status would be 0.
    pub(super) progress: Option<Progress>,
    pub(super) output: String,
    pub(super) requests: usize,
}

struct Shell<'a> {
    lab: &'a Lab,
    home: usize,
    fault: Option<(usize, Fault)>,
    count: Cell<usize>,
    told: RefCell<Vec<String>>,
}

impl Shell<'_> {
    fn run(&self, line: &str) -> Result<Progress> {
        let Line {
            force,
            dry_run,
            command,
        } = Line::try_parse_from(line.split(' ').filter(|it| !it.is_empty())).unwrap();
        let session = Session {
            machines: self,
            operator: self,
            dry_run,
            force,
        };
        match command {
            Command::Init(it) => {
                let secrets = File::private(SECRETS, self.lab.world.borrow().secrets.clone());
                init::run(session, &it, &[secrets])
            }
            Command::Add(it) => add::run(session, &it),
            Command::Destroy(it) => destroy::run(session, &it),
            Command::Drill(it) => drill::run(session, &it),
            Command::Remove { node } => remove::run(session, &node),
            Command::Start { nodes } => lifecycle::start(session, &nodes),
            Command::Stop { nodes } => lifecycle::stop(session, &nodes),
            Command::Restart { nodes } => lifecycle::restart(session, &nodes),
            Command::Edit { old, new } => edit::run(
                session,
                &self
                    .lab
                    .draft
                    .clone()
                    .map_or_else(|| edit::current(session), Ok)?
                    .replace(&old, &new),
            ),
            Command::Apply => {
                let text = self.lab.machine(self.home).text(PATH).unwrap();
                edit::run(session, &text)
            }
            Command::Secrets { text } => secrets::run(session, None, &text),
            Command::Verify => Ok(Progress {
                verification: Some(crate::verify::run(session, false)?),
                ..Progress::default()
            }),
        }
    }

    fn find(&self, name: &str) -> usize {
        if self.lab.machine(self.home).name == name {
            self.home
        } else {
            name[1..].parse().unwrap()
        }
    }
}

impl Machines for Shell<'_> {
    fn home(&self) -> Result<Home> {
        let world = self.lab.world.borrow();
        let home = &world.machines[self.home];
        let active = home.cmand.as_ref().map(|it| &it.file);
        let quorate = active.filter(|_| world.is_quorate(self.home));
        let nodes = quorate.iter().flat_map(|it| &it.config.nodes);
        let mut down = Vec::from_iter(nodes.map(|it| NodeId(it.id)));
        down.retain(|it| !world.group(self.home).contains_key(it));
        let text = active.map(|it| it.text.clone()).or(home.text(PATH));
        Ok(Home {
            host_name: home.name.clone(),
            text: text.context("no file")?,
            down,
        })
    }

    fn call(&self, host: &Host, request: &Request) -> Result<Value> {
        let (number, at) = (
            self.count.replace(self.count.get() + 1),
            self.find(&host.name),
        );
        match &self.fault {
            Some((due, Fault::Interrupt)) if number >= *due => bail!("interrupted"),
            Some((due, Fault::Race(home, line))) if number == *due => {
                drop(self.lab.run(*home, line, None))
            }
            _ => {}
        }
        if self.lab.machine(at).is_off {
            self.lab.failed_logins.update(|it| it + 1);
            bail!("no route");
        }
        let reply = self.lab.world.borrow_mut().serve(at, request);
        if matches!(
            request,
            Request::Install { .. }
                | Request::Forget
                | Request::Units { .. }
                | Request::Push { .. }
                | Request::DropVotes
        ) {
            self.lab
                .history
                .borrow_mut()
                .push(self.lab.world.borrow().clone());
        }
        ensure!(
            !matches!(self.fault, Some((due, Fault::LoseReply)) if due == number),
            "connection lost"
        );
        reply
    }

    fn call_each(&self, hosts: &[&Host], request: &Request) -> Vec<Result<Value>> {
        hosts.iter().map(|it| self.call(it, request)).collect()
    }

    fn hold(&self, host: &Host, request: &Request) -> Result<(Value, Held)> {
        self.call(host, request)?;
        let lock = &self.lab.locks[self.find(&host.name)];
        Ok((
            (Rc::strong_count(lock) == 1).into(),
            Box::new(Rc::clone(lock)),
        ))
    }

    fn enrol(&self, _: &Host, cluster: &str) -> Result<Enrolment> {
        Ok(Enrolment::new(cluster, EnrolmentId(1), Key([1; 32])).unwrap())
    }

    fn resolve(&self, _: &str) -> Vec<IpAddr> {
        Vec::new()
    }

    fn new_key(&self) -> Result<Vec<u8>> {
        Ok(vec![
            self.home as u8
                + self.lab.machine(self.home).boot as u8 * 8;
            32
        ])
    }

    fn time_s(&self) -> u64 {
        self.lab.time_s.get()
    }

    fn pause(&self) {
        self.lab.time_s.update(|it| it + 1000);
    }
}

impl Operator for Shell<'_> {
    fn tell(&self, line: &str) {
        self.told.borrow_mut().push(line.to_owned());
    }

    fn confirm(&self) -> Option<bool> {
        self.lab.answer
    }
}

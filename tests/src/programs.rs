// SPDX-License-Identifier: GPL-2.0-only
//! Programs that lock files of the lockspace's file system: they lock, wait, unlock and close, get
//! signals and are killed. The kernel serves them as `kmod/plock.rs` does.

use std::collections::BTreeMap;

use dlm_core::lockcore::plock::{GivenUp, Handle, Requests};
use dlm_core::uapi::plock::{FLAG_CLOSE, GET, LOCK, Record as Fields, Record, UNLOCK};
use kit::Random;

use crate::checks::plocks;
use crate::checks::plocks::{BYTES, Owner};
use crate::env::{Env, trace};
use crate::event::{Event, PlockStep};
use crate::kernels::{Kernels, LOCKSPACE, Mount};
use crate::violation::{Violation, broken};

/// Programs of a machine.
const PROGRAMS: usize = 3;

/// Files that they lock.
const FILES: u64 = 4;

/// Pause of programs that only clear up, ms.
const CLEAR_UP_MS: u64 = 100;

/// For so long programs begin nothing when the file system is to be unmounted, ms.
const QUIET_MS: u64 = 200;

/// The POSIX locks of a machine in one incarnation.
#[derive(Default)]
pub(crate) struct Node {
    /// The kernel's requests; each names its program by index.
    pub(crate) requests: Requests<usize>,
    /// The requests that dlm_controld has read and owes an answer to.
    pub(crate) owed: Vec<Fields>,

    pub(crate) programs: [Program; PROGRAMS],
    /// No program begins anything until then.
    quiet_until: u64,
}

/// The POSIX locks of a run.
pub(crate) struct Programs {
    /// A separate generator, so that runs without POSIX locks are not affected.
    pub(crate) random: Random,
    pub(crate) enabled: bool,
    pub(crate) nodes: BTreeMap<u32, Node>,
    pub(crate) truth: plocks::Plocks,
}

/// A program; it has one thread.
#[derive(Debug, Default)]
pub(crate) struct Program {
    /// How often there was another one in its place.
    number: u32,
    /// The request that the program waits for.
    asks: Option<(Handle, Record)>,
    /// A signal has come for it since it asked.
    signalled: bool,
    /// The program ends when it is answered.
    killed: bool,
}

/// All of a file, as it is closed.
fn close_of(number: u64) -> Record {
    Record {
        optype: UNLOCK,
        flags: FLAG_CLOSE,
        number,
        end: u64::MAX,
        ..Record::default()
    }
}

impl Programs {
    pub(crate) fn new(seed: u64, enabled: bool) -> Self {
        Self {
            random: Random::new(seed.rotate_left(32)),
            enabled,
            nodes: BTreeMap::new(),
            truth: plocks::Plocks::default(),
        }
    }

    /// A machine has no power any more.
    pub(crate) fn forget_node(&mut self, node: u32) {
        self.nodes.remove(&node);
        self.truth.forget_node(node);
    }

    /// The POSIX locks of a machine.
    pub(crate) fn of(&mut self, node: u32) -> &mut Node {
        self.nodes.entry(node).or_default()
    }

    /// There is something to read at the device.
    fn read_later(&mut self, env: &mut Env, node: u32) {
        let delay = self.random.within(0, env.plan.daemon_ms);
        let boot = env.machines[node].boot;
        let step = PlockStep::Read;
        env.after(delay, Event::Plock { node, boot, step });
    }

    /// Programs begin with their machine.
    pub(crate) fn begin_programs(&mut self, env: &mut Env, node: u32) {
        if self.enabled {
            self.act_later(env, node, 1_000);
        }
    }

    fn act_later(&mut self, env: &mut Env, node: u32, most_ms: u64) {
        let pause = self.random.within(1, most_ms);
        let boot = env.machines[node].boot;
        let step = PlockStep::Program;
        env.after(pause, Event::Plock { node, boot, step });
    }

    fn program(&mut self, node: u32, place: usize) -> &mut Program {
        &mut self.of(node).programs[place]
    }

    /// A program of a machine does something; in the end all let go.
    pub(crate) fn programs_act(
        &mut self,
        env: &mut Env,
        kernels: &Kernels,
        node: u32,
    ) -> Result<(), Violation> {
        let most_ms = self.random.pick(&[5, 50, 500]).unwrap_or(50);
        self.act_later(env, node, if env.healed { CLEAR_UP_MS } else { most_ms });
        // Files can be opened when the file system is mounted.
        if kernels.nodes[node].mount != Mount::In || kernels.nodes[node].generation == 0 {
            return Ok(());
        }
        if env.healed {
            for place in 0..PROGRAMS {
                if self.program(node, place).asks.is_none() {
                    self.close_files(env, node, place)?;
                }
            }
            return Ok(());
        }
        let place = self.random.index(PROGRAMS);
        let what = self.random.below(100);
        if self.program(node, place).asks.is_some() {
            return match what {
                0..5 => self.signal(env, node, place, false),
                5..7 => self.signal(env, node, place, true),
                _ => Ok(()),
            };
        }
        if self.of(node).quiet_until > env.now_ms {
            return Ok(());
        }
        let file = self.random.below(FILES);
        match what {
            0..60 => self.ask_for(env, node, place, LOCK, file),
            60..80 => self.ask_for(env, node, place, UNLOCK, file),
            80..88 => self.ask_for(env, node, place, GET, file),
            88..96 => self.close_file(env, node, place, file),
            _ => self.close_files(env, node, place),
        }
    }

    fn ask_for(
        &mut self,
        env: &mut Env,
        node: u32,
        place: usize,
        optype: u8,
        number: u64,
    ) -> Result<(), Violation> {
        let random = &mut self.random;
        let start = random.below(BYTES);
        let end = random.within(start, (start + 2).min(BYTES - 1));
        let whole = random.percent(15);
        let record = Record {
            optype,
            ex: u8::from(optype != UNLOCK && random.percent(60)),
            wait: u8::from(optype == LOCK && random.percent(75)),
            number,
            start: if whole { 0 } else { start },
            end: if whole || end == BYTES - 1 {
                u64::MAX
            } else {
                end
            },
            ..Record::default()
        };
        let owner = owner(env, node, place);
        // The VFS knows that there is nothing to unlock.
        if optype == UNLOCK && !self.truth.holds(owner, &record) {
            return Ok(());
        }
        self.send(env, node, place, record)
    }

    /// Gives the kernel's daemon something to read.
    fn send(
        &mut self,
        env: &mut Env,
        node: u32,
        place: usize,
        record: Record,
    ) -> Result<(), Violation> {
        let owner = owner(env, node, place);
        let program = self.program(node, place);
        let record = Record {
            fsid: dlm_controld_core::global_id(LOCKSPACE),
            owner: owner.id,
            pid: program.number * 10 + place as u32,
            ..record
        };
        let waits = record.flags & FLAG_CLOSE == 0;
        let sent = self.of(node).requests.send(record, waits.then_some(place));
        let Ok(handle) = sent else {
            return broken(format!("node {node}: no memory for {record:?}"));
        };
        let now_ms = env.now_ms;
        self.truth.ask(now_ms, owner, &record);
        if waits {
            let program = self.program(node, place);
            program.asks = Some((handle, record));
            program.signalled = false;
        }
        self.read_later(env, node);
        Ok(())
    }

    fn close_file(
        &mut self,
        env: &mut Env,
        node: u32,
        place: usize,
        file: u64,
    ) -> Result<(), Violation> {
        let (owner, close) = (owner(env, node, place), close_of(file));
        if self.truth.holds(owner, &close) {
            return self.send(env, node, place, close);
        }
        Ok(())
    }

    /// A program ends, and another one comes in its place.
    fn close_files(&mut self, env: &mut Env, node: u32, place: usize) -> Result<(), Violation> {
        for file in 0..FILES {
            self.close_file(env, node, place, file)?;
        }
        let program = self.program(node, place);
        program.number += 1;
        program.killed = false;
        Ok(())
    }

    /// A signal comes for a program that waits; it may be killed by it.
    fn signal(
        &mut self,
        env: &mut Env,
        node: u32,
        place: usize,
        kills: bool,
    ) -> Result<(), Violation> {
        let Some((handle, record)) = self.program(node, place).asks else {
            return Ok(());
        };
        let is_first = !self.program(node, place).signalled;
        let requests = &mut self.of(node).requests;
        let interrupts = record.wait != 0 && is_first;
        let mut given_up = GivenUp::Owed;
        if kills || interrupts {
            given_up = requests.give_up(handle);
        }
        if interrupts && given_up == GivenUp::Owed && !requests.cancel(handle) {
            return broken(format!("node {node}: no memory for a cancel"));
        }
        trace!(
            env,
            "node {node} program {place}: signal, {kills} {given_up:?}"
        );
        self.read_later(env, node);
        let program = self.program(node, place);
        program.signalled = true;
        program.killed |= kills;
        if given_up == GivenUp::Gone {
            program.asks = None;
            let (owner, now_ms) = (owner(env, node, place), env.now_ms);
            self.truth.give_up(now_ms, owner);
            if kills {
                return self.close_files(env, node, place);
            }
        }
        Ok(())
    }

    /// A program hears what became of its request.
    pub(crate) fn told_program(
        &mut self,
        env: &mut Env,
        node: u32,
        place: usize,
        answer: &Record,
    ) -> Result<(), Violation> {
        let (owner, now_ms) = (owner(env, node, place), env.now_ms);
        let program = self.program(node, place);
        program.asks = None;
        let (signalled, killed) = (program.signalled, program.killed);
        trace!(env, "node {node} program {place} is told {answer:?}");
        let truth = &mut self.truth;
        truth.answer(now_ms, owner, answer, signalled)?;
        if killed {
            return self.close_files(env, node, place);
        }
        Ok(())
    }

    /// Programs end, for the file system is to be unmounted; whether all have.
    pub(crate) fn programs_end(&mut self, env: &mut Env, node: u32) -> Result<bool, Violation> {
        if !self.enabled {
            return Ok(true);
        }
        self.of(node).quiet_until = env.now_ms + QUIET_MS;
        for place in 0..PROGRAMS {
            if self.program(node, place).asks.is_some() {
                self.signal(env, node, place, true)?;
            } else {
                self.close_files(env, node, place)?;
            }
        }
        let mut programs = self.of(node).programs.iter();
        Ok(programs.all(|program| program.asks.is_none()))
    }
}

fn owner(env: &Env, node: u32, place: usize) -> Owner {
    let boot = env.machines.get(&node).map_or(0, |machine| machine.boot);
    let id = place as u64 + 1;
    Owner { node, boot, id }
}

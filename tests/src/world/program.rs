// SPDX-License-Identifier: GPL-2.0-only
//! Programs that lock files of the lockspace's file system: they lock, wait, unlock and close, get
//! signals and are killed. The kernel serves them as `kmod/plock.rs` does.

use dlm_core::lockcore::plock::{GivenUp, Handle};
use dlm_core::uapi::plock::{FLAG_CLOSE, GET, LOCK, Record, UNLOCK};

use super::machine::Mount;
use super::plock::Step;
use super::{Event, World, trace};
use crate::plocks::{BYTES, Owner};
use crate::truth::{Violation, broken};

/// Programs of a machine.
pub(super) const PROGRAMS: usize = 3;

/// Files that they lock.
const FILES: u64 = 4;

/// Pause of programs that only clear up, ms.
const CLEAR_UP_MS: u64 = 100;

/// For so long programs begin nothing when the file system is to be unmounted, ms.
const QUIET_MS: u64 = 200;

/// A program; it has one thread.
#[derive(Debug, Default)]
pub(super) struct Program {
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

impl World {
    /// Programs begin with their machine.
    pub(super) fn begin_programs(&mut self, node: u32) {
        if self.posix.enabled {
            self.act_later(node, 1_000);
        }
    }

    fn act_later(&mut self, node: u32, most_ms: u64) {
        let pause = self.posix.random.within(1, most_ms);
        let boot = self.machine(node).boot;
        let step = Step::Program;
        self.after(pause, Event::Plock { node, boot, step });
    }

    fn owner(&self, node: u32, place: usize) -> Owner {
        let boot = self.machines.get(&node).map_or(0, |machine| machine.boot);
        let id = place as u64 + 1;
        Owner { node, boot, id }
    }

    fn program(&mut self, node: u32, place: usize) -> &mut Program {
        &mut self.posix_of(node).programs[place]
    }

    /// A program of a machine does something; in the end all let go.
    pub(super) fn programs_act(&mut self, node: u32) -> Result<(), Violation> {
        let most_ms = self.posix.random.pick(&[5, 50, 500]).unwrap_or(50);
        self.act_later(node, if self.healed { CLEAR_UP_MS } else { most_ms });
        let machine = self.machine(node);
        // Files can be opened when the file system is mounted.
        if machine.mount != Mount::In || machine.generation == 0 {
            return Ok(());
        }
        if self.healed {
            for place in 0..PROGRAMS {
                if self.program(node, place).asks.is_none() {
                    self.close_files(node, place)?;
                }
            }
            return Ok(());
        }
        let place = self.posix.random.index(PROGRAMS);
        let what = self.posix.random.below(100);
        if self.program(node, place).asks.is_some() {
            return match what {
                0..5 => self.signal(node, place, false),
                5..7 => self.signal(node, place, true),
                _ => Ok(()),
            };
        }
        if self.posix_of(node).quiet_until > self.now_ms {
            return Ok(());
        }
        let file = self.posix.random.below(FILES);
        match what {
            0..60 => self.ask_for(node, place, LOCK, file),
            60..80 => self.ask_for(node, place, UNLOCK, file),
            80..88 => self.ask_for(node, place, GET, file),
            88..96 => self.close_file(node, place, file),
            _ => self.close_files(node, place),
        }
    }

    fn ask_for(
        &mut self,
        node: u32,
        place: usize,
        optype: u8,
        number: u64,
    ) -> Result<(), Violation> {
        let random = &mut self.posix.random;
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
        let owner = self.owner(node, place);
        // The VFS knows that there is nothing to unlock.
        if optype == UNLOCK && !self.posix.truth.holds(owner, &record) {
            return Ok(());
        }
        self.send(node, place, record)
    }

    /// Gives the kernel's daemon something to read.
    fn send(&mut self, node: u32, place: usize, record: Record) -> Result<(), Violation> {
        let owner = self.owner(node, place);
        let program = self.program(node, place);
        let record = Record {
            fsid: dlm_controld_core::global_id(super::daemon::LOCKSPACE),
            owner: owner.id,
            pid: program.number * 10 + place as u32,
            ..record
        };
        let waits = record.flags & FLAG_CLOSE == 0;
        let sent = self
            .posix_of(node)
            .requests
            .send(record, waits.then_some(place));
        let Ok(handle) = sent else {
            return broken(format!("node {node}: no memory for {record:?}"));
        };
        let now_ms = self.now_ms;
        self.posix.truth.ask(now_ms, owner, &record);
        if waits {
            let program = self.program(node, place);
            program.asks = Some((handle, record));
            program.signalled = false;
        }
        self.read_later(node);
        Ok(())
    }

    fn close_file(&mut self, node: u32, place: usize, file: u64) -> Result<(), Violation> {
        let (owner, close) = (self.owner(node, place), close_of(file));
        if self.posix.truth.holds(owner, &close) {
            return self.send(node, place, close);
        }
        Ok(())
    }

    /// A program ends, and another one comes in its place.
    fn close_files(&mut self, node: u32, place: usize) -> Result<(), Violation> {
        for file in 0..FILES {
            self.close_file(node, place, file)?;
        }
        let program = self.program(node, place);
        program.number += 1;
        program.killed = false;
        Ok(())
    }

    /// A signal comes for a program that waits; it may be killed by it.
    fn signal(&mut self, node: u32, place: usize, kills: bool) -> Result<(), Violation> {
        let Some((handle, record)) = self.program(node, place).asks else {
            return Ok(());
        };
        let is_first = !self.program(node, place).signalled;
        let requests = &mut self.posix_of(node).requests;
        let interrupts = record.wait != 0 && is_first;
        let mut given_up = GivenUp::Owed;
        if kills || interrupts {
            given_up = requests.give_up(handle);
        }
        if interrupts && given_up == GivenUp::Owed && !requests.cancel(handle) {
            return broken(format!("node {node}: no memory for a cancel"));
        }
        trace!(
            self,
            "node {node} program {place}: signal, {kills} {given_up:?}"
        );
        self.read_later(node);
        let program = self.program(node, place);
        program.signalled = true;
        program.killed |= kills;
        if given_up == GivenUp::Gone {
            program.asks = None;
            let (owner, now_ms) = (self.owner(node, place), self.now_ms);
            self.posix.truth.give_up(now_ms, owner);
            if kills {
                return self.close_files(node, place);
            }
        }
        Ok(())
    }

    /// A program hears what became of its request.
    pub(super) fn told_program(
        &mut self,
        node: u32,
        place: usize,
        answer: &Record,
    ) -> Result<(), Violation> {
        let (owner, now_ms) = (self.owner(node, place), self.now_ms);
        let program = self.program(node, place);
        program.asks = None;
        let (signalled, killed) = (program.signalled, program.killed);
        trace!(self, "node {node} program {place} is told {answer:?}");
        let truth = &mut self.posix.truth;
        truth.answer(now_ms, owner, answer, signalled)?;
        if killed {
            return self.close_files(node, place);
        }
        Ok(())
    }

    /// Programs end, for the file system is to be unmounted; whether all have.
    pub(super) fn programs_end(&mut self, node: u32) -> Result<bool, Violation> {
        if !self.posix.enabled {
            return Ok(true);
        }
        self.posix_of(node).quiet_until = self.now_ms + QUIET_MS;
        for place in 0..PROGRAMS {
            if self.program(node, place).asks.is_some() {
                self.signal(node, place, true)?;
            } else {
                self.close_files(node, place)?;
            }
        }
        let mut programs = self.posix_of(node).programs.iter();
        Ok(programs.all(|program| program.asks.is_none()))
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! dlmbench.ko: makes lock operations as a file system does and measures them.
//!
//! The module knows the four calls of `include/linux/dlm.h` and nothing else, so that the very same
//! source runs on any `dlm.ko`. A program writes a command line to `/dev/dlmbench`; the write
//! returns when the command has ended, or fails. The result is then read from the same file.
//! Commands run in the writing task, which may be killed; several files may run commands side by
//! side.
//!
//! ```text
//! create ls=NAME [softirq=0|1] [lvblen=32]    join a lockspace; its controller has to answer
//! again ls=NAME [lvblen=32]                   create it once more, with recovery callbacks
//! release ls=NAME                             leave it; kept locks go with it
//! stop ls=NAME                                end the loops that run in it
//! clock n=N                                   what reading the clock costs
//! pair ls= tag= n=N                           lock and unlock in EX, one at a time
//! convert ls= tag= n=N                        NL to EX and back, one at a time
//! flight ls= tag= n=N depth=D [new=0|1]       lock and unlock in EX, D at a time
//! reserve ls= tag= n=N                        memory of the bench itself for N kept locks
//! take ls= tag= n=N [depth=64] [mode=nl|pr|ex]  lock N names and keep them
//! drop ls= tag= [depth=64]                    unlock what was kept under the tag
//! handover ls= tag= n=N ms=T [lvb=0|1]        take EX, give it up when somebody is blocked
//! probe ls= tag= ms=T every_us=U [convert=0|1]  one operation after the other, until stopped
//! storm ls= tag= n=N seed=S                   a lock used in every way at once, N times
//! chain ls= tag= n=N                          locks that are requested by each other's callbacks
//! trace ls= tag= names=N first=S n=N [show=0|1]  digest of the answers to operations by seeds
//! ```
//!
//! `pair`, `convert`, `flight` and `probe` also take `first=N`, the number of the first name;
//! `keep=0|1`, whether an NL lock is held so that the resource exists before and after (1); and
//! `meet=N`, how many commands of the lockspace begin together. A name is the tag, filled to eight
//! bytes, and the number in 16 hexadecimal digits. Times are in ns of the monotonic clock, which
//! counts instructions where the machine says so.

mod command;
mod dlm;
mod handover;
mod histogram;
mod oracle;
mod report;
mod setting;
mod single;
mod spaces;
mod storm;
mod trace;
mod verbs;
mod window;

use kernel::{
    fs::File,
    new_mutex,
    prelude::*,
    sync::{
        Arc,
        ArcBorrow,
        Mutex, //
    },
    uaccess::{
        UserSliceReader,
        UserSliceWriter, //
    }, //
};

use crate::dlm::misc::{
    FileOps,
    Misc, //
};
use crate::report::Report;

module! {
    type: Bench,
    name: "dlmbench",
    authors: ["Conclave"],
    description: "Measures a distributed lock manager",
    license: "GPL",
}

/// Longest command line.
const LINE_LEN_MAX: usize = 1024;

struct Bench {
    _device: Misc<Open>,
}

impl kernel::Module for Bench {
    fn init(_module: &'static ThisModule) -> Result<Self> {
        spaces::list::init_spaces();
        let device = Misc::register(c"dlmbench".try_into()?, ())?;
        Ok(Self { _device: device })
    }
}

impl Drop for Bench {
    fn drop(&mut self) {
        // Open files and lockspaces hold the module: there are none.
        spaces::end();
    }
}

/// An open file.
#[pin_data]
struct Open {
    /// The answer to the last command, and how many of its bytes have been read.
    #[pin]
    answer: Mutex<(Report, usize)>,
}

impl FileOps for Open {
    type Device = ();

    fn open((): &()) -> Result<Arc<Self>> {
        Arc::pin_init(
            pin_init!(Self {
                answer <- new_mutex!((Report::new(), 0), "bench_answer"),
            }),
            GFP_KERNEL,
        )
    }

    fn write(this: ArcBorrow<'_, Self>, mut from: UserSliceReader, len: usize) -> Result<usize> {
        let mut line = [0; LINE_LEN_MAX];
        let line = line.get_mut(..len).ok_or(E2BIG)?;
        from.read_slice(line)?;
        let line = core::str::from_utf8(line).map_err(|_| EINVAL)?;
        // Another command of this file runs: its answer is wanted.
        let mut answer = this.answer.try_lock().ok_or(EBUSY)?;
        *answer = (Report::new(), 0);
        if let Err(fault) = verbs::run(line, &mut answer.0) {
            answer.0.fail(&fault);
            return Err(fault.error());
        }
        Ok(len)
    }

    fn read(
        this: ArcBorrow<'_, Self>,
        _file: &File,
        to: &mut UserSliceWriter,
        len: usize,
    ) -> Result<usize> {
        let (report, position) = &mut *this.answer.lock();
        let rest = &report.bytes()[*position..];
        let count = rest.len().min(len);
        to.write_slice(&rest[..count])?;
        *position += count;
        Ok(count)
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! POSIX locks of file systems: the daemon that reads and writes `dlm_plock` keeps them, the four
//! functions of `capi.rs` ask it.
//!
//! `lockcore/plock.rs` matches answers to requests. A task waits for its answer until it is killed,
//! one that waits for a lock until a signal comes; the request is then cancelled, and the task goes
//! when the daemon has said what became of it: it might have given the lock. A daemon that dies
//! owes nobody anything: its requests are there for the next one, and tasks that were killed
//! meanwhile go.
//!
//! The VFS keeps a record of the locks of this node, by which it knows what to unlock when a file
//! is closed. It is written after a lock was given and before one is given up, so that it never has
//! one that the daemon has not.

use kernel::{
    bindings,
    fs::{
        file::flags,
        File, //
    },
    new_mutex,
    new_poll_condvar,
    prelude::*,
    str::CString,
    sync::{
        atomic::{
            ordering,
            Atomic, //
        },
        poll::{
            PollCondVar,
            PollTable, //
        },
        Arc,
        ArcBorrow,
        Mutex, //
    },
    uaccess::{
        UserSliceReader,
        UserSliceWriter, //
    }, //
};

use crate::ffi::{
    completion::Latch,
    errno,
    file_lock::{
        Deferred,
        FileLock,
        InTheWay,
        DEFERRED, //
    },
    memory::{
        self,
        NoReclaim, //
    },
    misc::{
        FileOps,
        Misc, //
    },
    rcu::Published,
    task::{
        self,
        Program, //
    },
    time,
    trace, //
};
use crate::lockcore::plock::{
    GivenUp,
    Handle,
    Requests,
    Told, //
};
use crate::lockspace::Lockspace;
use crate::uapi::plock::{
    Record,
    CANCEL,
    FLAG_CLOSE,
    GET,
    LOCK,
    RECORD_LEN,
    UNLOCK, //
};

/// Pause before the VFS is asked again to note a lock.
const NOTE_PAUSE_MS: u32 = 10;

/// First pause before a lock of an open file is asked for again that waits in a circle; also
/// between two looks for a signal.
const CIRCLE_PAUSE_MS: u32 = 100;

/// The pause doubles up to so many times the first, for each request goes to all members.
const CIRCLE_PAUSES_MAX: u32 = 20;

/// Between two looks of a killed task at what the daemon owes it.
const OWED_PAUSE_MS: u32 = 10;

/// The requests, for those who do not come by the device.
static PLOCKS: Published<Arc<Plocks>> = Published::new();

/// The receiver of an answer.
enum Caller {
    /// A task that waits.
    Waits(Arc<Call>),
    /// lockd, which left a callback.
    Deferred(Deferred),
}

/// A task that waits for an answer.
#[pin_data]
struct Call {
    #[pin]
    answered: Latch,
    /// Written before `answered` is opened. A leaf.
    #[pin]
    answer: Mutex<Record>,
}

impl Call {
    fn new() -> Result<Arc<Self>> {
        Arc::pin_init(
            pin_init!(Self {
                answered <- Latch::new(),
                answer <- new_mutex!(Record::default(), "dlm_plock_answer"),
            }),
            GFP_KERNEL,
        )
    }

    fn tell(&self, answer: Record) {
        *self.answer.lock() = answer;
        self.answered.open();
    }

    fn answer(&self) -> Record {
        self.answered.wait();
        *self.answer.lock()
    }
}

/// Requests on their way to the daemon and back.
#[pin_data]
pub(crate) struct Plocks {
    /// A leaf: nobody waits and nobody is told under it.
    #[pin]
    requests: Mutex<Requests<Caller>>,
    /// Notified when there is something to read.
    #[pin]
    readable: PollCondVar,
    /// Number of the last open file of the device.
    files: Atomic<u64>,
    /// The program that has the device open.
    #[pin]
    reader: Mutex<Option<Program>>,
}

impl Plocks {
    /// Sends a request; [`ENOMEM`] only after long.
    fn send(&self, record: Record, caller: Option<Caller>) -> Result<Handle> {
        let sleeps = matches!(caller, Some(Caller::Waits(_)));
        let mut caller = caller;
        let handle = memory::persist(|| {
            let sent = self.requests.lock().send(record, caller.take());
            sent.map_err(|back| {
                caller = back;
                ENOMEM
            })
        })?;
        if sleeps {
            // The daemon can have this processor: no other one has to be woken for it.
            self.readable.notify_sync();
        } else {
            self.readable.notify_all();
        }
        Ok(handle)
    }

    /// Sends what must not get lost.
    fn send_surely(&self, record: Record) {
        memory::patiently(|| self.send(record, None));
    }

    /// Sends a request and waits for its answer. [`EINTR`]: the task was killed, and the request
    /// has left nothing behind.
    fn ask(&self, record: Record) -> Result<Record> {
        let call = Call::new()?;
        let handle = self.send(record, Some(Caller::Waits(call.clone())))?;
        if record.wait != 0 && call.answered.wait_interruptible().is_err() {
            self.interrupt(handle)?;
        }
        self.wait(handle, &call)
    }

    /// A signal came for a task that waits for a lock. [`EINTR`]: nobody had read that; otherwise
    /// the answer comes soon, and may be that the wait is over.
    fn interrupt(&self, handle: Handle) -> Result {
        if self.requests.lock().give_up(handle) == GivenUp::Gone {
            return Err(EINTR);
        }
        // Without the cancel, even a killed task would wait until the lock is granted.
        while !self.requests.lock().cancel(handle) {
            memory::wait_for_some();
        }
        self.readable.notify_all();
        Ok(())
    }

    fn wait(&self, handle: Handle, call: &Call) -> Result<Record> {
        while call.answered.wait_killable().is_err() {
            match self.requests.lock().give_up(handle) {
                GivenUp::Gone => return Err(EINTR),
                GivenUp::Answered => break,
                GivenUp::Owed => {}
            }
            time::sleep_ms(OWED_PAUSE_MS);
        }
        Ok(call.answer())
    }

    /// Hands an answer to the caller that asked for the lock.
    fn tell(&self, told: Told<Caller>) {
        let answer = told.answer;
        match told.caller {
            Caller::Waits(call) => call.tell(answer),
            Caller::Deferred(deferred) if answer.rv != 0 => deferred.refuse(answer.rv),
            Caller::Deferred(deferred) => {
                if !deferred.give() {
                    self.send_surely(Record {
                        optype: UNLOCK,
                        wait: 0,
                        flags: FLAG_CLOSE,
                        ..answer
                    });
                }
            }
        }
    }
}

/// The requests; there while the module is.
fn plocks() -> Result<Arc<Plocks>> {
    PLOCKS.read(|plocks| plocks.clone()).ok_or(ENODEV)
}

/// Builds a record with the fields that all requests share.
fn record(ls: &Lockspace, number: u64, lock: &FileLock<'_>, optype: u8) -> Record {
    let (start, end) = lock.range();
    Record {
        optype,
        ex: u8::from(lock.is_exclusive()),
        pid: lock.pid(),
        fsid: ls.id(),
        number,
        start,
        end,
        owner: lock.owner(),
        ..Record::default()
    }
}

/// The result in an answer, as the caller gets it.
fn result(answer: &Record) -> Result {
    match answer.rv {
        0 => Ok(()),
        number => Err(Error::from_errno(number)),
    }
}

/// `dlm_posix_lock()`: 0, or that the caller is called later.
pub(crate) fn lock(ls: &Lockspace, number: u64, lock: &mut FileLock<'_>) -> Result<c_int> {
    let _memory = NoReclaim::enter();
    let plocks = plocks()?;
    let record = Record {
        wait: u8::from(lock.may_wait()),
        ..record(ls, number, lock, LOCK)
    };
    if lock.is_deferred() {
        plocks.send(record, Some(Caller::Deferred(lock.defer()?)))?;
        return Ok(DEFERRED);
    }
    let mut pauses = 1;
    while let Err(e) = result(&plocks.ask(record)?) {
        // Nobody is promised to be told of deadlocks among locks of open files: threads can share
        // one, so that who waits in a circle need not wait for ever. The daemon does not know which
        // locks these are, and would have to be another one on all nodes for that.
        if e.to_errno() != errno::EDEADLK.to_errno() || !lock.is_of_open_file() {
            return Err(e);
        }
        for _ in 0..pauses {
            time::sleep_ms(CIRCLE_PAUSE_MS);
            if task::has_signal() {
                return Err(EINTR);
            }
        }
        pauses = (pauses * 2).min(CIRCLE_PAUSES_MAX);
    }
    note_given(lock);
    Ok(0)
}

/// Has the VFS note a lock that was given, however long that takes: nobody would unlock it when the
/// file is closed. It cannot be given back, for what its owner had there before is gone.
fn note_given(lock: &mut FileLock<'_>) {
    while let Err(e) = lock.record_given() {
        if e == ENOMEM {
            memory::wait_for_some();
            continue;
        }
        // A signal came while another task had not noted yet that it has given way, or each of two
        // waits for the other to do so. Forgetting this task's earlier lock keeps it from blocking
        // anybody.
        let _noted = lock.forget();
        time::sleep_ms(NOTE_PAUSE_MS);
    }
}

/// `dlm_posix_unlock()`: waits for the daemon, unless the file is being closed.
pub(crate) fn unlock(ls: &Lockspace, number: u64, lock: &mut FileLock<'_>) -> Result<c_int> {
    let _memory = NoReclaim::enter();
    let plocks = plocks()?;
    let record = Record {
        ex: 0,
        ..record(ls, number, lock, UNLOCK)
    };
    match lock.forget() {
        Ok(true) => {}
        Ok(false) => return Ok(0),
        Err(e) => pr_err!(
            "{}: cannot record the unlock of file {number:#x} in the VFS: {e:?}\n",
            ls.display_name()
        ),
    }
    if lock.is_close() {
        plocks.send_surely(Record {
            flags: FLAG_CLOSE,
            ..record
        });
        return Ok(0);
    }
    // The VFS has forgotten it: nobody would ask again.
    let answer = memory::insist(|| plocks.ask(record))?;
    match result(&answer) {
        Err(e) if e != ENOENT => Err(e),
        Ok(()) | Err(_) => Ok(0),
    }
}

/// `dlm_posix_cancel()`: only for a caller that left a callback. [`EINTR`] when the wait is over.
pub(crate) fn cancel(ls: &Lockspace, number: u64, lock: &mut FileLock<'_>) -> Result<c_int> {
    if !lock.is_deferred() {
        return Err(errno::EOPNOTSUPP.into());
    }
    let answer = {
        let _memory = NoReclaim::enter();
        let (plocks, record) = (plocks()?, record(ls, number, lock, CANCEL));
        // lockd does not repeat a cancel.
        memory::insist(|| plocks.ask(record))?
    };
    match result(&answer) {
        Ok(()) => Err(EINTR),
        // It was decided before, so it may have been given.
        Err(e) if e == ENOENT => unlock(ls, number, lock),
        Err(e) => Err(e),
    }
}

/// `dlm_posix_get()`: describes in `lock` a lock that is in its way, if there is one.
pub(crate) fn get(ls: &Lockspace, number: u64, lock: &mut FileLock<'_>) -> Result<c_int> {
    let _memory = NoReclaim::enter();
    let answer = plocks()?.ask(record(ls, number, lock, GET))?;
    let found = (answer.rv > 0).then(|| {
        let pid = answer.pid as i32;
        let is_here = u32::try_from(answer.nodeid) == Ok(ls.own_node());
        InTheWay {
            exclusive: answer.ex != 0,
            pid: if is_here { pid } else { pid.wrapping_neg() },
            start: answer.start,
            end: answer.end,
        }
    });
    lock.tell(found);
    match answer.rv {
        0.. => Ok(0),
        number if Error::from_errno(number) == ENOENT => Ok(0),
        number => Err(Error::from_errno(number)),
    }
}

/// The registered device. Dropping takes it away.
pub(crate) struct Device {
    _misc: Misc<PlockFile>,
}

impl Drop for Device {
    fn drop(&mut self) {
        // No file system uses the module any more.
        drop(PLOCKS.replace(None));
    }
}

/// Registers the device.
pub(crate) fn register() -> Result<Device> {
    let plocks = Arc::pin_init(
        pin_init!(Plocks {
            requests <- new_mutex!(Requests::default(), "dlm_plocks"),
            readable <- new_poll_condvar!("dlm_plocks"),
            files: Atomic::new(0),
            reader <- new_mutex!(None, "dlm_plock_reader"),
        }),
        GFP_KERNEL,
    )?;
    let name = CString::try_from_fmt(fmt!("dlm_plock"))?;
    let shared = KBox::new(plocks.clone(), GFP_KERNEL)?;
    let device = Device {
        _misc: Misc::register(name, plocks)?,
    };
    drop(PLOCKS.replace(Some(shared)));
    Ok(device)
}

/// An open file of the device.
pub(crate) struct PlockFile {
    plocks: Arc<Plocks>,
    /// By which requests know who has read them; not 0.
    reader: u64,
}

impl PlockFile {
    /// Waits until there is a request.
    fn wait(&self) -> Result {
        let mut requests = self.plocks.requests.lock();
        while !requests.is_readable() {
            if self.plocks.readable.wait_interruptible(&mut requests) {
                return Err(ERESTARTSYS);
            }
        }
        Ok(())
    }

    /// Gives the program the oldest request.
    fn take(&self, to: &mut UserSliceWriter) -> Result<usize> {
        let requests = &self.plocks.requests;
        let read = requests.lock().read(self.reader);
        let (handle, record) = read.ok_or(EAGAIN)?;
        let bytes = record.encode();
        if trace::plock_read() {
            trace::tell_plock_read(bytes);
        }
        match to.write_slice(&bytes) {
            Ok(()) => {
                requests.lock().delivered(handle);
                Ok(RECORD_LEN)
            }
            Err(e) => {
                requests.lock().undelivered(handle);
                Err(e)
            }
        }
    }
}

impl FileOps for PlockFile {
    type Device = Arc<Plocks>;

    const POLLS: bool = true;

    /// [`EBUSY`]: a program has it open. A second one would take requests from it that only the
    /// first one can answer, and the end of a lock that it has read would be lost.
    fn open(plocks: &Arc<Plocks>) -> Result<Arc<Self>> {
        let caller = Program::calling();
        let mut present = plocks.reader.lock();
        if let Some(present) = &*present {
            pr_warn!(
                "{} cannot open dlm_plock: {} has it open; stop that process first\n",
                caller,
                present
            );
            return Err(EBUSY);
        }
        let reader = plocks.files.fetch_add(1, ordering::Relaxed).wrapping_add(1);
        let file = Self {
            plocks: plocks.clone(),
            reader,
        };
        let file = Arc::new(file, GFP_KERNEL)?;
        *present = Some(caller);
        Ok(file)
    }

    fn release(this: Arc<Self>) {
        this.plocks.requests.lock().return_all(this.reader);
        // The next one finds what this one leaves.
        *this.plocks.reader.lock() = None;
        this.plocks.readable.notify_all();
    }

    /// Takes the oldest request; [`EAGAIN`] if there is none, whatever the file's flags. A program
    /// that has room for several gets as many as there are, and waits for the first unless its
    /// file does not block: then it needs no `poll`. The in-tree module gives it one, or `EAGAIN`.
    fn read(
        this: ArcBorrow<'_, Self>,
        file: &File,
        to: &mut UserSliceWriter,
        len: usize,
    ) -> Result<usize> {
        let room = len / RECORD_LEN;
        if room == 0 {
            return Err(EINVAL);
        }
        if room > 1 && file.flags() & flags::O_NONBLOCK == 0 {
            this.wait()?;
        }
        let first = this.take(to)?;
        // Records already taken must be reported; an error will recur on the next read.
        let more = (1..room).map_while(|_| this.take(to).ok());
        Ok(first + more.sum::<usize>())
    }

    /// An answer. That no request matches is no error: its asker may have been killed.
    fn write(this: ArcBorrow<'_, Self>, mut from: UserSliceReader, len: usize) -> Result<usize> {
        if len != RECORD_LEN {
            return Err(EINVAL);
        }
        let mut bytes = [0; RECORD_LEN];
        from.read_slice(&mut bytes)?;
        if trace::plock_write() {
            trace::tell_plock_write(bytes);
        }
        let answer = Record::decode(&bytes).map_err(|_| EINVAL)?;
        let told = this.plocks.requests.lock().answer(&answer);
        for told in told.into_iter().flatten() {
            this.plocks.tell(told);
        }
        Ok(RECORD_LEN)
    }

    fn poll(this: ArcBorrow<'_, Self>, file: &File, table: PollTable<'_>) -> u32 {
        table.register_wait(file, &this.plocks.readable);
        if this.plocks.requests.lock().is_readable() {
            bindings::POLLIN | bindings::POLLRDNORM
        } else {
            0
        }
    }
}

// SPDX-License-Identifier: MIT OR Apache-2.0
//! Races and failures, against a socket on which the test plays the kernel. The scenario `library`
//! runs the same code on both real modules.

use std::fs;
use std::fs::File;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixDatagram;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::Mutex;
use std::sync::MutexGuard;
use std::sync::PoisonError;
use std::time::Duration;

use tempfile::TempDir;

use super::device::Device;
use super::handle::Pool;
use super::port::Port;
use super::record::*;
use super::*;
use crate::Error;

const HUNG: Option<Duration> = Some(Duration::from_secs(30));
const NOW: Option<Duration> = Some(Duration::ZERO);
const WRITER: Options = Options::new(Mode::Exclusive).with_value();
const LOCK: u8 = 1;
const UNLOCK: u8 = 2;

struct Kernel {
    lockspace: Lockspace,
    socket: UnixDatagram,
    dir: TempDir,
}

type Bytes = [u8; 184];

impl Kernel {
    fn new() -> Self {
        Self::within(tempfile::tempdir().unwrap())
    }

    fn within(dir: TempDir) -> Self {
        let path = dir.path().join("null");
        File::create(&path).unwrap();
        let (device, _) = Device::open("test", path, dir.path().into(), Duration::ZERO).unwrap();
        let (socket, file) = UnixDatagram::pair().unwrap();
        socket.set_read_timeout(HUNG).unwrap();
        file.set_nonblocking(true).unwrap();
        let lockspace = Lockspace(Pool::new(
            device,
            Port::new(OwnedFd::from(file).into(), None),
        ));
        Self {
            lockspace,
            socket,
            dir,
        }
    }

    #[track_caller]
    fn expect(&self, command: u8, flags: u32) -> Bytes {
        let mut bytes = [0; _];
        self.socket.recv(&mut bytes).unwrap();
        assert_eq!(
            (bytes[12], &bytes[20..24]),
            (command, &flags.to_ne_bytes()[..])
        );
        bytes
    }

    fn complete(&self, request: &Bytes, status: i32, value: Value) {
        let mut result = [0; RESULT_LEN];
        result[16..24].copy_from_slice(&request[56..64]);
        result[24..32].copy_from_slice(&request[48..56]);
        result[40..44].copy_from_slice(&status.to_ne_bytes());
        match value {
            Value::Valid(block) => result[72..].copy_from_slice(&block),
            Value::Invalid => result[48] = 2,
            Value::Empty => {}
        }
        self.socket.send(&result).unwrap();
    }

    fn grant(&self, mode: Mode, value: Value) -> Guard {
        let options = Options::new(mode).with_value();
        let mut request = self.lockspace.request("a", options).unwrap();
        self.complete(&self.expect(LOCK, VALBLK), 0, value);
        request.wait(HUNG).unwrap()
    }
}

#[test]
fn a_grant_that_beats_the_cancel_is_released_with_its_value() {
    let kernel = Kernel::new();
    drop(kernel.lockspace.request("a", WRITER).unwrap());
    let request = kernel.expect(LOCK, VALBLK);
    kernel.expect(UNLOCK, CANCEL);
    kernel.complete(&request, 0, Value::Valid([7; 32]));
    assert_eq!(kernel.expect(UNLOCK, VALBLK)[88..120], [7; 32]);
}

/// Renames the device as a leave does, while a dropped request waits for its result.
fn hide_during_a_cancel(kernel: &Kernel) -> Bytes {
    drop(kernel.lockspace.request("a", WRITER).unwrap());
    let request = kernel.expect(LOCK, VALBLK);
    kernel.expect(UNLOCK, CANCEL);
    let dir = kernel.dir.path();
    fs::rename(dir.join("null"), dir.join(".null")).unwrap();
    request
}

/// The leave may be called off, and a file that other locks share is never closed.
#[test]
fn a_release_continues_while_the_kernel_has_the_hidden_device() {
    let dir = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink("/dev/null", dir.path().join("null")).unwrap();
    let kernel = Kernel::within(dir);
    kernel.complete(&hide_during_a_cancel(&kernel), 0, Value::Empty);
    // Some containers have no sysfs.
    if Path::new("/sys/dev/char/1:3").exists() {
        kernel.expect(UNLOCK, VALBLK);
    }
}

/// The in-tree module answers no more, and its leave waits until all files are closed.
#[test]
fn a_release_closes_its_file_once_the_hidden_device_is_removed() {
    let kernel = Kernel::new();
    let pool = std::sync::Arc::downgrade(&kernel.lockspace.0);
    hide_during_a_cancel(&kernel);
    drop(kernel.lockspace);
    let start = std::time::Instant::now();
    while pool.strong_count() > 0 {
        assert!(Some(start.elapsed()) < HUNG);
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[tokio::test]
async fn a_dropped_future_cancels_its_request() {
    let kernel = Kernel::new();
    let lockspace = kernel.lockspace.clone();
    let task = tokio::spawn(async move {
        tokio::time::timeout(Duration::ZERO, lockspace.lock_async("a", WRITER)).await
    });
    assert!(task.await.unwrap().is_err());
    kernel.expect(LOCK, VALBLK);
    kernel.expect(UNLOCK, CANCEL);
}

#[test]
fn a_result_of_the_files_previous_lock_is_not_a_grant() {
    let kernel = Kernel::new();
    drop(kernel.grant(Mode::Exclusive, Value::Empty));
    let unlock = kernel.expect(UNLOCK, VALBLK);
    let mut request = kernel.lockspace.request("b", WRITER).unwrap();
    let sent = kernel.expect(LOCK, VALBLK);
    kernel.complete(&unlock, UNLOCKED, Value::Empty);
    assert!(matches!(request.wait(NOW), Err(Error::Timeout)));
    kernel.complete(&sent, 0, Value::Empty);
    assert_eq!(request.wait(HUNG).unwrap().mode(), Mode::Exclusive);
    assert!(matches!(request.wait(NOW), Err(Error::Misuse { .. })));
}

#[test]
fn the_mode_follows_the_race_between_conversion_and_cancel() {
    for (status, mode) in [(0, Mode::Exclusive), (CANCELLED, Mode::ProtectedRead)] {
        let kernel = Kernel::new();
        let mut guard = kernel.grant(Mode::ProtectedRead, Value::Empty);
        guard.start_convert(Mode::Exclusive).unwrap();
        let conversion = kernel.expect(LOCK, VALBLK | CONVERT);
        assert!(matches!(guard.cancel_convert(), Err(Error::Timeout)));
        kernel.expect(UNLOCK, CANCEL);
        kernel.complete(&conversion, status, Value::Empty);
        assert_eq!(guard.wait_converted(HUNG).is_ok(), status == 0);
        assert_eq!(guard.mode(), mode);
    }
}

#[test]
fn a_pending_conversion_claims_only_what_both_modes_allow() {
    for (old, new, held) in [
        (Mode::Exclusive, Mode::Null, Mode::Null),
        (Mode::ProtectedRead, Mode::Exclusive, Mode::ProtectedRead),
        (
            Mode::ProtectedRead,
            Mode::ConcurrentWrite,
            Mode::ConcurrentRead,
        ),
    ] {
        let kernel = Kernel::new();
        let mut guard = kernel.grant(old, Value::Empty);
        guard.start_convert(new).unwrap();
        assert_eq!(guard.mode(), held);
        assert!(matches!(guard.token(NOW), Err(Error::Misuse { .. })));
    }
}

#[test]
fn an_invalid_value_stays_invalid_and_a_panic_invalidates() {
    let kernel = Kernel::new();
    drop(kernel.grant(Mode::Exclusive, Value::Invalid));
    kernel.expect(UNLOCK, VALBLK | IVVALBLK);
    let guard = kernel.grant(Mode::Exclusive, Value::Valid([7; 32]));
    let crash = std::thread::spawn(move || panic!("while holding {:?}", guard.mode()));
    assert!(crash.join().is_err());
    kernel.expect(UNLOCK, VALBLK | IVVALBLK);
}

#[test]
fn requests_do_not_pile_up_behind_a_stalled_write() {
    let kernel = Kernel::new();
    let worker = &kernel.lockspace.0.device.worker;
    let (_resume, stall) = std::sync::mpsc::channel::<()>();
    worker.run(move || _ = stall.recv()).unwrap();
    for _ in 0..200 {
        assert!(kernel.lockspace.lock("a", WRITER, NOW).is_err());
    }
    assert!(worker.backlog() < 70, "{}", worker.backlog());
}

#[test]
fn a_removed_lockspace_ends_a_wait() {
    let kernel = Kernel::new();
    let mut request = kernel.lockspace.request("a", WRITER).unwrap();
    fs::remove_file(kernel.dir.path().join("null")).unwrap();
    assert!(matches!(request.wait(HUNG), Err(Error::LockLost { .. })));
}

#[test]
fn a_grant_that_is_read_after_a_leave_gives_no_guard() {
    let kernel = Kernel::new();
    let mut request = kernel.lockspace.request("a", WRITER).unwrap();
    kernel.complete(&kernel.expect(LOCK, VALBLK), 0, Value::Empty);
    let device = kernel.dir.path().join("null");
    fs::rename(&device, device.with_extension("leaving")).unwrap();
    assert!(matches!(request.wait(HUNG), Err(Error::LockLost { .. })));
}

/// Until its exec, a child has a copy of every descriptor, which delays the effect of a close. So a
/// test that closes cmand's descriptors must not overlap one that starts a process.
fn without_children() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}

fn start_cmand(dir: &Path) -> UnixListener {
    let _ = fs::remove_file(dir.join("cmand.tokens"));
    UnixListener::bind(dir.join("cmand.tokens")).unwrap()
}

fn gain_quorum(dir: &Path) -> File {
    let path = dir.join("cmand.quorate");
    let _ = fs::remove_file(&path);
    nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).unwrap();
    File::options().read(true).write(true).open(path).unwrap()
}

#[test]
fn a_lock_survives_a_gap_in_quorum_but_not_a_restart_of_cmand() {
    let _turn = without_children();
    let dir = tempfile::tempdir().unwrap();
    let (cmand, quorum) = (start_cmand(dir.path()), gain_quorum(dir.path()));
    let kernel = Kernel::within(dir);
    let (guard, dir) = (
        kernel.grant(Mode::Exclusive, Value::Empty),
        kernel.dir.path(),
    );
    assert!(guard.wait_lost(NOW).is_none());
    drop(quorum);
    assert!(matches!(guard.wait_lost(HUNG), Some(Error::NoQuorum)));
    assert!(matches!(
        kernel.lockspace.request("b", WRITER),
        Err(Error::NoQuorum)
    ));
    let quorum = gain_quorum(dir);
    assert!(guard.is_held());
    drop((cmand, quorum));
    let _restarted = (start_cmand(dir), gain_quorum(dir));
    assert!(matches!(guard.check(), Err(Error::LockLost { .. })));
    assert!(matches!(guard.token(NOW), Err(Error::LockLost { .. })));
}

#[test]
fn bad_names_are_refused() {
    let long = "x".repeat(65);
    for name in ["", "a/b", "a\0", "plock", &long] {
        assert!(
            matches!(Lockspace::open(name), Err(Error::InvalidName { .. })),
            "{name:?}"
        );
    }
    for name in ["", &long] {
        let refused = Kernel::new().lockspace.try_lock(name, WRITER);
        assert!(matches!(refused, Err(Error::InvalidName { .. })));
    }
}

#[test]
fn only_a_blocking_call_names_the_thread_as_the_owner() {
    let kernel = Kernel::new();
    let owner = |request: &Bytes| u64::from_ne_bytes(*request[32..].first_chunk().unwrap());
    let thread = Owner::current_thread();
    let mut guard = kernel.grant(Mode::ProtectedRead, Value::Empty);
    assert!(guard.convert(Mode::Exclusive, NOW).is_err());
    let conversion = kernel.expect(LOCK, VALBLK | CONVERT);
    assert_eq!(owner(&conversion), thread.get().get());
    kernel.expect(UNLOCK, CANCEL);
    kernel.complete(&conversion, CANCELLED, Value::Empty);
    guard.start_convert(Mode::Exclusive).unwrap();
    let nobody = owner(&kernel.expect(LOCK, VALBLK | CONVERT));
    assert!(![0, thread.get().get()].contains(&nobody));
    let other = std::thread::spawn(Owner::current_thread).join().unwrap();
    assert!(thread != other && thread != Owner::thread_of(std::process::id() + 1));
}

/// cmand's FIFO closes before its sockets when it is killed.
#[test]
fn a_dying_cmand_is_not_taken_for_a_loss_of_quorum() {
    let _turn = without_children();
    let dir = tempfile::tempdir().unwrap();
    let (_cmand, quorum) = (start_cmand(dir.path()), gain_quorum(dir.path()));
    let epoch = std::time::SystemTime::UNIX_EPOCH;
    let unstamped = fs::FileTimes::new().set_accessed(epoch).set_modified(epoch);
    quorum.set_times(unstamped).unwrap();
    let kernel = Kernel::within(dir);
    drop(quorum);
    let error = kernel.lockspace.check().unwrap_err();
    assert!(matches!(error, Error::LockLost { .. }), "{error}");
}

/// The descriptor limit applies to the whole process, so the test runs itself in another.
#[tokio::test]
async fn a_lack_of_descriptors_is_not_a_lost_lock() {
    const NAME: &str = "a_lack_of_descriptors_is_not_a_lost_lock";
    if std::env::var_os(NAME).is_none() {
        let _turn = without_children();
        let mut child = std::process::Command::new("sh");
        child.args(["-c", r#"ulimit -n 64 && exec "$@""#, "sh"]);
        child.arg(std::env::current_exe().unwrap()).arg(NAME);
        let output = child.env(NAME, "1").output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        return assert!(text.contains("ok. 1 passed"), "{text}");
    }
    let dir = tempfile::tempdir().unwrap();
    let (_cmand, quorum) = (start_cmand(dir.path()), gain_quorum(dir.path()));
    let kernel = Kernel::within(dir);
    let guard = kernel.grant(Mode::Exclusive, Value::Empty);
    let files: Vec<_> = std::iter::from_fn(|| File::open("/dev/null").ok()).collect();
    // The second wait for the same descriptor needs a copy of it.
    let mut losses = std::pin::pin!(async {
        tokio::select! {
            error = guard.wait_lost_async() => error,
            error = guard.wait_lost_async() => error,
        }
    });
    let early = tokio::time::timeout(Duration::from_millis(50), &mut losses).await;
    assert!(early.is_err(), "{early:?}");
    drop((files, quorum));
    assert!(matches!(losses.await, Error::NoQuorum));
}

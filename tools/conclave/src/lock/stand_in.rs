// SPDX-License-Identifier: MIT OR Apache-2.0
//! The client of `conclave-local`, which offers the device interface on a socket.
//!
//! A connection to the `SOCK_SEQPACKET` socket starts with the lockspace's name, and the answer is
//! its id. It then stands for an open file, and carries that file's results. One further
//! connection carries the writes: a file's id and the record. Each answer is the return value of
//! the write, or a negative errno. Ids and answers have 8 bytes, in host byte order.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::os::fd::AsRawFd;
use std::os::fd::BorrowedFd;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Duration;

use nix::errno::Errno;
use nix::fcntl::FcntlArg;
use nix::fcntl::OFlag;
use nix::poll::PollFd;
use nix::poll::PollFlags;
use nix::poll::PollTimeout;
use nix::sys::socket;
use nix::sys::socket::MsgFlags;

use crate::wait::locked;

pub(super) const SOCKET: &str = "dlm.sock";

/// The pause before a write is repeated that the loss of quorum has stopped.
const RETRY: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub(super) struct Session {
    path: PathBuf,
    lockspace: String,
    writes: OwnedFd,
    /// Held from a write until its answer.
    turn: Mutex<()>,
}

impl Session {
    pub(super) fn open(path: &Path, lockspace: &str) -> io::Result<Self> {
        Ok(Self {
            writes: connect(path, lockspace)?.0,
            path: path.into(),
            lockspace: lockspace.into(),
            turn: Mutex::default(),
        })
    }

    /// False once the stand-in has exited, or has failed this process.
    pub(super) fn is_open(&self) -> bool {
        let mut fds = [PollFd::new(self.as_fd(), PollFlags::empty())];
        nix::poll::poll(&mut fds, PollTimeout::ZERO) != Ok(1)
    }

    pub(super) fn open_file(&self) -> io::Result<(File, u64)> {
        let (fd, id) = connect(&self.path, &self.lockspace)?;
        nix::fcntl::fcntl(&fd, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
        Ok((fd.into(), id))
    }

    /// Like a write to the device, this sleeps while there is no quorum.
    pub(super) fn write(&self, file: u64, record: &[u8]) -> nix::Result<usize> {
        let packet = [&file.to_ne_bytes(), record].concat();
        loop {
            let turn = locked(&self.turn);
            match call(&self.writes, &packet) {
                Err(Errno::EAGAIN) => drop(turn),
                result => return result.map(|id| id as usize),
            }
            std::thread::sleep(RETRY);
        }
    }
}

impl AsFd for Session {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.writes.as_fd()
    }
}

fn connect(path: &Path, lockspace: &str) -> nix::Result<(OwnedFd, u64)> {
    let (family, flags) = (socket::AddressFamily::Unix, socket::SockFlag::SOCK_CLOEXEC);
    let fd = socket::socket(family, socket::SockType::SeqPacket, flags, None)?;
    let address = socket::UnixAddr::new(path)?;
    uninterrupted(|| socket::connect(fd.as_raw_fd(), &address))?;
    let id = call(&fd, lockspace.as_bytes())?;
    Ok((fd, id))
}

fn call(fd: &OwnedFd, packet: &[u8]) -> nix::Result<u64> {
    let mut answer = [0; 8];
    let received = uninterrupted(|| socket::send(fd.as_raw_fd(), packet, MsgFlags::MSG_NOSIGNAL))
        .and_then(|_| uninterrupted(|| nix::unistd::read(fd, &mut answer)));
    match (received, i64::from_ne_bytes(answer)) {
        (Ok(8), value @ 0..) => Ok(value.cast_unsigned()),
        (Ok(8), errno) => Err(Errno::from_raw(errno.wrapping_neg() as i32)),
        _ => Err(Errno::ENODEV),
    }
}

fn uninterrupted<T>(mut call: impl FnMut() -> nix::Result<T>) -> nix::Result<T> {
    loop {
        match call() {
            Err(Errno::EINTR) => {}
            result => return result,
        }
    }
}

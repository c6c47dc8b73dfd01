// SPDX-License-Identifier: MIT OR Apache-2.0
//! Fencing tokens, and the client of cmand's token socket, which cmand(8) describes.

use std::fmt;
use std::io::ErrorKind;
use std::io::Read;
use std::os::fd::AsFd;
use std::os::fd::BorrowedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;
use std::time::Instant;

use nix::errno::Errno;
use nix::poll::PollFd;
use nix::poll::PollFlags;
use nix::sys::socket::SockType;

use crate::Error;
use crate::Result;
use crate::paths;
use crate::paths::runtime_dir;

/// A number that is greater than the tokens of all earlier holders of the lock.
///
/// Send it with each write, and have the storage reject a token below the highest that it has seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub(crate) u64);

impl Token {
    /// The number. It also fits a signed 64-bit integer, but not a floating-point number.
    #[must_use]
    pub fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A request to cmand. It becomes readable when the answer has arrived.
#[derive(Debug)]
pub(crate) struct TokenRequest(UnixStream);

impl TokenRequest {
    /// Does not block.
    pub(crate) fn send() -> Result<Self> {
        Self::send_in(&runtime_dir())
    }

    pub(crate) fn send_in(directory: &Path) -> Result<Self> {
        let (daemon, path) = ("cmand", directory.join("cmand.tokens"));
        match paths::connect(&path, SockType::Stream) {
            Ok(fd) => Ok(Self(fd.into())),
            Err(Errno::ENOENT | Errno::ECONNREFUSED) => Err(Error::NoDaemon { daemon, path }),
            Err(Errno::EAGAIN) => Err(refused("cmand has too many requests; try again later")),
            Err(errno) => Err(Error::system("connect to cmand")(errno)),
        }
    }

    pub(crate) fn wait(&self, timeout: Option<Duration>) -> Result<Token> {
        let (start, mut line) = (Instant::now(), [0; 256]);
        loop {
            // cmand writes its answer in one piece.
            match (&self.0).read(&mut line) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                result => return parse(&line[..result.unwrap_or(0)]),
            }
            let left = timeout.map(|it| it.saturating_sub(start.elapsed()));
            if left == Some(Duration::ZERO) {
                return Err(Error::Timeout);
            }
            let slice = left.map(|it| it.min(Duration::from_hours(1)).into());
            let mut fds = [PollFd::new(self.as_fd(), PollFlags::POLLIN)];
            match nix::poll::ppoll(&mut fds, slice, None) {
                Ok(_) | Err(Errno::EINTR) => {}
                Err(errno) => return Err(Error::system("wait for cmand")(errno)),
            }
        }
    }
}

impl AsFd for TokenRequest {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

fn refused(reason: &str) -> Error {
    let reason = reason.to_owned();
    Error::NoToken { reason }
}

pub(crate) fn parse(answer: &[u8]) -> Result<Token> {
    match String::from_utf8_lossy(answer).strip_suffix('\n') {
        None => Err(refused("cmand exited before it answered; check its log")),
        Some("inquorate") => Err(Error::NoQuorum),
        Some(line) => line.parse().map(Token).map_err(|_| refused(line)),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn only_a_whole_number_from_a_running_daemon_is_a_token() {
        let directory = tempfile::tempdir().unwrap();
        let send = || TokenRequest::send_in(directory.path());
        assert!(matches!(send(), Err(Error::NoDaemon { .. })));
        let listener = UnixListener::bind(directory.path().join("cmand.tokens")).unwrap();
        let answered = |answer: &[u8]| {
            let request = send().unwrap();
            listener.accept().unwrap().0.write_all(answer).unwrap();
            request.wait(Some(Duration::MAX))
        };
        assert_eq!(answered(b"42\n").unwrap().get(), 42);
        assert!(matches!(answered(b"inquorate\n"), Err(Error::NoQuorum)));
        for answer in [&b"4"[..], b"", b"upgrade n2\n", b"\xff\n", b"-1\n"] {
            assert!(matches!(answered(answer), Err(Error::NoToken { .. })));
        }
        let unanswered = send().unwrap().wait(Some(Duration::from_millis(1)));
        assert!(matches!(unanswered, Err(Error::Timeout)));
    }
}

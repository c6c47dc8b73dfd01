// SPDX-License-Identifier: MIT OR Apache-2.0
//! One membership: the socket to groupd. Every method may be abandoned at any `await`.

use std::collections::VecDeque;
use std::fmt;
use std::marker::PhantomData;
use std::os::fd::AsFd;
use std::os::fd::AsRawFd;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::path::PathBuf;
use std::sync::Arc;

use conclave_services::Departure;
use conclave_services::GroupError;
use conclave_services::Member;
use conclave_services::Service;
use conclave_services::Summary;
use conclave_services::protocol;
use conclave_services::protocol::BACKLOG_LIMIT;
use conclave_services::protocol::OVERHEAD;
use conclave_services::protocol::ToDaemon;
use conclave_services::protocol::ToProgram;
use conclave_services::protocol::decode;
use conclave_services::protocol::encode;
use nix::errno::Errno;
use nix::sys::socket;
use nix::sys::socket::MsgFlags;

use super::wait::Wait;
use crate::Error;
use crate::Result;
use crate::paths;
use crate::paths::runtime_dir;

/// A group's name, and the groupd through which to reach it. Any string converts to one.
#[derive(Debug, Clone)]
pub struct Address {
    pub(super) name: String,
    socket: PathBuf,
}

impl Address {
    /// For a groupd whose socket is in `directory`, and not in the usual place.
    #[must_use]
    pub fn in_directory(directory: &Path, name: &str) -> Self {
        Self {
            name: name.to_owned(),
            socket: directory.join(protocol::SOCKET),
        }
    }
}

impl<T: AsRef<str>> From<T> for Address {
    fn from(name: T) -> Self {
        Self::in_directory(&runtime_dir(), name.as_ref())
    }
}

enum State {
    Idle,
    /// A request is unanswered.
    Calling,
    Answered(Result<u64, GroupError>),
    Inquorate,
    Closed(GroupError),
}

pub(super) struct Connection<S> {
    pub(super) socket: Arc<OwnedFd>,
    owner: u32,
    member: Member,
    /// What a drop means.
    pub(super) departure: Departure,
    state: State,
    /// Notices that have arrived ahead of an answer.
    notices: VecDeque<Vec<u8>>,
    notice_bytes: usize,
    buffer: Vec<u8>,
    service: PhantomData<S>,
}

fn connect(path: PathBuf) -> Result<OwnedFd> {
    let (daemon, busy) = (
        "groupd",
        "groupd has too many new connections; try again later",
    );
    match paths::connect(&path, socket::SockType::SeqPacket) {
        Ok(fd) => Ok(fd),
        Err(Errno::ENOENT | Errno::ECONNREFUSED) => Err(Error::NoDaemon { daemon, path }),
        Err(Errno::EACCES) => Err(GroupError::Denied.into()),
        Err(Errno::EAGAIN) => Err(GroupError::Full(busy.to_owned()).into()),
        Err(errno) => Err(Error::system("connect to groupd")(errno)),
    }
}

impl<S: Service> Connection<S> {
    pub(super) async fn join(address: Address, terms: S::Terms, wait: Wait) -> Result<Self> {
        protocol::check_name(&address.name)?;
        let mut connection = Self::new(connect(address.socket)?);
        connection.send(ToDaemon::Join(S::KIND, &address.name, &encode(&terms)))?;
        connection.answer(wait).await?;
        Ok(connection)
    }

    /// Sends a request, and waits for its answer.
    pub(super) async fn call(&mut self, request: S::Request, wait: Wait) -> Result<u64> {
        self.submit(&request, wait).await?;
        self.answer(wait).await
    }

    /// Sends a request as its last action, after an abandoned one has been answered.
    pub(super) async fn submit(&mut self, request: &S::Request, wait: Wait) -> Result<()> {
        S::check(request)?;
        self.settle(wait).await?;
        self.send(ToDaemon::Call(&encode(request)))
    }

    /// Waits for the next notice.
    pub(super) async fn notice(&mut self, wait: Wait) -> Result<S::Notice> {
        self.check()?;
        loop {
            if let Some(notice) = self.buffered_notice() {
                return notice;
            }
            self.read(wait).await?;
        }
    }

    pub(super) fn buffered_notice(&mut self) -> Option<Result<S::Notice>> {
        let notice = self.notices.pop_front()?;
        self.notice_bytes -= notice.len() + OVERHEAD;
        Some(decode(&notice).map_err(|error| self.close(error)))
    }
}

impl Connection<()> {
    pub(super) async fn list(socket: PathBuf, wait: Wait) -> Result<Vec<Summary>> {
        let mut connection = Self::new(connect(socket)?);
        connection.send(ToDaemon::List)?;
        connection.answer(wait).await?;
        connection
            .notices
            .iter()
            .map(|it| Ok(decode(it)?))
            .collect()
    }
}

impl<S> Connection<S> {
    fn new(socket: OwnedFd) -> Self {
        Self {
            socket: Arc::new(socket),
            owner: std::process::id(),
            member: Member::default(),
            departure: Departure::Left,
            state: State::Idle,
            notices: VecDeque::new(),
            notice_bytes: 0,
            buffer: vec![0; protocol::PACKET_LIMIT],
            service: PhantomData,
        }
    }

    pub(super) fn member(&self) -> Member {
        self.member
    }

    /// Fails if this process is known not to be a member.
    pub(super) fn check(&self) -> Result<()> {
        match &self.state {
            _ if self.owner != std::process::id() => Err(GroupError::Forked.into()),
            State::Idle | State::Calling | State::Answered(_) => Ok(()),
            State::Inquorate => Err(Error::NoQuorum),
            State::Closed(error) => Err(error.clone().into()),
        }
    }

    /// Waits until no request is unanswered.
    pub(super) async fn settle(&mut self, wait: Wait) -> Result<()> {
        self.check()?;
        while matches!(self.state, State::Calling) {
            self.read(wait).await?;
        }
        Ok(())
    }

    pub(super) async fn answer(&mut self, wait: Wait) -> Result<u64> {
        self.settle(wait).await?;
        if let State::Answered(answer) = std::mem::replace(&mut self.state, State::Idle) {
            return Ok(answer?);
        }
        Ok(0)
    }

    pub(super) fn discard_notices(&mut self) {
        (self.notices, self.notice_bytes) = (VecDeque::new(), 0);
    }

    /// Ends the membership as a failure.
    pub(super) fn close(&mut self, error: GroupError) -> Error {
        self.end(State::Closed(error.clone()));
        error.into()
    }

    fn end(&mut self, state: State) {
        self.state = state;
        self.discard_notices();
        // This cannot fail on a Unix socket.
        let _ = socket::shutdown(self.socket.as_raw_fd(), socket::Shutdown::Both);
    }

    /// Never blocks, because the socket holds at most one other packet.
    fn send(&mut self, packet: ToDaemon<'_>) -> Result<()> {
        match socket::send(
            self.socket.as_raw_fd(),
            &encode(&packet),
            MsgFlags::MSG_NOSIGNAL,
        ) {
            // The next read finds out why groupd has closed the connection.
            Ok(_) | Err(Errno::EPIPE | Errno::ECONNRESET) => self.state = State::Calling,
            Err(errno) => return Err(Error::system("write to groupd")(errno)),
        }
        Ok(())
    }

    /// Handles at most one packet.
    async fn read(&mut self, wait: Wait) -> Result<()> {
        let length = match nix::unistd::read(&self.socket, &mut self.buffer) {
            Ok(0) => return Err(self.close(GroupError::Disconnected)),
            Ok(length) => length,
            // A reset is reported once, ahead of groupd's last packets.
            Err(Errno::EAGAIN | Errno::ECONNRESET) => {
                return wait.readable(self.socket.as_fd()).await;
            }
            Err(errno) => return Err(Error::system("read from groupd")(errno)),
        };
        match decode(&self.buffer[..length]) {
            Ok(ToProgram::Joined(member)) => (self.member, self.state) = (member, State::Idle),
            Ok(ToProgram::Done(number)) => self.state = State::Answered(Ok(number)),
            Ok(ToProgram::Refused(error)) => self.state = State::Answered(Err(error)),
            Ok(ToProgram::Notice(notice)) if self.notice_bytes < BACKLOG_LIMIT => {
                self.notice_bytes += notice.len() + OVERHEAD;
                self.notices.push_back(notice.to_vec());
            }
            Ok(ToProgram::Notice(_)) => return Err(self.close(GroupError::Lagged)),
            Ok(ToProgram::Closed(error)) | Err(error) => return Err(self.close(error)),
            Ok(ToProgram::Inquorate) => {
                self.end(State::Inquorate);
                return Err(Error::NoQuorum);
            }
        }
        Ok(())
    }
}

impl<S> Drop for Connection<S> {
    fn drop(&mut self) {
        if self.check().is_ok() {
            if self.departure == Departure::Left && !std::thread::panicking() {
                // Without this packet, the member counts as failed.
                let _ = self.send(ToDaemon::Leave);
            }
            // A close is not enough if a forked child has a copy of the descriptor.
            self.end(State::Idle);
        }
    }
}

impl<S> fmt::Debug for Connection<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.member, f)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::io::Write;
    use std::os::unix::net::UnixStream;
    use std::time::Duration;

    use conclave_services::group::Group;

    use super::super::wait::complete;
    use super::*;

    #[test]
    fn a_forked_child_can_neither_use_nor_end_the_membership() {
        let (mut parent, mut daemon) = UnixStream::pair().unwrap();
        parent.set_nonblocking(true).unwrap();
        let mut child = Connection::<Group>::new(parent.try_clone().unwrap().into());
        child.owner += 1;
        let wait = Wait::blocking(Some(Duration::ZERO));
        let errors = [
            complete(child.call(vec![1], wait)).unwrap_err(),
            complete(child.notice(wait)).unwrap_err(),
        ];
        for error in errors {
            assert!(matches!(error, Error::Group(GroupError::Forked)));
        }
        drop(child);
        parent.write_all(b"x").unwrap();
        assert_eq!(daemon.read(&mut [0; 16]).unwrap(), 1);
    }
}

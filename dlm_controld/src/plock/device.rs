// SPDX-License-Identifier: GPL-2.0-only
//! The device by which the kernel asks for POSIX locks and is answered, in records.

use std::fs::File;
use std::fs::OpenOptions;
use std::io;
use std::io::Read;
use std::io::Write;
use std::os::fd::AsFd;
use std::sync::Arc;

use dlm_client::device;
use dlm_controld_core::plock::desk::Record;
use dlm_uapi::plock::RECORD_LEN;
use nix::errno::Errno;
use nix::poll::PollFd;
use nix::poll::PollFlags;
use nix::poll::PollTimeout;
use nix::poll::poll;

/// Requests that one read takes.
const READ_LIMIT: usize = 64;

/// The end of the device that takes answers.
#[derive(Debug, Clone)]
pub(super) struct Device(Arc<File>);

impl Device {
    /// Opens the kernel's.
    pub(super) fn open() -> io::Result<Self> {
        let mut options = OpenOptions::new();
        options.read(true).write(true);
        let file = device::open("dlm_plock", &options).map_err(io::Error::other)?;
        Ok(Self::of_file(file))
    }

    pub(super) fn of_file(file: File) -> Self {
        Self(Arc::new(file))
    }

    /// Answers a request.
    pub(super) fn write(&self, answer: &Record) -> io::Result<()> {
        (&*self.0).write_all(&answer.encode())
    }
}

/// The end of the device that gives requests, for the one thread that waits for them.
#[derive(Debug)]
pub(super) struct Requests {
    device: Device,
    /// Our module makes a read wait that has room for several requests, and gives it all there are.
    /// The distribution's never waits and gives one.
    gives_one: bool,
}

impl Requests {
    pub(super) fn new(device: Device) -> Self {
        Self {
            device,
            gives_one: false,
        }
    }

    /// Wraps a device that is known to give one request at a time.
    #[cfg(test)]
    pub(super) fn new_giving_one(device: Device) -> Self {
        Self {
            device,
            gives_one: true,
        }
    }

    /// Waits for requests and takes so many at most.
    pub(super) fn next(&mut self, limit: usize) -> io::Result<Vec<Record>> {
        let mut bytes = [0; RECORD_LEN * READ_LIMIT];
        let room = limit.clamp(1, READ_LIMIT) * RECORD_LEN;
        loop {
            match self.read(&mut bytes[..room]) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.gives_one = true;
                    self.wait()?;
                }
                read => return read,
            }
        }
    }

    /// Another request that is there, if a read gives one at a time. An error comes again when the
    /// next one is waited for.
    pub(super) fn more(&mut self) -> Option<Record> {
        if !self.gives_one {
            return None;
        }
        self.read(&mut [0; RECORD_LEN]).ok()?.pop()
    }

    fn read(&self, bytes: &mut [u8]) -> io::Result<Vec<Record>> {
        let length = loop {
            match (&*self.device.0).read(bytes) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                read => break read?,
            }
        };
        let (records, rest) = bytes[..length].as_chunks();
        if records.is_empty() || !rest.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let unknown =
            || io::Error::other("the kernel uses an unsupported version of the plock interface");
        let records = records.iter().map(Record::decode);
        records.collect::<Option<_>>().ok_or_else(unknown)
    }

    fn wait(&self) -> io::Result<()> {
        let mut files = [PollFd::new(self.device.0.as_fd(), PollFlags::POLLIN)];
        match poll(&mut files, PollTimeout::NONE) {
            Ok(_) | Err(Errno::EINTR) => Ok(()),
            Err(errno) => Err(errno.into()),
        }
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Child processes, HTTP requests and waiting.

use std::fs;
use std::io::Read;
use std::io::Write;
use std::net::TcpStream;
use std::path::Path;
use std::process::Child;
use std::process::Command;
use std::time::Duration;
use std::time::Instant;

pub(crate) use lab::built;
use nix::unistd::Pid;
use tempfile::NamedTempFile;

/// A step that takes this long has hung.
const HUNG: Duration = Duration::from_secs(180);

/// Reads a text until it meets a condition.
#[track_caller]
pub(crate) fn until(read: impl Fn() -> String, is_met: impl Fn(&str) -> bool) -> String {
    let start = Instant::now();
    loop {
        let text = read();
        if is_met(&text) {
            return text;
        }
        assert!(start.elapsed() < HUNG, "timed out with:\n{text}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

#[track_caller]
pub(crate) fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part} in:\n{text}");
    }
}

/// The standard output of a command that must succeed.
pub(crate) fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// A server on loopback, which is killed when this is dropped.
pub(crate) struct Server {
    child: Child,
    log: NamedTempFile,
    pub(crate) port: u16,
}

impl Server {
    /// Starts a program that prints its port after `marker`.
    pub(crate) fn start(command: &mut Command, marker: &str) -> Self {
        let log = NamedTempFile::new().unwrap();
        let file = || log.as_file().try_clone().unwrap();
        let child = command.stdout(file()).stderr(file()).spawn().unwrap();
        let mut server = Self {
            child,
            log,
            port: 0,
        };
        server.port = server
            .printed(marker)
            .trim_end_matches(['/', '.'])
            .parse()
            .unwrap();
        server
    }

    pub(crate) fn exporter(socket: &Path) -> Self {
        let mut command = Command::new(built("conclave-exporter"));
        command.args(["--listen=127.0.0.1:0", "--allow-host=N1.test", "--socket"]);
        Self::start(command.arg(socket), "http://127.0.0.1:")
    }

    /// Waits for `marker` in the output, and returns the rest of its line.
    pub(crate) fn printed(&self, marker: &str) -> String {
        let find = |log: &str| Some(log.split_once(marker)?.1.split_once('\n')?.0.to_owned());
        let read = || fs::read_to_string(&self.log).unwrap();
        find(&until(read, |log| find(log).is_some())).unwrap()
    }

    pub(crate) fn pid(&self) -> Pid {
        Pid::from_raw(self.child.id().cast_signed())
    }

    pub(crate) fn send(&self, bytes: &str) -> TcpStream {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).unwrap();
        stream.set_read_timeout(Some(HUNG)).unwrap();
        // The server may refuse a request before its end.
        let _ = stream.write_all(bytes.as_bytes());
        stream
    }

    /// Waits for a response that has all these parts.
    #[track_caller]
    pub(crate) fn wait(&self, path: &str, parts: &[&str]) -> String {
        until(
            || self.get(path),
            |it| parts.iter().all(|part| it.contains(part)),
        )
    }

    /// The response, with its head.
    pub(crate) fn get(&self, path: &str) -> String {
        response(self.send(&format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n")))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Reads until the server closes the connection.
pub(crate) fn response(mut stream: TcpStream) -> String {
    let mut text = String::new();
    if let Err(error) = stream.read_to_string(&mut text) {
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
    }
    text
}

// SPDX-License-Identifier: GPL-2.0-only
//! The process beside cmand that tells the other nodes when cmand has ended without a leave: they
//! need not wait until they find it silent. [`crate::notifier`] starts it and writes to it.
//!
//! ```text
//!             all words, whenever one changes              when the pipe ends
//!   cmand ------------------ pipe -----------> last-words --------------------> other nodes
//! ```
//! Each word is a datagram that cmand has sealed, for one node on one link. This process has no key
//! and decides nothing but the moment. Who is told believes nothing that this incarnation of cmand
//! says afterwards. So it must not be said while any thread of cmand can still send or act, and the
//! end of the pipe proves that none can:
//!
//! - Nothing but the kernel closes cmand's end: cmand keeps it for as long as this process lives,
//!   and no program that it starts has it, since it closes on exec.
//! - All threads of cmand share one table of open files. A thread lets go of it when it exits, at a
//!   point from which it never runs a program's code again, and the last one to do so closes the
//!   files. A thread that is stopped, traced, in a system call or in a core dump has not let go.
//!
//! An error of the pipe is no end of it, and then nothing is said.
//!
//! A second thread of this process kills a cmand that hangs; see [`crate::hangs`].

use std::ffi::OsStr;
use std::fmt::Write;
use std::io;
use std::io::BufRead;
use std::net::IpAddr;
use std::net::SocketAddr;
use std::net::UdpSocket;
use std::os::fd::AsFd;
use std::process::ExitCode;

use cluster_rt::exit;
use cluster_rt::realtime;
use cluster_rt::signals;
use nix::sys::prctl;

use crate::hangs;

/// How the process is called, in lists of processes and by [`crate::notifier`]. Not like cmand:
/// who ends all processes of that name would end this one before it has said anything.
pub(crate) const NAME: &str = "last-words";

/// The supervising thread only waits, and this process locks its memory.
const STACK_BYTES: usize = 64 * 1024;

/// The line after the last word of a set.
const END: &str = "end";

/// A sealed datagram, and the addresses it goes from and to.
#[derive(PartialEq, Eq)]
pub(crate) struct Word {
    pub(crate) from: IpAddr,
    pub(crate) to: SocketAddr,
    pub(crate) bytes: Vec<u8>,
}

impl std::fmt::Debug for Word {
    /// Not its bytes: who sends them ends this incarnation of cmand for the receiver.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Word({} to {})", self.from, self.to)
    }
}

impl Word {
    /// From a line `FROM TO BYTES`, the last one in hexadecimal digits.
    fn parse(line: &str) -> Option<Self> {
        let mut fields = line.split(' ');
        let (from, to) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
        let bytes = hex::decode(fields.next()?).ok()?;
        let word = Self { from, to, bytes };
        fields.next().is_none().then_some(word)
    }
}

/// A whole set, as it is written to the pipe.
pub(crate) fn encode(words: &[Word]) -> String {
    let mut text = String::new();
    for Word { from, to, bytes } in words {
        let _ = writeln!(text, "{from} {to} {}", hex::encode(bytes));
    }
    text + END + "\n"
}

/// The newest whole set, when the pipe has ended.
fn hear(mut pipe: impl BufRead) -> io::Result<Vec<Word>> {
    let (mut newest, mut coming) = (Vec::new(), Vec::new());
    let mut line = String::new();
    loop {
        line.clear();
        pipe.read_line(&mut line)?;
        // cmand may have ended in the middle of a line.
        let Some(line) = line.strip_suffix('\n') else {
            return Ok(newest);
        };
        if line == END {
            newest = std::mem::take(&mut coming);
        } else {
            coming.push(Word::parse(line).ok_or(io::ErrorKind::InvalidData)?);
        }
    }
}

/// Sends all of them. One whose address or network is gone is not missed: there is one for each
/// link, and who gets none finds cmand silent.
fn say(words: &[Word]) {
    for Word { from, to, bytes } in words {
        let _ = UdpSocket::bind((*from, 0)).and_then(|socket| socket.send_to(bytes, to));
    }
}

/// Whether this process was started to say the last words of a cmand.
#[must_use]
pub fn are_wanted() -> bool {
    std::env::args_os().next().as_deref() == Some(OsStr::new(NAME))
}

/// Starts the thread that supervises cmand, whose keep-alives arrive on stdout.
fn start_supervision() -> io::Result<()> {
    let keep_alives = io::stdout().as_fd().try_clone_to_owned()?;
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    thread.spawn(|| hangs::supervise_parent(keep_alives))?;
    Ok(())
}

/// Waits for the end of the cmand that started this process, and says its last words.
#[must_use]
pub fn run() -> ExitCode {
    // For good: a service manager tells all processes of cmand's control group to end, a terminal
    // those of its session, and this one is needed until cmand has ended.
    let Ok(_blocked) = signals::block() else {
        return ExitCode::from(exit::FAILED);
    };
    // Only the lists of processes would lack it.
    let _ = prctl::set_name(c"last-words");
    // Needed when the node is short of time and memory. Where it is not possible cmand says so.
    let _ = realtime::enter();
    // The death notices are still of use without it.
    let _ = start_supervision();
    match hear(io::stdin().lock()) {
        Ok(words) => {
            say(&words);
            ExitCode::from(exit::OK)
        }
        // cmand sees that this process has ended.
        Err(_) => ExitCode::from(exit::FAILED),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::BufReader;
    use std::io::Read;

    fn words(count: u8) -> Vec<Word> {
        let word = |n| Word {
            from: [IpAddr::from([10, 0, 0, n]), IpAddr::from([n.into(); 8])][usize::from(n % 2)],
            to: SocketAddr::from(([10, 0, 1, n], 5405)),
            bytes: vec![n, 0, 0xff],
        };
        (0..count).map(word).collect()
    }

    #[test]
    fn a_set_is_lines_that_end_with_a_line_of_its_own() {
        let text = "10.0.0.0 10.0.1.0:5405 0000ff\n1:1:1:1:1:1:1:1 10.0.1.1:5405 0100ff\nend\n";
        assert_eq!(encode(&words(2)), text);
        assert_eq!(hear(text.as_bytes()).unwrap(), words(2));
        assert_eq!(encode(&[]), "end\n");
    }

    #[test]
    fn the_newest_whole_set_counts_wherever_the_pipe_ends() {
        let sets = [3, 0, 2].map(|count| encode(&words(count)));
        let text = sets.concat();
        let ends = [sets[0].len(), sets[0].len() + sets[1].len(), text.len()];
        for length in 0..=text.len() {
            let whole = ends.iter().filter(|end| length >= **end).count();
            let heard = hear(&text.as_bytes()[..length]).unwrap();
            assert_eq!(heard, words([0, 3, 0, 2][whole]), "{length}");
        }
    }

    #[test]
    fn what_makes_no_sense_and_an_error_of_the_pipe_are_no_end() {
        for line in [
            "x",
            "",
            "10.0.0.1 10.0.0.2 00",
            "10.0.0.1 10.0.0.2:1 0g",
            "10.0.0.1",
        ] {
            assert!(
                hear(format!("{line}\nend\n").as_bytes()).is_err(),
                "{line:?}"
            );
        }
        struct Broken;
        impl Read for Broken {
            fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
                Err(io::ErrorKind::BrokenPipe.into())
            }
        }
        let text = encode(&words(1));
        assert!(hear(BufReader::new(text.as_bytes().chain(Broken))).is_err());
    }

    #[test]
    fn words_go_from_the_address_of_their_link_and_none_keeps_another_from_going() {
        let other = UdpSocket::bind("127.0.0.1:0").unwrap();
        let to = other.local_addr().unwrap();
        let word = |from: [u8; 4], byte| Word {
            from: from.into(),
            to,
            bytes: vec![byte],
        };
        // The first address is on no interface.
        say(&[word([192, 0, 2, 1], 1), word([127, 0, 0, 9], 2)]);
        let mut buffer = [0; 8];
        let (length, from) = other.recv_from(&mut buffer).unwrap();
        assert_eq!(
            (&buffer[..length], from.ip()),
            (&[2][..], [127, 0, 0, 9].into())
        );
    }
}

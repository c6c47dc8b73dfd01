// SPDX-License-Identifier: GPL-2.0-only
//! The socket on which the distribution's libdlmcontrol asks its `dlm_controld`, for programs that
//! are linked to it, as the distribution's `dlm_tool`.
//!
//! A thread of its own serves one question of root at a time and gets the answers from the daemon's
//! control socket, as any client: nobody here can keep the daemon from its work. Everybody can
//! connect to an abstract socket, and a client that is not root is disconnected at once. Questions
//! only; the library's other socket is in [`runs`]. Layouts: `dlm_controld.h` and
//! `libdlmcontrol.h` of dlm 4.3.

pub(crate) mod runs;

use std::io::Read;
use std::io::Write;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::SocketAddr;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::path::PathBuf;
use std::time::Duration;

use cluster_rt::client::CallError;
use cluster_rt::listener::Acceptor;
use cluster_rt::listener::Socket;
use dlm_controld_client::Change;
use dlm_controld_client::Departure;
use dlm_controld_client::FenceReason;
use dlm_controld_client::Lockspace;
use dlm_controld_client::LockspaceNode;
use dlm_controld_client::Node;
use dlm_controld_client::Reply;
use dlm_controld_client::Request;
use dlm_controld_client::Status;
use dlm_controld_client::Wait;
use nix::errno::Errno;

/// Name of the socket, in the abstract space.
const NAME: &str = "dlmc_query_sock";

/// A client that says nothing for so long is left.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(2);

const MAGIC: u32 = 0xd13c_d13c;
const VERSION: u32 = 0x0001_0001;

/// Longest name of a lockspace.
const NAME_LEN: usize = 64;

/// Bytes of `struct dlmc_header`.
const HEADER_LEN: usize = 32 + NAME_LEN;

/// The longest text that clients have room for.
const TEXT_MAX: usize = 1 << 20;

const DUMP_DEBUG: u32 = 1;
const DUMP_PLOCKS: u32 = 2;
const LOCKSPACE_INFO: u32 = 3;
const NODE_INFO: u32 = 4;
const LOCKSPACES: u32 = 5;
const LOCKSPACE_NODES: u32 = 6;
const DUMP_LOG_PLOCK: u32 = 11;
const DUMP_STATUS: u32 = 13;

/// A program's query: the fields of a `struct dlmc_header` that matter here.
#[derive(Debug, PartialEq, Eq)]
struct Question {
    command: u32,
    option: u32,
    data: i32,
    flags: u32,
    name: String,
}

impl Question {
    /// `None`: it is of another protocol.
    fn read(header: &[u8; HEADER_LEN]) -> Option<Self> {
        let word =
            |at: usize| u32::from_ne_bytes(header[4 * at..4 * at + 4].try_into().unwrap_or([0; 4]));
        let is_known = word(0) == MAGIC && word(1) >> 16 == VERSION >> 16;
        let name = header[32..].split(|byte| *byte == 0).next()?;
        is_known.then(|| Self {
            command: word(2),
            option: word(3),
            data: word(5).cast_signed(),
            flags: word(6),
            name: String::from_utf8_lossy(name).into_owned(),
        })
    }
}

/// Numbers in the order and size of a C structure.
#[derive(Default)]
struct Words(Vec<u8>);

impl Words {
    fn put(mut self, words: &[u32]) -> Self {
        self.0
            .extend(words.iter().flat_map(|word| word.to_ne_bytes()));
        self
    }

    fn put_long(mut self, word: u64) -> Self {
        self.0.extend(word.to_ne_bytes());
        self
    }

    /// A text with zero bytes behind it up to `len`.
    fn put_text(mut self, text: &str, len: usize) -> Self {
        let end = self.0.len() + len;
        self.0.extend(text.bytes().take(len));
        self.0.resize(end, 0);
        self
    }
}

/// An answer: a header and what follows it.
fn answer(command: u32, option: u32, name: &str, data: i32, rest: &[u8]) -> Vec<u8> {
    let len = (HEADER_LEN + rest.len()) as u32;
    let words = [
        MAGIC,
        VERSION,
        command,
        option,
        len,
        data.cast_unsigned(),
        0,
        0,
    ];
    let mut bytes = Words::default().put(&words).put_text(name, NAME_LEN).0;
    bytes.extend_from_slice(rest);
    bytes
}

fn refused(errno: Errno) -> i32 {
    -(errno as i32)
}

/// `struct dlmc_change`.
fn change(change: Option<&Change>, wait: (u32, u32)) -> [u32; 8] {
    let (condition, messages) = wait;
    let Some(change) = change else {
        // A join can wait before its first change. The stock tool shows nothing without a number.
        let number = u32::from(condition != 0);
        return [0, 0, 0, 0, condition, messages, number, number];
    };
    [
        change.members.len() as u32,
        change.joined as u32,
        change.removed as u32,
        change.failed as u32,
        condition,
        messages,
        change.first as u32,
        change.number as u32,
    ]
}

/// The condition that a change waits for, and whether that is messages.
fn condition(wait: &Wait) -> (u32, u32) {
    match wait {
        Wait::None | Wait::Protocol | Wait::Group | Wait::Stop | Wait::Announcement => (0, 0),
        Wait::View => (1, 0),
        Wait::Quorum | Wait::Halted => (2, 0),
        Wait::Fencing { .. } | Wait::Programs { .. } => (3, 0),
        Wait::Messages { nodes } => (nodes.len() as u32, 1),
    }
}

/// The pending change. A lockspace that has only lost quorum repeats its last.
fn next_change(one: &Lockspace) -> &Option<Change> {
    match one.new_change {
        None if one.wait == Wait::Quorum => &one.change,
        None | Some(_) => &one.new_change,
    }
}

/// `struct dlmc_lockspace`.
fn lockspace(one: &Lockspace) -> Vec<u8> {
    let flags = [(one.joining, 1), (one.leaving, 2), (one.stopped, 4)];
    let flags = flags.iter().filter(|(is_so, _)| *is_so);
    let flags: u32 = flags.map(|(_, bit)| bit).sum();
    Words::default()
        .put(&change(one.change.as_ref(), (0, 0)))
        .put(&change(next_change(one).as_ref(), condition(&one.wait)))
        .put(&[flags, one.id])
        // A zero byte behind the longest name, and three to the next word.
        .put_text(&one.name, NAME_LEN + 4)
        .0
}

/// Why it departed, as corosync numbers reasons.
fn reason(departure: Option<Departure>) -> u32 {
    match departure {
        None => 0,
        Some(Departure::Left) => 2,
        Some(Departure::NodeFailed) => 3,
        Some(Departure::ProcessFailed) => 5,
    }
}

/// `struct dlmc_node`.
fn node(one: &LockspaceNode) -> Vec<u8> {
    let flags = [(one.member, 1), (one.start, 2), (one.check_fence, 8)];
    let flags = flags.iter().filter(|(is_so, _)| *is_so);
    let flags: u32 = flags.map(|(_, bit)| bit).sum();
    let (added, removed) = (one.added as u32, one.removed as u32);
    Words::default()
        .put(&[one.node.0, flags, added, removed, reason(one.departure), 0])
        .put_long(0)
        .put_long(one.failed_at)
        .0
}

/// The requested nodes of a lockspace: all, members of the completed change, or those of the one
/// under way.
fn nodes(one: &Lockspace, which: u32) -> impl Iterator<Item = &LockspaceNode> {
    let members = match which {
        2 => Some(&one.change),
        3 => Some(next_change(one)),
        _ => None,
    };
    one.nodes.iter().filter(move |node| match members {
        None => true,
        Some(None) => false,
        Some(Some(change)) => change.members.contains(&node.node),
    })
}

/// `struct dlmc_state` and its text, of which programs look for words.
fn state(kind: u32, id: u32, text: &str) -> Vec<u8> {
    let len = text.len() as u32 + 1;
    let head = Words::default().put(&[kind, 0, id, 0, 0, len, 0]);
    head.put_text(text, text.len() + 1).0
}

fn daemon_state(status: &Status) -> Vec<u8> {
    let members = status.daemons.len();
    let quorate = u8::from(status.quorate);
    let text = format!(
        "member_count={members} joined_count=0 remove_count=0 daemon_ringid={0} cluster_ringid={0} \
         quorate={quorate} fence_pid=0 fence_in_progress_unknown=0 zombie_count=0 monotime={1} \
         stateful_merge_wait=0 ",
        status.view, status.now
    );
    state(1, status.node.0, &text)
}

fn node_state(node: &Node) -> Vec<u8> {
    let (reason, must) = match node.must_be_fenced {
        None => ("unknown", 0),
        Some(FenceReason::Startup) => ("startup", 1),
        Some(FenceReason::NodeFailed) => ("nodedown", 1),
        Some(FenceReason::ProcessFailed) => ("procdown", 1),
    };
    let member = u8::from(node.member);
    let text = format!(
        "member={member} killed=0 left_reason={reason} need_fencing={must} delay_fencing=0 \
         fence_pid=0 fence_pid_wait=0 fence_result_wait=0 fence_actor_last={by} \
         fence_actor_done={by} \
         add_time={} rem_time={} fail_walltime={} fail_monotime={} fence_walltime={} \
         fence_monotime={} ",
        node.added,
        node.removed,
        node.failed_wall,
        node.failed,
        node.fenced_wall,
        node.fenced,
        by = node.fenced_by,
    );
    state(2, node.node.0, &text)
}

/// The daemon whose answers these are.
struct Daemon {
    socket: PathBuf,
}

impl Daemon {
    fn ask(&self, request: &Request) -> Result<Reply, CallError> {
        dlm_controld_client::call(&self.socket, request)
    }

    fn lockspaces(&self) -> Result<Vec<Lockspace>, CallError> {
        let Reply::Lockspaces(all) = self.ask(&Request::Lockspaces)? else {
            return Ok(Vec::new());
        };
        Ok(all)
    }

    fn text(&self, request: &Request) -> Result<String, CallError> {
        let Reply::Dump(text) = self.ask(request)? else {
            return Ok(String::new());
        };
        // The end is the newest.
        let surplus = text.len().saturating_sub(TEXT_MAX);
        Ok(text[text.ceil_char_boundary(surplus)..].to_owned())
    }

    /// `None`: there is no such lockspace.
    fn plocks(&self, name: &str) -> Result<Option<String>, CallError> {
        let mut text = String::new();
        let mut skip = 0;
        loop {
            let lockspace = name.to_owned();
            let Reply::Plocks(Some(plocks)) = self.ask(&Request::Plocks { lockspace, skip })?
            else {
                return Ok((skip > 0).then_some(text));
            };
            for lock in &plocks.locks {
                let line = format!("{lock}\n");
                if text.len() + line.len() > TEXT_MAX {
                    return Ok(Some(text));
                }
                text += &line;
            }
            skip += plocks.locks.len();
            if plocks.more == 0 || plocks.locks.is_empty() {
                return Ok(Some(text));
            }
        }
    }

    /// The answer to a question; empty if it has none.
    fn answer(&self, question: &Question) -> Result<Vec<u8>, CallError> {
        let Question {
            command,
            option,
            name,
            ..
        } = question;
        let say = |data: i32, rest: &[u8]| answer(*command, *option, name, data, rest);
        let text = |request| self.text(&request).map(|text| say(0, text.as_bytes()));
        Ok(match *command {
            DUMP_DEBUG => text(Request::Dump)?,
            DUMP_LOG_PLOCK => text(Request::PlockLog)?,
            DUMP_PLOCKS => match self.plocks(name)? {
                Some(text) => say(0, text.as_bytes()),
                None => say(refused(Errno::ENOENT), &[]),
            },
            LOCKSPACES => {
                let all: Vec<Vec<u8>> = self.lockspaces()?.iter().map(lockspace).collect();
                say(all.len() as i32, &all.concat())
            }
            LOCKSPACE_INFO | NODE_INFO | LOCKSPACE_NODES => {
                let all = self.lockspaces()?;
                match all.iter().find(|one| one.name == *name) {
                    Some(one) => about(question, one),
                    None => nothing(question, Errno::ENOENT),
                }
            }
            DUMP_STATUS => {
                let Reply::Status(status) = self.ask(&Request::Status)? else {
                    return Ok(Vec::new());
                };
                let is_told = |node: &&Node| node.seen || node.must_be_fenced.is_some();
                let nodes = status.nodes.iter().filter(is_told);
                let nodes: Vec<Vec<u8>> = nodes.map(node_state).collect();
                [daemon_state(&status), nodes.concat()].concat()
            }
            _ => Vec::new(),
        })
    }
}

/// An answer about one lockspace.
fn about(question: &Question, one: &Lockspace) -> Vec<u8> {
    let say = |data: i32, rest: &[u8]| {
        answer(
            question.command,
            question.option,
            &question.name,
            data,
            rest,
        )
    };
    match question.command {
        LOCKSPACE_INFO => say(0, &lockspace(one)),
        NODE_INFO => {
            let id = question.data.cast_unsigned();
            match one.nodes.iter().find(|node| node.node.0 == id) {
                Some(found) => say(0, &node(found)),
                None => nothing(question, Errno::ENOENT),
            }
        }
        _ => {
            let most = usize::try_from(question.data).unwrap_or(0);
            let found: Vec<Vec<u8>> = nodes(one, question.option).map(node).collect();
            match found.len() > most {
                true => say(refused(Errno::E2BIG), &found[..most].concat()),
                false => say(found.len() as i32, &found.concat()),
            }
        }
    }
}

/// There is none. Where clients read a structure of a fixed size, it follows all the same.
fn nothing(question: &Question, why: Errno) -> Vec<u8> {
    let rest = match question.command {
        // Is read to its end, and has no header.
        DUMP_STATUS => return Vec::new(),
        LOCKSPACE_INFO => 2 * 32 + 8 + NAME_LEN + 4,
        NODE_INFO => 40,
        _ => 0,
    };
    let (command, option, name) = (question.command, question.option, &question.name);
    answer(command, option, name, refused(why), &vec![0; rest])
}

fn serve(daemon: &Daemon, client: Socket) -> std::io::Result<()> {
    let Some(mut client) = client.into_privileged() else {
        return Ok(());
    };
    client.set_nonblocking(false)?;
    client.set_read_timeout(Some(CLIENT_TIMEOUT))?;
    client.set_write_timeout(Some(CLIENT_TIMEOUT))?;
    let mut header = [0; HEADER_LEN];
    client.read_exact(&mut header)?;
    let Some(question) = Question::read(&header) else {
        return Ok(());
    };
    let bytes = daemon.answer(&question).unwrap_or_else(|error| {
        tracing::debug!(%error, "cannot answer a libdlmcontrol query");
        nothing(&question, Errno::ETIMEDOUT)
    });
    client.write_all(&bytes)
}

/// Answers from now on, in a thread of its own. `socket` is the daemon's control socket.
pub(crate) fn start(socket: &Path) {
    let daemon = Daemon {
        socket: socket.to_owned(),
    };
    // A client that breaks the protocol gets no answer; other clients are not affected.
    if let Err(error) = listen(NAME, move |client| drop(serve(&daemon, client))) {
        let text = "cannot listen; libdlmcontrol clients such as lvmlockd will not work; check \
                    that no other dlm_controld is running";
        tracing::warn!(%error, socket = NAME, "{text}");
    }
}

/// Handles the connections of an abstract socket on a new thread, until the daemon exits.
pub(crate) fn listen(
    name: &str,
    handle: impl FnMut(Socket) + Send + 'static,
) -> std::io::Result<()> {
    let listener = UnixListener::bind_addr(&SocketAddr::from_abstract_name(name)?)?;
    Acceptor::start(listener, handle).map(Acceptor::detach)
}

#[cfg(test)]
mod tests;

// SPDX-License-Identifier: GPL-2.0-only
//! All that the kernel shows of a lockspace in debugfs.
//!
//! Each list has a heading, but the last. Numbers of locks and flags are hex. A name is `str` and
//! the text, or `hex` and its bytes:
//!
//! ```text
//! LOCKSPACE_all      rsb ptr master first_lock flags root recover locks length name
//!                    lvb seq length bytes
//!                    lkb id node remote_id pid xid exflags flags queue granted requested blocking
//!                        lookup waits_for lvb_seq time_ns blocked_ns
//! LOCKSPACE_toss     rsb ptr node master directory this_node time flags length name
//! LOCKSPACE_waiters  lock waits_for node name
//! ```
//!
//! A resource is followed by its value block and its locks.

use std::str::FromStr;

use anyhow::Context;
use anyhow::bail;
use serde::Serialize;

/// Values before the name of a resource.
const HEAD: usize = 9;

/// Values of a lock.
const LOCK: usize = 17;

/// A lockspace as this node knows it.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Lockspace {
    /// Resources in use.
    pub resources: Vec<Resource>,
    /// Resources without locks.
    pub idle: Vec<Idle>,
    /// Operations that wait for a reply from another node.
    pub waiters: Vec<Waiter>,
    /// Operations that waited for the stopped lockspace to restart although no other node had a
    /// lock on their resource; null with the in-tree module.
    pub waits: Option<u64>,
}

/// Name of a resource.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Name {
    /// Length of the resource name in bytes.
    pub length: usize,
    /// Name of the resource; bytes that are not text are replaced.
    pub name: String,
    /// The name in hex, unless it is plain text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name_hex: Option<String>,
}

/// A resource in use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Resource {
    /// Name of the resource.
    #[serde(flatten)]
    pub name: Name,
    /// The master node: 0 for this node, -1 during the directory lookup.
    pub master: i32,
    /// The lock whose request is looking up the master; 0 if there is none.
    pub first_lock: u32,
    /// Internal flags.
    pub flags: u32,
    /// 1 while the resource is on recovery's list of mastered resources.
    pub root: u32,
    /// 1 while the resource is being recovered.
    pub recover: u32,
    /// Number of locks that recovery has yet to send to the master.
    pub recover_locks: u32,
    /// The lock value block, if the resource has one.
    pub lvb: Option<Lvb>,
    /// The resource's locks, ordered by queue.
    pub locks: Vec<Lock>,
}

/// A lock value block.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Lvb {
    /// Sequence number: how often the block was written.
    pub seq: u32,
    /// The contents in hex.
    pub hex: String,
}

/// A lock mode, shown by its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schemars", schemars(with = "String"))]
pub struct Mode(pub i32);

impl Mode {
    /// No mode.
    pub const NONE: Self = Self(-1);

    /// The usual abbreviation.
    pub fn name(self) -> &'static str {
        match self.0 {
            -1 => "IV",
            0 => "NL",
            1 => "CR",
            2 => "CW",
            3 => "PR",
            4 => "PW",
            5 => "EX",
            _ => "??",
        }
    }
}

impl Serialize for Mode {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

/// Where a lock is queued.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Queue {
    /// It has its mode.
    Granted,
    /// It has a mode and waits for another one.
    Convert,
    /// It waits for its first mode.
    Waiting,
    /// It is in no queue: its request is under way.
    None,
}

/// A lock that the queried node owns or masters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Lock {
    /// Id of the lock on this node.
    pub id: u32,
    /// The remote node: the owner for a master copy, the master for a local lock; 0 if there is
    /// none.
    pub node: i32,
    /// Id of the lock on the remote node.
    pub remote_id: u32,
    /// Id of the requesting process.
    pub pid: u32,
    /// The transaction id of a local lock, or 0.
    #[serde(skip)]
    pub xid: u64,
    /// Flags of the last request.
    pub exflags: u32,
    /// Internal flags.
    pub flags: u32,
    /// The queue that the lock is on; null while its request is in flight.
    pub queue: Queue,
    /// The granted mode; IV if there is none.
    pub granted: Mode,
    /// The most recently requested mode.
    pub requested: Mode,
    /// The highest mode for which the lock received a blocking callback.
    pub blocking: Mode,
    /// Whether the lock waits for the master lookup.
    pub lookup: bool,
    /// Type of the message whose reply the lock waits for; 0 if there is none.
    pub waits_for: u32,
    /// When it was queued, nanoseconds of the monotonic clock.
    pub time_ns: u64,
    /// Time of the last blocking callback, in nanoseconds of the monotonic clock.
    pub blocked_ns: u64,
}

/// A resource without locks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Idle {
    /// Name of the resource.
    #[serde(flatten)]
    pub name: Name,
    /// The master node.
    pub master: i32,
    /// The directory node.
    pub directory: i32,
    /// Id of this node.
    pub this_node: i32,
}

/// An operation that waits for a reply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Waiter {
    /// Id of the lock on this node.
    pub lock: u32,
    /// Type of the message whose reply the operation waits for.
    pub waits_for: u32,
    /// The node that must reply.
    pub node: i32,
    /// Name of the resource.
    pub name: String,
}

/// Resources in use, from `LOCKSPACE_all`.
pub fn resources(text: &str) -> anyhow::Result<Vec<Resource>> {
    let mut all: Vec<Resource> = Vec::new();
    for (number, line) in text.lines().enumerate() {
        let context = || format!("line {}", number + 1);
        match line.split(' ').next() {
            _ if is_heading(line) => {}
            Some("rsb") => all.push(resource(line).with_context(context)?),
            Some("lvb") => {
                let lvb = lvb(line).with_context(context)?;
                last(&mut all).with_context(context)?.lvb = Some(lvb);
            }
            Some("lkb") => {
                let lock = lock(line).with_context(context)?;
                last(&mut all).with_context(context)?.locks.push(lock);
            }
            // A later kernel may add other kinds.
            Some(_) | None => {}
        }
    }
    Ok(all)
}

/// Resources without locks, from `LOCKSPACE_toss`.
pub fn idle(text: &str) -> anyhow::Result<Vec<Idle>> {
    let lines = text.lines().enumerate();
    let lines = lines.filter(|(_, line)| line.starts_with("rsb ") && !is_heading(line));
    let all = lines.map(|(number, line)| {
        let (fields, name) = head(line).with_context(|| format!("line {}", number + 1))?;
        Ok(Idle {
            name,
            master: decimal(&fields, 3)?,
            directory: decimal(&fields, 4)?,
            this_node: decimal(&fields, 5)?,
        })
    });
    all.collect()
}

/// Operations that wait for an answer, from `LOCKSPACE_waiters`.
pub fn waiters(text: &str) -> anyhow::Result<Vec<Waiter>> {
    let mut all: Vec<Waiter> = Vec::new();
    for line in text.lines() {
        match (waiter(line), all.last_mut()) {
            (Ok(waiter), _) => all.push(waiter),
            // A name with a line break.
            (Err(_), Some(before)) => before.name += &format!("\n{line}"),
            (Err(error), None) => return Err(error).context("line 1"),
        }
    }
    Ok(all)
}

/// The first line of a list can begin like a resource.
pub(crate) fn is_heading(line: &str) -> bool {
    line.starts_with("version ") || line.starts_with("rsb ptr ")
}

fn waiter(line: &str) -> anyhow::Result<Waiter> {
    let fields: Vec<&str> = line.splitn(4, ' ').collect();
    Ok(Waiter {
        lock: hex(&fields, 0)?,
        waits_for: decimal(&fields, 1)?,
        node: decimal(&fields, 2)?,
        name: fields.get(3).copied().unwrap_or_default().to_owned(),
    })
}

fn last(all: &mut [Resource]) -> anyhow::Result<&mut Resource> {
    all.last_mut()
        .context("no resource line precedes this line")
}

pub(crate) fn resource(line: &str) -> anyhow::Result<Resource> {
    let (fields, name) = head(line)?;
    Ok(Resource {
        name,
        master: decimal(&fields, 2)?,
        first_lock: hex(&fields, 3)?,
        flags: hex(&fields, 4)?,
        root: decimal(&fields, 5)?,
        recover: decimal(&fields, 6)?,
        recover_locks: decimal(&fields, 7)?,
        lvb: None,
        locks: Vec::new(),
    })
}

/// The values before a name, and the name.
fn head(line: &str) -> anyhow::Result<(Vec<&str>, Name)> {
    let mut fields: Vec<&str> = line.splitn(HEAD + 2, ' ').collect();
    if fields.len() < HEAD + 2 {
        bail!("missing resource name");
    }
    let (text, kind) = (fields.pop(), fields.pop());
    let text = text.unwrap_or_default();
    let length = decimal(&fields, HEAD - 1)?;
    let name = match kind {
        Some("str") => Name {
            length,
            name: text.to_owned(),
            name_hex: None,
        },
        Some("hex") => {
            let digits = text.replace(' ', "");
            let bytes = hex::decode(&digits).context("invalid hex resource name")?;
            Name {
                length,
                name: String::from_utf8_lossy(&bytes).into_owned(),
                name_hex: Some(digits),
            }
        }
        Some(_) | None => bail!("the resource name is neither text nor hex"),
    };
    Ok((fields, name))
}

fn lvb(line: &str) -> anyhow::Result<Lvb> {
    let fields: Vec<&str> = line.splitn(4, ' ').collect();
    Ok(Lvb {
        seq: decimal(&fields, 1)?,
        hex: fields.get(3).copied().unwrap_or_default().replace(' ', ""),
    })
}

pub(crate) fn lock(line: &str) -> anyhow::Result<Lock> {
    let fields: Vec<&str> = line.split(' ').collect();
    if fields.len() < LOCK {
        bail!("the lock has {} fields, expected {LOCK}", fields.len());
    }
    let mode = |at| Ok::<Mode, anyhow::Error>(Mode(decimal(&fields, at)?));
    Ok(Lock {
        id: hex(&fields, 1)?,
        node: decimal(&fields, 2)?,
        remote_id: hex(&fields, 3)?,
        pid: decimal(&fields, 4)?,
        xid: decimal(&fields, 5)?,
        exflags: hex(&fields, 6)?,
        flags: hex(&fields, 7)?,
        queue: match fields[8] {
            "1" => Queue::Waiting,
            "2" => Queue::Granted,
            "3" => Queue::Convert,
            _ => Queue::None,
        },
        granted: mode(9)?,
        requested: mode(10)?,
        blocking: mode(11)?,
        lookup: fields[12] != "0",
        waits_for: decimal(&fields, 13)?,
        time_ns: decimal(&fields, 15)?,
        blocked_ns: decimal(&fields, 16)?,
    })
}

fn decimal<T: FromStr>(fields: &[&str], at: usize) -> anyhow::Result<T> {
    let number = fields.get(at).and_then(|field| field.parse().ok());
    number.with_context(|| format!("field {} is not a number", at + 1))
}

fn hex(fields: &[&str], at: usize) -> anyhow::Result<u32> {
    let number = fields
        .get(at)
        .and_then(|field| u32::from_str_radix(field, 16).ok());
    number.with_context(|| format!("field {} is not a hex number", at + 1))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const ALL: &str = include_str!("../../../tools/dlm_tool/fixtures/web_all");

    #[test]
    fn damaged_lists_are_errors_that_name_the_line() {
        for (damaged, expected) in [
            (
                "version\nlkb 1\n",
                "line 2: the lock has 2 fields, expected 17",
            ),
            ("rsb 0 0 0 200 0 0 0 3\n", "line 1: missing resource name"),
            (
                "rsb 0 x 0 200 0 0 0 3 str web\n",
                "line 1: field 3 is not a number",
            ),
            (
                "lvb 1 1 00\n",
                "line 1: no resource line precedes this line",
            ),
        ] {
            let error = format!("{:#}", resources(damaged).unwrap_err());
            assert_eq!(error, expected);
        }
        assert_eq!(resources("").unwrap(), []);
    }

    #[test]
    fn the_distributions_headings_are_no_resources() {
        let all = "rsb ptr nodeid first_lkid flags !root_list_empty !recover_list_empty \
                   recover_locks_count len\nrsb 00000000c0ffee00 2 0 200 0 0 0 3 str web\n";
        assert_eq!(resources(all).unwrap().len(), 1);
        let toss = "rsb ptr nodeid master_nodeid dir_nodeid our_nodeid toss_time flags len str|hex \
                    name\nrsb 00000000c0ffee00 -1 0 2 1 4294937 300 3 str web\n";
        assert_eq!(idle(toss).unwrap().len(), 1);
    }

    #[test]
    fn a_name_may_have_a_line_break() {
        let found = waiters("2a 1 3 res 1\n2b 2 3 a\nb\n").unwrap();
        let names: Vec<_> = found.iter().map(|waiter| waiter.name.as_str()).collect();
        assert_eq!(names, ["res 1", "a\nb"]);
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(at in 0usize..2000, with in any::<u8>()) {
            let mut bytes = ALL.as_bytes().to_vec();
            let at = at % bytes.len();
            bytes[at] = with;
            let text = String::from_utf8_lossy(&bytes);
            let _ = (resources(&text), idle(&text), waiters(&text));
        }
    }
}

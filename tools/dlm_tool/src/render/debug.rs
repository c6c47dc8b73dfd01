// SPDX-License-Identifier: GPL-2.0-only
//! The listing of `dlm_tool lockdebug`, in the columns of the field's tool.

use std::io::Result;
use std::io::Write;

use dlm_waits::debugfs::Lock;
use dlm_waits::debugfs::Lockspace;
use dlm_waits::debugfs::Name;
use dlm_waits::debugfs::Queue;
use dlm_waits::debugfs::Resource;

/// Bytes of a value block on one line.
const LVB_LINE: usize = 16;

/// How much is shown.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub(crate) struct Detail {
    /// Also count the resources and locks by type
    #[arg(short = 's', long)]
    pub(crate) summary: bool,
    /// Also show the timestamp, flags and pid of each lock
    #[arg(short = 'v', long)]
    pub(crate) verbose: bool,
    /// Use wide lines instead of splitting the details
    #[arg(short = 'w', long)]
    pub(crate) wide: bool,
}

/// Resources in use with their locks, idle ones, operations that wait for an answer.
pub(crate) fn lockdebug(out: &mut impl Write, all: &Lockspace, detail: Detail) -> Result<()> {
    for resource in &all.resources {
        writeln!(out)?;
        self::resource(out, resource, detail)?;
    }
    writeln!(out)?;
    for idle in &all.idle {
        name(out, &idle.name)?;
        let place = |node: i32| match node {
            node if node == idle.this_node => String::new(),
            node => format!(":{node}"),
        };
        writeln!(
            out,
            "Master{} Dir{}",
            place(idle.master),
            place(idle.directory)
        )?;
        writeln!(out)?;
    }
    if !all.waiters.is_empty() {
        writeln!(out)?;
        writeln!(out, "Expecting reply")?;
    }
    for waiter in &all.waiters {
        let message = message(waiter.waits_for);
        let name = waiter.name.replace('\n', "\\n");
        writeln!(
            out,
            "nodeid {:2} msg {message} lkid {:08x} resource \"{name}\"",
            waiter.node, waiter.lock
        )?;
    }
    if detail.summary {
        writeln!(out)?;
        summary(out, all)?;
    }
    Ok(())
}

fn name(out: &mut impl Write, name: &Name) -> Result<()> {
    let length = name.length;
    match &name.name_hex {
        Some(hex) => writeln!(out, "Resource len {length:2} hex {}", pairs(hex).join(" ")),
        None => writeln!(out, "Resource len {length:2}  \"{}\"", name.name),
    }
}

/// The digits of each byte.
fn pairs(hex: &str) -> Vec<&str> {
    (0..hex.len())
        .step_by(2)
        .filter_map(|at| hex.get(at..at + 2))
        .collect()
}

fn resource(out: &mut impl Write, resource: &Resource, detail: Detail) -> Result<()> {
    name(out, &resource.name)?;
    let master = match resource.master {
        0 => "Master".to_owned(),
        -1 => "Lookup".to_owned(),
        node => format!("Master:{node}"),
    };
    let Resource {
        first_lock,
        flags,
        root,
        recover,
        recover_locks,
        ..
    } = resource;
    let extra = if [first_lock, flags, root, recover, recover_locks] == [&0; 5] {
        String::new()
    } else {
        format!(
            "flags {flags:08x} first_lkid {first_lock:x} root {root} recover {recover} locks \
             {recover_locks}"
        )
    };
    writeln!(out, "{master:<16} {extra}")?;
    if let Some(lvb) = &resource.lvb {
        let bytes = pairs(&lvb.hex);
        writeln!(out, "LVB len {} seq {}", bytes.len(), lvb.seq)?;
        let line = if detail.wide { bytes.len() } else { LVB_LINE };
        for bytes in bytes.chunks(line.max(1)) {
            writeln!(out, "{}", bytes.join(" "))?;
        }
    }
    let mut heading = "";
    for lock in &resource.locks {
        let title = title(lock);
        if title != heading {
            writeln!(out, "{title}")?;
            heading = title;
        }
        self::lock(out, lock, resource.master, detail)?;
    }
    if resource.locks.is_empty() {
        writeln!(out, "no locks")?;
    }
    Ok(())
}

fn title(lock: &Lock) -> &'static str {
    match lock.queue {
        Queue::Granted => "Granted",
        Queue::Convert => "Convert",
        Queue::Waiting => "Waiting",
        Queue::None => "Lookup",
    }
}

fn lock(out: &mut impl Write, lock: &Lock, master: i32, detail: Detail) -> Result<()> {
    let granted = match lock.queue {
        Queue::Granted | Queue::Convert => lock.granted.name(),
        Queue::Waiting | Queue::None => "--",
    };
    let requested = match lock.queue {
        Queue::Granted => "    ".to_owned(),
        Queue::Convert | Queue::Waiting | Queue::None => format!("({})", lock.requested.name()),
    };
    let (node, remote_id) = (lock.node, lock.remote_id);
    let remote = match node {
        0 => String::new(),
        _ if node == master => format!("Master: {node:3} {remote_id:08x}"),
        _ => format!("Remote: {node:3} {remote_id:08x}"),
    };
    let wait = match lock.waits_for {
        0 => String::new(),
        message => format!(" wait {message:02}"),
    };
    write!(
        out,
        "{:08x} {granted} {requested} {remote:20} {wait:8} ",
        lock.id
    )?;
    if !detail.verbose {
        return writeln!(out);
    }
    if !detail.wide {
        writeln!(out)?;
    }
    writeln!(
        out,
        "time {:016} flags {:08x} {:08x} bast {} {} pid {}",
        lock.time_ns, lock.exflags, lock.flags, lock.blocking.0, lock.blocked_ns, lock.pid
    )
}

/// The name of a message, by its number in the lock manager's protocol.
fn message(number: u32) -> &'static str {
    match number {
        1 => "request",
        2 => "convert",
        3 => "unlock ",
        4 => "cancel ",
        5 => "r_reply",
        6 | 8 => "c_reply",
        7 => "u_reply",
        9 => "grant  ",
        10 => "bast   ",
        11 => "lookup ",
        12 => "remove ",
        13 => "l_reply",
        14 => "purge  ",
        _ => "unknown",
    }
}

fn summary(out: &mut impl Write, all: &Lockspace) -> Result<()> {
    let resources = |is_so: fn(&Resource) -> bool| {
        let found = all.resources.iter().filter(|resource| is_so(resource));
        found.count()
    };
    let locks = |is_so: fn(&Resource, &Lock) -> bool| {
        let of_one = |resource: &Resource| {
            let found = resource.locks.iter().filter(|lock| is_so(resource, lock));
            found.count()
        };
        all.resources.iter().map(of_one).sum::<usize>()
    };
    let of_resources = [
        ("active", all.resources.len()),
        ("master", resources(|one| one.master == 0)),
        ("remote master", resources(|one| one.master > 0)),
        ("lookup master", resources(|one| one.master == -1)),
        ("with lvb", resources(|one| one.lvb.is_some())),
        ("with no locks", resources(|one| one.locks.is_empty())),
        ("nodeid error", resources(|one| one.master < -1)),
        ("inactive", all.idle.len()),
    ];
    let of_locks = [
        ("total", locks(|_, _| true)),
        ("granted", locks(|_, lock| lock.queue == Queue::Granted)),
        ("convert", locks(|_, lock| lock.queue == Queue::Convert)),
        ("waiting", locks(|_, lock| lock.queue == Queue::Waiting)),
        (
            "local copy",
            locks(|one, lock| one.master == 0 && lock.node == 0),
        ),
        (
            "master copy",
            locks(|one, lock| one.master == 0 && lock.node != 0),
        ),
        ("process copy", locks(|one, _| one.master != 0)),
        ("rsb lookup", locks(|_, lock| lock.lookup)),
        ("wait message", locks(|_, lock| lock.waits_for != 0)),
        ("expect reply", all.waiters.len()),
    ];
    writeln!(out, "rsb")?;
    for (what, count) in of_resources {
        writeln!(out, "  {what:<13} {count}")?;
    }
    writeln!(out)?;
    writeln!(out, "lkb")?;
    for (what, count) in of_locks {
        writeln!(out, "  {what:<13} {count}")?;
    }
    if let Some(waits) = all.waits {
        writeln!(out)?;
        writeln!(out, "stops")?;
        writeln!(out, "  {:<13} {waits}", "own waited")?;
    }
    Ok(())
}

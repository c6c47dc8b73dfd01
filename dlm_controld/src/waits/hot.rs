// SPDX-License-Identifier: GPL-2.0-only
//! This node's part of `dlm_tool hot`: traces the lock manager for some seconds. It blocks.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;
use std::time::Instant;

use dlm_controld_client::hot::SAMPLE;
use dlm_users::Kind;
use dlm_users::Use;
use dlm_users::files::text;
use dlm_users::mounts;
use dlm_users::paths;
use dlm_users::paths::Inode;
use dlm_waits::gfs2;
use dlm_waits::hot::Answer;
use dlm_waits::hot::Row;
use dlm_waits::hot::Tally;
use dlm_waits::names;
use dlm_waits::names::Role;
use nix::time::ClockId;

use super::details;
use super::local::clock_ns;
use super::tracer::Tracer;

const CALLBACK: &str = "dlm/dlm_bast";
const REQUESTS: [&str; 2] = ["dlm/dlm_ast", "dlm/dlm_lock_start"];
const GLOCK_USE: &str = "gfs2/gfs2_glock_queue";

/// The time between two reads.
const STEP: Duration = Duration::from_millis(100);

/// Each system call on GFS2 passes [`GLOCK_USE`] several times, so it is on in one of these steps.
const STEPS_PER_BURST: u32 = 10;

/// For each processor. The first holds the events of a step, and the second enough to name a
/// program.
const LOCKS_KB: u32 = 256;
const PROGRAMS_KB: u32 = 8;

/// A GFS2 file that does not last this long gets no path.
const SHORTEST_LIFE: Duration = Duration::from_secs(1);

/// The time for finding the inodes among a GFS2's cached ones.
const GLOCKS_LIMIT: Duration = Duration::from_secs(10);

pub(super) fn sample() -> Answer {
    let root = Path::new("/");
    let uses = dlm_users::uses(root);
    let mut answer = Answer::default();
    if uses.is_empty() {
        return answer;
    }
    let mut tally = Tally::default();
    for usage in &uses {
        let id = text(&root.join(format!("sys/kernel/dlm/{}/id", usage.lockspace)));
        let device = usage.devices.first().filter(|_| usage.kind == Kind::Gfs2);
        tally.add_lockspace(id.parse().unwrap_or(0), &usage.lockspace, device.copied());
    }
    let problem = match trace(&mut tally) {
        Ok(true) => None,
        Ok(false) => Some("some events were lost, so the figures are too low".to_owned()),
        Err(error) => Some(format!(
            "cannot trace the lock manager: {error}; check that tracefs is mounted"
        )),
    };
    answer.problems.extend(problem);
    answer.rows = tally.finish(clock_ns(ClockId::CLOCK_MONOTONIC) / 1000);
    std::thread::scope(|scope| {
        answer.rows.sort_by(|a, b| a.lockspace.cmp(&b.lockspace));
        for rows in answer.rows.chunk_by_mut(|a, b| a.lockspace == b.lockspace) {
            if let Some(usage) = uses.iter().find(|it| it.lockspace == rows[0].lockspace) {
                scope.spawn(move || add_paths(usage, rows));
            }
        }
    });
    answer
}

/// Returns whether no event was lost.
fn trace(tally: &mut Tally) -> io::Result<bool> {
    let end = Instant::now() + SAMPLE;
    let mut locks = Tracer::new("locks", LOCKS_KB)?;
    let mut programs = Tracer::new("programs", PROGRAMS_KB)?;
    locks.enable(CALLBACK, true)?;
    let (mut watched, mut is_complete) = (Vec::new(), true);
    for step in (1..).take_while(|_| Instant::now() < end) {
        let glocks = (step % STEPS_PER_BURST == 0).then(|| tally.anonymous_glocks());
        let numbers = Vec::from_iter(glocks.iter().flatten().map(|glock| glock.number));
        if numbers.is_empty() {
            sleep(STEP);
        } else {
            programs.select(GLOCK_USE, "glnum", &numbers)?;
            programs.enable(GLOCK_USE, true)?;
            sleep(STEP);
            programs.enable(GLOCK_USE, false)?;
            // This buffer is meant to overflow.
            let text = programs.read();
            let events = text.lines().filter(|line| !line.starts_with("CPU:"));
            events.for_each(|line| _ = tally.count(line));
        }
        for line in locks.read().lines() {
            is_complete &= tally.count(line);
        }
        let ids = Vec::from_iter(tally.watch().into_iter().map(u64::from));
        if ids != watched {
            for event in REQUESTS {
                locks.select(event, "lkb_id", &ids)?;
                locks.enable(event, true)?;
            }
            watched = ids;
        }
    }
    for line in locks.read().lines() {
        is_complete &= tally.count(line);
    }
    Ok(is_complete)
}

fn add_paths(usage: &Use, rows: &mut [Row]) {
    let number = |row: &Row| {
        let meaning = names::decode(&row.lockspace, &row.name)?;
        meaning
            .object?
            .inode()
            .filter(|_| meaning.role == Role::Inode)
    };
    let found = find_paths(usage, &Vec::from_iter(rows.iter().filter_map(number)));
    for row in rows {
        row.path = number(row).and_then(|number| found.get(&number).cloned());
    }
}

/// GFS2 is asked only for an inode that was on the disk a while ago, and is cached at this moment;
/// see [`paths::find`].
fn find_paths(usage: &Use, numbers: &[u64]) -> BTreeMap<u64, String> {
    let (root, mut found) = (Path::new("/"), BTreeMap::new());
    let mounts = mounts::own(root);
    let Some(mount) = usage.mounts(&mounts).next().filter(|_| !numbers.is_empty()) else {
        return found;
    };
    let mut stored = paths::generations(mount, numbers, Instant::now() + details::LOOKUP_LIMIT);
    let deadline = Instant::now() + SHORTEST_LIFE + GLOCKS_LIMIT;
    let Some(mut lines) = details::glock_lines(root, usage, deadline) else {
        let inode = |(number, generation)| Inode { number, generation };
        return details::look_up(root, usage, &Vec::from_iter(stored.into_iter().map(inode)));
    };
    sleep(SHORTEST_LIFE);
    while !stored.is_empty()
        && let Some(line) = lines.next()
    {
        if let Some(inode) = gfs2::inode_line(&line)
            && stored.remove(&inode.number) == Some(inode.generation)
        {
            found.extend(details::look_up(root, usage, &[inode]));
        }
    }
    found
}

// SPDX-License-Identifier: GPL-2.0-only
//! Locks that are used in every way at once (`dlm/storm.rs`): `storm`, `chain`.

use core::sync::atomic::Ordering;

use kernel::prelude::*;

use crate::command::Line;
use crate::dlm::storm::{
    Seen,
    NAMES, //
};
use crate::report::Report;
use crate::setting::{
    failed,
    Name,
    Outcome,
    Setting, //
};

/// Longest chain: each lock has a callback.
const CHAIN_MAX: u64 = 4096;

/// `storm`: `n` cycles of one lock on four names. Reports the counts of the lockspace's storms.
pub(crate) fn storm<'a>(line: &Line<'a>, report: &mut Report) -> Outcome<'a> {
    let [a, b, c, d, e] = Setting::KEYS;
    line.check_keys(&[a, b, c, d, e, "n", "seed"])?;
    let count = line.number_within("n", None, (1, u64::from(u32::MAX)))?;
    let seed = line.number("seed")?;
    let setting = Setting::of(line)?;
    let mut names = [*setting.name().bytes(); NAMES];
    for (number, name) in names.iter_mut().enumerate() {
        *name = *Name::new(setting.tag, setting.first + number as u64).bytes();
    }
    setting.meet()?;
    setting
        .lease
        .storm(setting.space.storm(), &names, seed, count)
        .map_err(failed("the storm"))?;
    tell(setting.space.storm(), report)
}

/// `chain`: `n` locks of which each is requested by the callback of the one before it.
pub(crate) fn chain<'a>(line: &Line<'a>, report: &mut Report) -> Outcome<'a> {
    let [a, b, c, d, e] = Setting::KEYS;
    line.check_keys(&[a, b, c, d, e, "n"])?;
    let count = line.number_within("n", None, (1, CHAIN_MAX))?;
    let setting = Setting::of(line)?;
    let mut names = KVVec::with_capacity(count as usize, GFP_KERNEL)?;
    let mut name = setting.name();
    for _ in 0..count {
        names.push(*name.bytes(), GFP_KERNEL)?;
        name.advance();
    }
    setting
        .lease
        .lock_in_chain(setting.space.storm(), &names)
        .map_err(failed("the chain"))?;
    tell(setting.space.storm(), report)
}

fn tell<'a>(seen: &Seen, report: &mut Report) -> Outcome<'a> {
    for (name, counter) in [
        ("completions", &seen.completions),
        ("blocked", &seen.blocked),
        ("at_once", &seen.at_once),
        ("too_late", &seen.too_late),
        ("shared", &seen.shared),
        ("wrong", &seen.wrong),
    ] {
        report.number(name, u64::from(counter.load(Ordering::Acquire)))?;
    }
    Ok(())
}

// SPDX-License-Identifier: GPL-2.0-only
//! The verb `trace`: plays traces (`trace.rs`) on the lock manager.

use kernel::prelude::*;

use crate::command::Line;
use crate::report::Report;
use crate::setting::{
    check_signal,
    failed,
    space,
    tag,
    Name,
    Outcome, //
};
use crate::trace::{
    digest,
    NAMES, //
};

/// `trace`: plays the traces of `n` seeds from `first` on, on resources with names from `names` on,
/// which must be new, and tells the digest of all answers. With `show=1` each answer, too.
pub(crate) fn trace<'a>(line: &Line<'a>, report: &mut Report) -> Outcome<'a> {
    line.check_keys(&["ls", "tag", "first", "names", "n", "show"])?;
    let first = line.number_or("first", 0)?;
    let count = line.number_within("n", Some(1), (1, 1_000_000))?;
    let mut name = Name::new(tag(line)?, line.number("names")?);
    let shows = line.switch("show", false)?;
    let lease = space(line)?
        .enter()
        .map_err(failed("entering the lockspace"))?;
    let (mut all, mut number, mut told) = (0, 0u32, Ok(()));
    for seed in first..first.saturating_add(count) {
        check_signal()?;
        let names = [(); NAMES].map(|()| {
            let this = *name.bytes();
            name.advance();
            this
        });
        let played = lease.play(seed, &names, |answer| {
            all = digest(all, answer.pack());
            if shows && told.is_ok() {
                told = report.numbered(fmt!("answer_{number:04}"), answer.pack());
                number += 1;
            }
        });
        played.map_err(failed("ending the locks of a trace"))?;
    }
    told?;
    report.number("digest", all)?;
    Ok(())
}

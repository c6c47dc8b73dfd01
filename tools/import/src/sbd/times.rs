// SPDX-License-Identifier: GPL-2.0-only
//! The times of `[watchdog]`.
//!
//! sbd has one timeout for two purposes: how long a node survives without its disks or quorum, and
//! how long it may stall. The first becomes `lease_ms`. The second becomes `timeout_s`, but only up
//! to `detection_ms`: a longer stall gets the node fenced anyway, and the timeout counts three
//! times in the wait. With disks, the wait must also fit their msgwait.

use cmand_config as config;
use pill_disk::format::Header;
use watchdog_core::Terms;
use watchdog_core::pill::DISK_TIMEOUT_S;

use super::get;
use crate::document::Settings;
use crate::draft::Draft;
use crate::pacemaker::values;
use crate::remarks::Remarks;
use crate::source::Place;
use crate::toml;

/// sbd's default watchdog timeout.
const TIMEOUT_MS: u32 = 5000;

/// The longest time that cluster.toml accepts.
const TIME_MS_MAX: u32 = 600_000;

pub(super) fn translate(
    all: &Settings<'_>,
    headers: &[Header],
    draft: &mut Draft,
    remarks: &mut Remarks,
) {
    io_timeout(all, draft, remarks);
    let old_ms = old_timeout_ms(all, headers, remarks);
    let detection_ms = draft.detection_ms.unwrap_or(config::DETECTION_MS);
    let default = default_terms(draft, detection_ms);
    let stall_ms = old_ms.min(detection_ms).next_multiple_of(1000);
    let mut terms = Terms {
        lease_ms: default.lease_ms.max(old_ms),
        timeout_ms: default.timeout_ms.max(stall_ms),
        ..default
    };
    match headers.iter().map(|header| header.msgwait_s).min() {
        Some(msgwait_s) => {
            // More than eight nodes send heartbeats less often, so they need a longer lease.
            let shortest_ms = detection_ms * if draft.nodes.len() > 8 { 2 } else { 1 };
            let fitted = fit(terms, shortest_ms.max(1000), msgwait_s);
            if fitted.is_none_or(|it| it.lease_ms < old_ms || it.timeout_ms < stall_ms) {
                remarks.todo(Place::NONE, too_short(terms, fitted, old_ms, msgwait_s));
            }
            terms = fitted.unwrap_or(terms);
        }
        None => terms.reset_ms = terms.reset_ms.max(margin_ms(draft, old_ms, remarks)),
    }
    for (key, value, default, unit_ms) in [
        ("lease_ms", terms.lease_ms, default.lease_ms, 1),
        ("timeout_s", terms.timeout_ms, default.timeout_ms, 1000),
        ("reset_ms", terms.reset_ms, default.reset_ms, 1),
    ] {
        if value != default {
            draft.watchdog.push((key, (value / unit_ms).to_string()));
        }
    }
    let message = format!(
        "the times in [watchdog] follow from sbd's timeout of {} s, and fencing takes {terms}; \
         longer with some drivers. Check the device with `fence_tool watchdog test --seconds {}`, \
         which resets the node",
        old_ms / 1000,
        terms.timeout_ms / 1000
    );
    remarks.note(Place::NONE, message);
}

fn io_timeout(all: &Settings<'_>, draft: &mut Draft, remarks: &mut Remarks) {
    let Some(item) = get(all, &["-I"]) else {
        return;
    };
    let Some(seconds) = remarks.number(item) else {
        return;
    };
    if seconds > DISK_TIMEOUT_S {
        let seconds = limit(u64::from(seconds) * 1000, item.place, remarks) / 1000;
        draft.watchdog.push(("disk_timeout_s", seconds.to_string()));
    } else {
        let message = format!("-I: disk_timeout_s keeps its default of {DISK_TIMEOUT_S} s");
        remarks.note(item.place, message);
    }
}

fn old_timeout_ms(all: &Settings<'_>, headers: &[Header], remarks: &mut Remarks) -> u32 {
    if let Some(item) = super::repeated(all, "-T").first() {
        let message = "-T: sbd left the device's timeout unchanged, but here it is always set; \
                       check timeout_s in [watchdog]";
        remarks.todo(item.place, message);
    }
    if let Some(seconds) = headers.iter().map(|header| header.watchdog_s).max() {
        let reason = "the timeout in the disks' headers overrides it";
        all.dismiss("-1 SBD_WATCHDOG_TIMEOUT", reason);
        let message = "the allocate and loop timeouts in the disks' headers have no effect: slots \
                       are created in advance, and a node reads its mailbox at least every second";
        remarks.note(Place::NONE, message);
        if seconds > TIME_MS_MAX / 1000 {
            remarks.todo(Place::NONE, too_long());
        }
        return seconds.saturating_mul(1000).min(TIME_MS_MAX);
    }
    let Some(item) = get(all, &["-1", "SBD_WATCHDOG_TIMEOUT"]) else {
        return TIMEOUT_MS;
    };
    let parse = |text: &str| values::duration_ms(text).filter(|ms| *ms >= 1000);
    let old_ms = remarks.parse(item, "a number of seconds above 0", parse);
    old_ms.map_or(TIMEOUT_MS, |ms| limit(ms, item.place, remarks))
}

fn limit(ms: u64, place: Place, remarks: &mut Remarks) -> u32 {
    let valid = u32::try_from(ms).ok().filter(|ms| *ms <= TIME_MS_MAX);
    valid.unwrap_or_else(|| {
        remarks.todo(place, too_long());
        TIME_MS_MAX
    })
}

fn too_long() -> String {
    let limit_s = TIME_MS_MAX / 1000;
    format!("a watchdog time was shortened to the limit of {limit_s} s; check that it is enough")
}

/// The default lease depends on the rest of the configuration, including a future witness.
fn default_terms(draft: &Draft, detection_ms: u32) -> Terms {
    let config = draft.parse(&toml::body(draft));
    let terms = config.and_then(|config| Some(config.watchdog?.terms));
    terms.unwrap_or(Terms {
        lease_ms: Terms::DEFAULT.lease_ms.max(3 * detection_ms),
        ..Terms::DEFAULT
    })
}

/// What Pacemaker waited beyond the usual twice sbd's timeout. It may be for slow hardware.
fn margin_ms(draft: &Draft, old_ms: u32, remarks: &mut Remarks) -> u32 {
    let Some((place, wait_ms)) = draft.sbd.as_ref().and_then(|sbd| sbd.watchdog_wait) else {
        return 0;
    };
    let margin_ms = wait_ms.saturating_sub(2 * u64::from(old_ms));
    let message = format!(
        "Pacemaker waited {wait_ms} ms for a node's watchdog. The part beyond twice sbd's timeout \
         is kept as reset_ms in [watchdog]"
    );
    if margin_ms > 0 {
        remarks.note(place, message);
    }
    limit(margin_ms, place, remarks)
}

/// The terms within a msgwait with the timeout closest to the wanted one, and the longest lease.
fn fit(wanted: Terms, shortest_ms: u32, msgwait_s: u32) -> Option<Terms> {
    let timeouts = (1000..=wanted.timeout_ms).rev().step_by(1000);
    let mut candidates = timeouts.flat_map(|timeout_ms| {
        let leases = (shortest_ms..=wanted.lease_ms).rev().step_by(50);
        leases.map(move |lease_ms| Terms {
            lease_ms,
            timeout_ms,
            ..wanted
        })
    });
    candidates.find(|terms| terms.wait_ms() <= u64::from(msgwait_s) * 1000)
}

fn too_short(wanted: Terms, fitted: Option<Terms>, old_ms: u32, msgwait_s: u32) -> String {
    let problem = match fitted {
        Some(terms) => format!(
            "sbd tolerated an outage or a stall of {} s, but the disks' msgwait of {msgwait_s} s \
             allows only a lease of {} ms and a timeout of {} s. If a path failover or a stall can \
             take longer,",
            old_ms / 1000,
            terms.lease_ms,
            terms.timeout_ms / 1000
        ),
        None => format!("no safe times fit the disks' msgwait of {msgwait_s} s;"),
    };
    format!(
        "{problem} create the disks again with a msgwait of at least {} s while the cluster is \
         stopped, and import again",
        wanted.wait_ms().div_ceil(1000)
    )
}

// SPDX-License-Identifier: GPL-2.0-only
//! The cluster's file systems, volume groups and arrays, one row each.

use cluster_rt::text::duration;
use dlm_controld_client::blockers::node_name;
use dlm_controld_client::hang::HANG;
use dlm_controld_client::users::Usage;

use super::sections::Row;
use super::sections::Section;
use super::sections::section;
use super::text::Tone;
use crate::health::lockspace_problem;
use crate::snapshot::DlmControld;
use crate::snapshot::Snapshot;

pub(super) fn table(snapshot: &Snapshot) -> Section {
    Section {
        columns: &["Mount point", "Storage", "Nodes", "Oldest wait"],
        ..section(
            "Storage",
            "No cluster file system is mounted.",
            Ok(rows(snapshot)),
        )
    }
}

/// Includes the file systems that only `/etc/fstab` or this node's kernel knows.
#[must_use]
pub fn rows(snapshot: &Snapshot) -> Vec<Row> {
    let mut rows = Vec::new();
    if let Ok(dlm) = &snapshot.dlm_controld {
        let all = dlm.storage.lockspaces.iter();
        rows.extend(all.filter(|it| it.kind.is_storage()).map(|it| row(dlm, it)));
    }
    let local = &snapshot.file_systems;
    // Without Conclave's dlm_controld, only this node's mounts are known.
    let is_alone = rows.is_empty();
    for mounted in local.mounted.iter().filter(|_| is_alone) {
        let (point, kind) = (&mounted.mount.point, mounted.mount.kind.to_uppercase());
        let cells = [&*point.to_string_lossy(), &kind, snapshot.node_name(), "-"];
        rows.push(Row::new(Tone::Plain, cells));
    }
    for point in &local.missing {
        let point = point.to_string_lossy();
        let point = point.trim_end_matches('/');
        match rows.iter_mut().find(|row| *row.cells[0] == *point) {
            Some(row) if row.tone == Tone::Good => row.tone = Tone::Warn,
            Some(_) => {}
            None => rows.push(Row::new(Tone::Warn, [point, "not mounted", "-", "-"])),
        }
    }
    rows
}

fn row(dlm: &DlmControld, usage: &Usage) -> Row {
    let name = |node| node_name(&dlm.storage.nodes, node);
    let own = dlm.lockspaces.iter().find(|it| it.name == usage.name);
    let (tone, wait) = match (own.and_then(lockspace_problem), usage.longest_waiter()) {
        (Some((check, state)), _) => (check.severity.into(), state.to_owned()),
        (None, Some(member)) => {
            let hangs = u128::from(member.oldest_wait_ms) >= HANG.as_millis();
            let (age, node) = (duration(member.oldest_wait_ms), name(member.node));
            let tone = if hangs { Tone::Bad } else { Tone::Good };
            (tone, format!("{node} waits {age}"))
        }
        (None, None) if own.is_some_and(|it| it.hang.is_some()) => (Tone::Bad, "hangs".to_owned()),
        (None, None) => (Tone::Good, "no wait".to_owned()),
    };
    // A member that has not answered still has the lockspace.
    let started = own.and_then(|it| it.change.as_ref()).into_iter();
    let mut nodes = Vec::from_iter(started.flat_map(|change| change.members.clone()));
    nodes.extend(usage.members.iter().map(|member| member.node));
    nodes.sort_unstable();
    nodes.dedup();
    let nodes = Vec::from_iter(nodes.into_iter().map(name)).join(", ");
    let point = usage.mount_point(dlm.status.node).unwrap_or("-");
    Row::new(
        tone,
        [point, &usage.kind.describe(&usage.name), &nodes, &wait],
    )
}

// SPDX-License-Identifier: GPL-2.0-only
//! The state of shared storage as the control socket sends it.

use std::collections::BTreeMap;

use fenced_client::storage::Access;
use fenced_client::storage::Kind;
use fenced_client::storage::Lun;
use fenced_client::storage::Problem;
use fenced_client::storage::Storage;
use fenced_core::NodeId;
use storage_core::Status;
use storage_core::report;

use crate::settings::Settings;

pub(crate) fn convert(status: Status, settings: &Settings) -> Storage {
    let problem = |message| Problem {
        kind: Kind::Unprotected,
        peer: None,
        message,
    };
    let mut problems = Vec::from_iter(status.errors.into_iter().map(problem));
    let mut luns: BTreeMap<String, Lun> = BTreeMap::new();
    for (node, report) in status.reports {
        let name = || settings.name(node).to_owned();
        for (id, entry) in report {
            problems.extend(entry.problems.into_iter().map(|(class, message)| Problem {
                kind: kind(class),
                peer: (node != settings.domain.node).then(name),
                message,
            }));
            let lun = luns.entry(id.clone()).or_insert(Lun {
                id,
                ..Lun::default()
            });
            lun.users.extend(entry.users);
            lun.nodes.push(Access {
                node,
                name: name(),
                wanted: entry.claim.wanted,
                paths: entry.paths,
                key: entry.key.map(|it| it.to_string()),
                reserved: entry.reserved,
                read_age_ms: entry.read_age_ms,
            });
        }
    }
    Storage {
        reservations: settings.storage.scheme.is_some(),
        luns: luns.into_values().collect(),
        problems,
    }
}

fn kind(kind: report::Kind) -> Kind {
    match kind {
        report::Kind::Unprotected => Kind::Unprotected,
        report::Kind::Stalled => Kind::Stalled,
        report::Kind::Volatile => Kind::Volatile,
        report::Kind::Degraded => Kind::Degraded,
    }
}

/// The first reason why this node could not fence by reservation.
pub(crate) fn obstacle(status: &Status, own: NodeId) -> Option<String> {
    let entries = status
        .reports
        .get(&own)
        .into_iter()
        .flat_map(|it| it.values());
    let mut problems = entries.flat_map(|it| &it.problems);
    let found =
        problems.find(|it| matches!(it.0, report::Kind::Unprotected | report::Kind::Stalled));
    status.errors.first().or(found.map(|it| &it.1)).cloned()
}

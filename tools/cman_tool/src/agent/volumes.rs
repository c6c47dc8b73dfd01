// SPDX-License-Identifier: GPL-2.0-only
//! Finds the physical volumes of shared groups that fencing by reservation does not cover yet.
//!
//! fenced sees a physical volume only when an active logical volume uses it. If that happens on a
//! node that is already cut off, the other nodes do not know the LUN.

use fenced_client::storage::Storage;
use storage_io::admin::PhysicalVolume;

/// One warning for each volume with a LUN that the cluster has not reserved.
pub(super) fn uncovered(volumes: &[PhysicalVolume], storage: &Storage) -> Vec<String> {
    let is_reserved = |id: &String| {
        let lun = storage.luns.iter().find(|lun| lun.id == *id);
        lun.is_some_and(|lun| lun.nodes.iter().any(|node| node.reserved))
    };
    let is_covered =
        |volume: &PhysicalVolume| !volume.luns.is_empty() && volume.luns.iter().all(is_reserved);
    let uncovered = volumes.iter().filter(|volume| !is_covered(volume));
    uncovered
        .map(|PhysicalVolume { file, group, .. }| {
            format!(
                "fencing does not cover {file} of the shared volume group {group} yet; add it to \
                 the fence device's `devices`"
            )
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use cmand_client::NodeId;
    use fenced_client::storage::Access;
    use fenced_client::storage::Lun;

    use super::*;

    #[test]
    fn a_volume_is_covered_when_its_lun_is_reserved() {
        let lun = |id: &str, reserved| Lun {
            id: id.to_owned(),
            nodes: vec![Access {
                node: NodeId(1),
                name: "n1".to_owned(),
                wanted: true,
                paths: Default::default(),
                key: None,
                reserved,
                read_age_ms: None,
            }],
            ..Lun::default()
        };
        let storage = Storage {
            luns: vec![lun("a", true), lun("b", false)],
            ..Storage::default()
        };
        let volumes = ["a", "b", "c"].map(|id| PhysicalVolume {
            group: "data".to_owned(),
            file: format!("/dev/sd{id}"),
            luns: [id.to_owned()].into(),
        });
        let found = uncovered(&volumes, &storage);
        assert_eq!(found.len(), 2);
        assert!(found[0].contains("/dev/sdb") && found[1].contains("/dev/sdc"));
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Resolves lockspaces and listed device files to LUNs, without any I/O to a disk.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use cluster_rt::drbd;
use storage_core::disk::Disk;
use storage_core::disk::LunId;
use storage_core::disk::Protocol;
use storage_core::disk::Scope;
use storage_core::disk::Survey;

use crate::lvm::Groups;
use crate::multipath;
use crate::multipath::Maps;
use crate::sysfs::Sysfs;
use crate::sysfs::printable;
use crate::users;

type Luns = BTreeSet<LunId>;

/// The LUNs below each device of each user. When a LUN loses its last path, the kernel forgets its
/// WWID, but the peers still need it to fence this node.
type Memory = BTreeMap<(String, String), Luns>;

pub(crate) struct Surveyor {
    sysfs: Sysfs,
    read_maps: fn() -> Maps,
    /// Called when a lookup of a volume group has ended. Without it, none begins.
    notify: Option<fn()>,
    groups: Groups,
    memory: Memory,
}

impl Surveyor {
    pub(crate) fn new(notify: Option<fn()>) -> Self {
        Self {
            sysfs: Sysfs::local(),
            read_maps: multipath::maps,
            notify,
            groups: Groups::default(),
            memory: Memory::new(),
        }
    }

    pub(crate) fn survey(&mut self, scope: &Scope) -> Survey {
        let (sysfs, earlier) = (&self.sysfs, std::mem::take(&mut self.memory));
        let lockspaces = &sysfs.lockspaces() | &scope.starting;
        if let Some(notify) = self.notify {
            self.groups.update(sysfs, &scope.groups, notify);
        }
        let mut users = users::find(sysfs, &lockspaces);
        users.extend(self.groups.users(sysfs));
        let mut walk = Walk {
            sysfs,
            earlier,
            memory: &mut self.memory,
            disks: BTreeMap::new(),
            whole: BTreeMap::new(),
        };
        walk.add_paths();
        walk.add_maps(self.read_maps);
        let listed = scope.listed.iter().flatten();
        let errors = listed
            .filter_map(|it| walk.add_listed(it, scope.needs_whole).err())
            .collect();
        for user in users {
            for id in walk.resolve_user(&user.label, &user.device) {
                let disk = walk.disks.entry(id).or_default();
                disk.users
                    .insert(user.lockspace.clone(), user.label.clone());
                disk.is_active |= user.is_active;
                disk.is_idle_mirror |= sysfs.is_idle_array(&user.device);
            }
        }
        Survey {
            refusals: drbd_refusals(&walk.disks, &scope.starting, drbd::unfenced_devices),
            disks: walk.disks,
            errors,
            unresolved: self.groups.unresolved(),
        }
    }
}

/// The starting lockspaces that would use a DRBD device without a fencing policy.
fn drbd_refusals(
    disks: &BTreeMap<LunId, Disk>,
    starting: &BTreeSet<String>,
    find_unfenced: fn() -> Vec<String>,
) -> BTreeMap<String, String> {
    let unfenced = std::cell::LazyCell::new(find_unfenced);
    let mut refusals = BTreeMap::new();
    for lockspace in starting {
        let used = disks
            .values()
            .filter(|disk| disk.users.contains_key(lockspace));
        let mut devices = used.flat_map(|disk| &disk.paths).map(|path| &path.name);
        if let Some(device) =
            devices.find(|name| name.starts_with("drbd") && unfenced.contains(name))
        {
            let reason = format!(
                "{device} allows two primaries without fencing, so its copies could diverge; add \
                 `disk {{ fencing resource-and-stonith; }}` and `handlers {{ fence-peer \
                 /usr/share/conclave/drbd-fence-peer; }}` to its resource on both nodes, and run \
                 `drbdadm adjust all`"
            );
            refusals.insert(lockspace.clone(), reason);
        }
    }
    refusals
}

struct Walk<'a> {
    sysfs: &'a Sysfs,
    earlier: Memory,
    memory: &'a mut Memory,
    disks: BTreeMap<LunId, Disk>,
    /// The LUN of each path and multipath map.
    whole: BTreeMap<String, LunId>,
}

impl Walk<'_> {
    fn add_paths(&mut self) {
        for device in self.sysfs.list("sys/block") {
            if let Some(id) = self.sysfs.wwid(&device) {
                let (disk, path) = (
                    self.disks.entry(id.clone()).or_default(),
                    self.sysfs.path(&device),
                );
                if path.protocol == Protocol::Nvme {
                    disk.controllers.extend(self.sysfs.controllers(&device));
                }
                disk.keeps_old_keys |= is_lio(&id, &self.sysfs.attribute(&device, "device/vendor"));
                disk.paths.insert(path);
                disk.initiators.extend(self.sysfs.initiators(&device));
                self.whole.insert(device, id);
            }
        }
    }

    fn add_maps(&mut self, read_maps: fn() -> Maps) {
        let (sysfs, maps) = (self.sysfs, std::cell::LazyCell::new(read_maps));
        for (id, disk) in &mut self.disks {
            let holders = disk
                .paths
                .iter()
                .flat_map(|it| sysfs.entries(&it.name, "holders"));
            for holder in BTreeSet::from_iter(holders) {
                let [name, uuid, suspended] =
                    ["dm/name", "dm/uuid", "dm/suspended"].map(|it| sysfs.attribute(&holder, it));
                let is_handmade = uuid.is_empty() && !name.is_empty() && maps.contains_key(&name);
                if !uuid.starts_with("mpath-") && !is_handmade {
                    continue;
                }
                let (members, failed) = (sysfs.entries(&holder, "slaves"), maps.get(&name));
                let has_failed = |path: &str| {
                    failed.is_some_and(|it| it.contains(&sysfs.attribute(path, "dev")))
                };
                let paths = disk.paths.iter().map(|it| it.name.clone());
                disk.unused = paths
                    .filter(|it| !members.contains(it) || has_failed(it))
                    .collect();
                (disk.map, disk.is_suspended) = (Some(name), suspended == "1");
                self.whole.insert(holder, id.clone());
            }
        }
    }

    fn resolve_user(&mut self, user: &str, device: &str) -> Luns {
        let luns = self.resolve(user, device);
        self.memory
            .insert((user.to_owned(), String::new()), luns.clone());
        luns
    }

    fn resolve(&mut self, user: &str, device: &str) -> Luns {
        let key = (user.to_owned(), device.to_owned());
        let mut luns = Luns::from_iter(self.whole.get(device).cloned());
        if luns.is_empty() && !device.is_empty() {
            luns.extend(
                self.sysfs
                    .below(device)
                    .iter()
                    .flat_map(|it| self.resolve(user, it)),
            );
        }
        let is_virtual = device.starts_with("dm-") || device.starts_with("md");
        let is_disk = || !is_virtual && !self.sysfs.attribute(device, "dev").is_empty();
        if luns.is_empty() && is_disk() {
            luns.insert(self.add_other(user, device));
        } else if luns.is_empty() {
            luns = self
                .earlier
                .get(&key)
                .cloned()
                .unwrap_or_else(|| self.of_empty_map(device));
        }
        self.memory.insert(key, luns.clone());
        luns
    }

    /// multipathd's UUID for a map contains udev's spelling of the WWID.
    fn of_empty_map(&self, device: &str) -> Luns {
        let uuid = self.sysfs.attribute(device, "dm/uuid");
        let prefixes = [("mpath-3", "naa."), ("mpath-2", "eui."), ("mpath-", "")];
        let id = prefixes
            .iter()
            .find_map(|(old, new)| Some(format!("{new}{}", uuid.strip_prefix(old)?)));
        Luns::from_iter(id.as_deref().map(printable))
    }

    /// A disk without a WWID is named after its user, which is the same on all nodes.
    fn add_other(&mut self, user: &str, device: &str) -> LunId {
        let (serial, mut path) = (
            self.sysfs.attribute(device, "serial"),
            self.sysfs.path(device),
        );
        let name = if serial.is_empty() {
            format!("disk.{user}")
        } else {
            format!("serial.{serial}")
        };
        let id = self.sysfs.wwid(device).unwrap_or_else(|| {
            // Several disks may share this name, so a reservation on one would prove nothing.
            path.protocol = Protocol::Other;
            printable(&name)
        });
        self.disks.entry(id.clone()).or_default().paths.insert(path);
        id
    }

    fn add_listed(&mut self, file: &str, needs_whole: bool) -> Result<(), String> {
        let device = self
            .sysfs
            .by_file(file)
            .ok_or(format!("{file} is missing, or is not a block device"))?;
        if needs_whole && !self.whole.contains_key(&device) && !self.sysfs.below(&device).is_empty()
        {
            return Err(format!(
                "{file} is a partition or a volume, but a reservation covers a whole LUN; list that"
            ));
        }
        let device = self.sysfs.parent(&device).unwrap_or(device);
        // Without a WWID, the listed name is what identifies a LUN on all nodes.
        let path = self.sysfs.path(&device);
        if path.protocol == Protocol::Scsi
            && !self.whole.contains_key(&device)
            && self.sysfs.below(&device).is_empty()
        {
            self.disks
                .entry(printable(file))
                .or_default()
                .paths
                .insert(path);
            self.whole.insert(device.clone(), printable(file));
        }
        let luns = self.resolve(file, &device);
        for id in &luns {
            self.disks.entry(id.clone()).or_default().listed = Some(file.to_owned());
        }
        luns.first()
            .map(drop)
            .ok_or(format!("{file} has no disk below it"))
    }
}

/// Whether the target is Linux's own, also inside a NAS. LIO lets a site change the vendor's name,
/// but its default WWIDs keep its IEEE company id.
fn is_lio(wwid: &str, vendor: &str) -> bool {
    wwid.starts_with("naa.6001405") || ["LIO-ORG", "QNAP", "SYNOLOGY"].contains(&vendor)
}

#[cfg(test)]
mod tests;

// SPDX-License-Identifier: GPL-2.0-only
//! Finds the physical volumes of shared volume groups, before a logical volume is active on them.
//!
//! `pvs` opens every disk. So it runs only just after an LVM command has done the same: when a
//! group's lockspace starts, and when the group's backup file changes. Its result expires, because
//! another node may remove a volume. By then the cluster's keys mark the LUNs.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::process::Command;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::OnceLock;
use std::time::Duration;
use std::time::Instant;
use std::time::SystemTime;

use crate::sysfs::Sysfs;
use crate::users::User;

const LIFETIME: Duration = Duration::from_secs(30);

struct Lookup {
    backup: Option<SystemTime>,
    /// When it ended, and the device files that it found.
    result: Arc<OnceLock<(Instant, Vec<String>)>>,
}

/// The last lookup of each volume group.
#[derive(Default)]
pub(crate) struct Groups(BTreeMap<String, Lookup>);

impl Groups {
    /// Starts the lookups that are due. Each one calls `notify` when it ends.
    pub(crate) fn update(&mut self, sysfs: &Sysfs, lockspaces: &BTreeSet<String>, notify: fn()) {
        let names = lockspaces.iter().filter_map(|it| it.strip_prefix("lvm_"));
        let names = BTreeSet::from_iter(names.filter(|it| *it != "global"));
        self.0.retain(|name, _| names.contains(name.as_str()));
        for name in names {
            let file = sysfs.0.join("etc/lvm/backup").join(name);
            let backup = file.metadata().and_then(|it| it.modified()).ok();
            if self
                .0
                .get(name)
                .is_none_or(|it| it.backup != backup && it.result.get().is_some())
            {
                let (name, result) = (name.to_owned(), Arc::new(OnceLock::new()));
                self.0.insert(
                    name.clone(),
                    Lookup {
                        backup,
                        result: Arc::clone(&result),
                    },
                );
                std::thread::spawn(move || {
                    let files = physical_volumes(&name);
                    result.get_or_init(|| (Instant::now(), files));
                    notify();
                });
            }
        }
    }

    /// Adds the known volumes to `users`, and returns the lockspaces whose lookups still run.
    pub(crate) fn report(
        &self,
        sysfs: &Sysfs,
        starting: &BTreeSet<String>,
        users: &mut Vec<User>,
    ) -> BTreeSet<String> {
        let mut unresolved = BTreeSet::new();
        for (name, lookup) in &self.0 {
            let lockspace = format!("lvm_{name}");
            match lookup.result.get() {
                None => drop(unresolved.insert(lockspace)),
                Some((at, _)) if at.elapsed() > LIFETIME && !starting.contains(&lockspace) => {}
                Some((_, files)) => {
                    let devices = files.iter().filter_map(|it| sysfs.by_file(it));
                    users.extend(devices.map(|it| User::of_group(name, &it, false)));
                }
            }
        }
        unresolved
    }
}

/// It takes no lock, because the group's lockspace is waiting for the result.
fn physical_volumes(group: &str) -> Vec<String> {
    let arguments = "pvs --readonly --nolocking --shared --noheadings -o vg_shared,vg_name,pv_name";
    let output = Command::new("lvm")
        .args(arguments.split(' '))
        .stdin(Stdio::null())
        .output();
    let output = output.map(|it| it.stdout).unwrap_or_default();
    let volume = |line: &str| match Vec::from_iter(line.split_whitespace())[..] {
        ["shared", name, file] if name == group => Some(file.to_owned()),
        _ => None,
    };
    String::from_utf8_lossy(&output)
        .lines()
        .filter_map(volume)
        .collect()
}

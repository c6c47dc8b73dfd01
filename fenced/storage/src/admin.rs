// SPDX-License-Identifier: GPL-2.0-only
//! Direct access to a LUN, for tools that must work while fenced is stopped.

use std::collections::BTreeSet;
use std::sync::mpsc;
use std::time::Duration;

use storage_core::COMMAND_MS;
use storage_core::Key;
use storage_core::Scheme;
use storage_core::disk::Answer;
use storage_core::disk::Command;
use storage_core::disk::Error;
use storage_core::disk::LunId;
use storage_core::disk::Path;
use storage_core::disk::Reservations;
use storage_core::disk::Scope;
use storage_core::disk::Type;

use crate::device::Device;
use crate::lvm;
use crate::survey::Surveyor;

/// A LUN that has answered.
#[derive(Debug)]
pub struct Lun {
    /// Its WWID.
    pub id: LunId,
    /// Its keys and its reservation.
    pub state: Reservations,
    path: Path,
}

impl Lun {
    /// Reads the reservations of the LUN behind a device file, on the first path that answers.
    ///
    /// # Errors
    /// The file is not a whole LUN, or the LUN does not answer or lacks reservations.
    pub fn read(file: &str, needs_whole: bool) -> Result<Self, String> {
        let scope = Scope {
            listed: Some([file.to_owned()].into()),
            needs_whole,
            ..Scope::default()
        };
        let survey = Surveyor::new(None).survey(&scope);
        let listed = survey.disks.into_iter().find(|it| it.1.listed.is_some());
        let (id, disk) = listed.ok_or(survey.errors.concat())?;
        let (sender, results) = mpsc::channel();
        for (path, sender) in disk.paths.into_iter().zip(std::iter::repeat(sender)) {
            std::thread::spawn(move || {
                let outcome = Device::open(&path).and_then(|it| it.execute(Command::ReadKeys));
                drop(sender.send((path, outcome)));
            });
        }
        let mut error = Error::Failed("it does not answer".to_owned());
        while let Ok((path, outcome)) =
            results.recv_timeout(Duration::from_millis(COMMAND_MS.into()))
        {
            match outcome {
                Ok(Answer::Keys(state)) => return Ok(Self { id, state, path }),
                outcome => error = outcome.err().unwrap_or(error),
            }
        }
        Err(format!("{file}: {error}"))
    }

    /// Whether the target rejects PREEMPT AND ABORT. Neither key of this command is registered, so
    /// it changes nothing. A target that checks the sender first passes, and fenced tests it again.
    fn lacks_abort(&self) -> bool {
        let kind = self.state.reserved.unwrap_or(Type::REGISTRANTS_ONLY);
        let command = Command::Preempt(Key::UNUSED, Key::UNUSED, kind);
        let outcome = Device::open(&self.path).and_then(|device| device.execute(command));
        outcome == Err(Error::Unsupported)
    }

    /// Removes all keys and the reservation. Only a registered host may, so this registers `key`.
    ///
    /// # Errors
    /// A command has failed, or a node has registered again.
    pub fn clear(&self, key: Key) -> Result<(), Error> {
        let device = Device::open(&self.path)?;
        device.execute(Command::Register(key))?;
        device.execute(Command::Clear(key))?;
        let is_empty =
            matches!(device.execute(Command::ReadKeys)?, Answer::Keys(it) if it.keys.is_empty());
        is_empty
            .then_some(())
            .ok_or(Error::Failed("a node has registered again".to_owned()))
    }
}

/// Checks, without changing anything, that the cluster could use its listed LUNs.
///
/// # Errors
/// The first problem.
pub fn check(scheme: &Scheme) -> Result<(), String> {
    for file in scheme.listed.keys() {
        let lun = Lun::read(file, scheme.is_native)?;
        if let Some(key) = scheme.foreign_key(&lun.state) {
            return Err(format!(
                "{file} has the key {key}, which is not from this cluster"
            ));
        }
        if lun.lacks_abort() {
            return Err(format!(
                "the target of {file} rejects PREEMPT AND ABORT, so it cannot fence; use another \
                 target, or fence by power"
            ));
        }
    }
    Ok(())
}

/// A physical volume of a shared volume group.
#[derive(Debug)]
pub struct PhysicalVolume {
    /// The name of its group.
    pub group: String,
    /// Its device file.
    pub file: String,
    /// The LUNs below it.
    pub luns: BTreeSet<LunId>,
}

/// Runs `pvs`, which opens every disk. Without LVM, the result is empty.
#[must_use]
pub fn shared_physical_volumes() -> Vec<PhysicalVolume> {
    let resolve = |volume: lvm::Volume| {
        let scope = Scope {
            listed: Some([volume.file.clone()].into()),
            ..Scope::default()
        };
        let disks = Surveyor::new(None).survey(&scope).disks.into_iter();
        let listed = disks.filter(|(_, disk)| disk.listed.is_some());
        PhysicalVolume {
            group: volume.group,
            file: volume.file,
            luns: listed.map(|(id, _)| id).collect(),
        }
    };
    lvm::shared_volumes(&[]).into_iter().map(resolve).collect()
}

/// The names by which the targets of the listed LUNs know this node. This sends no command.
#[must_use]
pub fn initiators(scheme: &Scheme) -> BTreeSet<String> {
    let scope = Scope {
        listed: Some(scheme.listed.keys().cloned().collect()),
        ..Scope::default()
    };
    let disks = Surveyor::new(None).survey(&scope).disks.into_values();
    disks
        .filter(|it| it.listed.is_some())
        .flat_map(|it| it.initiators)
        .collect()
}

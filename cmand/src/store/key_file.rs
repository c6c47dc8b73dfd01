// SPDX-License-Identifier: GPL-2.0-only
//! The key file, and the key that is staged beside it.

use std::path::Path;

use cluster_rt::config::Witness;
use cluster_rt::key;
use cmand_core::changes::KeyTask;
use cmand_core::changes::Outcome;
use cmand_core::seal::Fingerprint;
use cmand_core::seal::Secret;
use witness_core::EnrolmentId;
use witness_core::escrow;

/// The key of an interrupted rotation.
pub(crate) fn staged(path: &Path) -> Option<Secret> {
    let next = Some(key::next(path)).filter(|next| next.exists())?;
    let read = key::read(&next).inspect_err(|error| {
        tracing::error!(%error, "cannot read the new key of an interrupted key rotation");
    });
    read.ok().map(Secret)
}

pub(crate) fn check_length(key: &Secret) -> Result<(), String> {
    if key::has_right_length(&key.0) {
        return Ok(());
    }
    Err("a key must have 32 to 4096 bytes; create one with `cman_tool keygen`".to_owned())
}

pub(crate) fn witness_key(
    cluster_key: &[u8],
    witness: &Witness,
) -> Result<witness_core::Key, String> {
    escrow::open(cluster_key, EnrolmentId(witness.id), &witness.sealed_key).ok_or_else(|| {
        "the cluster key does not decrypt sealed_key in [witness]; enrol the cluster again, with \
         `cman_tool witness add`"
            .to_owned()
    })
}

/// Extends a new cluster key so that the witness's enrolment survives the rotation.
pub(crate) fn keep_witness(
    old: &Secret,
    witness: &Witness,
    new: &mut Secret,
) -> Result<(), String> {
    escrow::carry_over(&old.0, EnrolmentId(witness.id), &mut new.0);
    check_length(new).map_err(|_| "with a witness, a key can have at most 4032 bytes".to_owned())
}

/// Fails if a rotation would lose an enrolment, because that was pushed at the same time.
pub(crate) fn check_kept(old: &[u8], new: &[u8], witness: &Witness) -> Result<(), String> {
    if witness_key(old, witness).is_ok() && witness_key(new, witness).is_err() {
        return Err("the key and the witness cannot change at the same time; try again".to_owned());
    }
    Ok(())
}

pub(crate) fn execute<S>(path: &Path, task: KeyTask) -> Option<Outcome<S>> {
    Some(match task {
        KeyTask::Random => Outcome::Random(random()),
        KeyTask::Stage { new, active } => Outcome::KeyWritten(stage(path, &new, &active)),
        KeyTask::Commit(key) => Outcome::KeyWritten(commit(path, &key)),
        KeyTask::Discard => {
            // An operator may have removed it already.
            let _ = std::fs::remove_file(key::next(path));
            return None;
        }
    })
}

fn random() -> Result<[[u8; 32]; 2], String> {
    let draw = || key::random().map_err(|error| error.to_string());
    Ok([draw()?, draw()?])
}

fn stage(path: &Path, new: &Secret, active: &Secret) -> Result<(), String> {
    check_length(new)?;
    let stored = key::read(path).map_err(|error| error.to_string())?;
    if stored != active.0 && stored != new.0 {
        return Err(format!(
            "{} does not contain the active key: restore the cluster's key file",
            path.display()
        ));
    }
    key::write_next(path, &new.0)
        .map_err(|error| format!("cannot write {}: {error}", key::next(path).display()))
}

fn commit(path: &Path, key: &Secret) -> Result<(), String> {
    key::take_next(path, &key.0).map_err(|error| {
        let (name, path) = (Fingerprint::of(&key.0), path.display());
        format!("cannot write the cluster's new key {name} to {path}: {error}")
    })
}

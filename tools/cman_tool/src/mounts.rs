// SPDX-License-Identifier: GPL-2.0-only
//! The commands of `dlm-mounts.service`. systemd tries each mount and each unmount only once.

mod boot;
mod shutdown;

use std::path::Path;

use anyhow::Result;
use cluster_rt::exit;
use cluster_rt::stand_in;

use crate::system::systemctl;

const UNIT: &str = "dlm-mounts.service";

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(crate) enum Phase {
    Boot,
    Shutdown,
}

/// Does nothing outside that phase, because the unit also starts and stops at other times.
pub(crate) fn run(phase: Phase) -> Result<u8> {
    stand_in::refuse("the node's mounts")?;
    match phase {
        Phase::Boot if began_during_boot()? => boot::mount_late(),
        Phase::Shutdown if property("SystemState", &[])? == "stopping" => shutdown::release()?,
        Phase::Boot | Phase::Shutdown => {}
    }
    Ok(exit::OK)
}

/// The start of this unit can be the last job of the boot.
fn began_during_boot() -> Result<bool> {
    let began_us: u64 = property("InactiveExitTimestampMonotonic", &[UNIT])?.parse()?;
    let booted_us: u64 = property("FinishTimestampMonotonic", &[])?.parse()?;
    Ok(booted_us == 0 || began_us <= booted_us)
}

/// A property of a unit, or without one of systemd.
fn property(name: &str, unit: &[&str]) -> Result<String> {
    let show = ["show", "--value", "--property", name];
    Ok(systemctl(&[&show, unit].concat())?.trim().to_owned())
}

/// The cluster file systems of `/etc/fstab`, by the paths that systemd names their units after.
pub(crate) fn mount_points() -> Vec<String> {
    let root = Path::new("/");
    let mounted = dlm_users::mounts::own(root);
    let resolve = |point: std::path::PathBuf| {
        let is_inside = mounted
            .iter()
            .any(|it| it.is_shared() && point.starts_with(&it.point));
        let real = (!is_inside).then(|| point.canonicalize().ok()).flatten();
        real.unwrap_or(point).display().to_string()
    };
    let points = dlm_users::mounts::expected(root).into_iter();
    points.map(resolve).collect()
}

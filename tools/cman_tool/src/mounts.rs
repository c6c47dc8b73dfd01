// SPDX-License-Identifier: GPL-2.0-only
//! The commands of `dlm-mounts.service`. systemd tries each mount and each unmount only once.

mod boot;
mod shutdown;

use std::path::Path;

use anyhow::Result;
use cluster_rt::exit;
use cluster_rt::notify::Manager;
use cluster_rt::notify::State;
use cluster_rt::stand_in;

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(crate) enum Phase {
    Boot,
    Shutdown,
}

/// Does nothing outside that phase, because the unit also starts and stops at other times.
pub(crate) fn run(phase: Phase) -> Result<u8> {
    stand_in::refuse("the node's mounts")?;
    let state = crate::system::systemctl(&["show", "--value", "--property=SystemState"])?;
    // The boot cannot end before this.
    Manager::of_this_process()?.tell(State::Ready);
    match (phase, state.trim()) {
        (Phase::Boot, "initializing" | "starting") => boot::mount_late(),
        (Phase::Shutdown, "stopping") => shutdown::release()?,
        (Phase::Boot | Phase::Shutdown, _) => {}
    }
    Ok(exit::OK)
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

// SPDX-License-Identifier: GPL-2.0-only
//! Starts the mounts and volume groups again whose LUN or quorum came too late for systemd.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use cluster_rt::daemons::Daemon;
use dlm_users::files::entries;
use dlm_users::files::name;

use crate::system::is_active;
use crate::system::systemctl;

const PAUSE: Duration = Duration::from_secs(10);

const ENABLED: &str = "/etc/systemd/system/multi-user.target.wants";

/// Returns when each has been active once, or the operator has stopped the daemons.
pub(super) fn mount_late() {
    // A line that is added to fstab later is the operator's to mount.
    let mut pending = units();
    while is_active(Daemon::DlmControld.name()) {
        let listed = units();
        pending.retain(|unit| listed.contains(unit) && needs_start(unit));
        if pending.is_empty() {
            return;
        }
        for unit in &pending {
            // systemd logs why a start fails.
            let _ = systemctl(&["start", "--no-block", "--", unit]);
        }
        std::thread::sleep(PAUSE);
    }
}

fn units() -> BTreeSet<String> {
    let enabled = entries(Path::new(ENABLED));
    let names = enabled.iter().map(|link| name(link));
    let groups = names.filter(|unit| unit.starts_with("shared-vg@"));
    groups.chain(super::mount_points()).collect()
}

/// A mount that the kernel has refused is not repeated: each attempt interrupts the other nodes.
fn needs_start(unit: &str) -> bool {
    let properties = "--property=LoadState,ActiveEnterTimestampMonotonic,Result";
    let state = systemctl(&["show", properties, "--", unit]).unwrap_or_default();
    let has = |property: &str| state.lines().any(|line| line == property);
    let was_refused = unit.starts_with('/') && has("Result=exit-code");
    has("LoadState=loaded") && has("ActiveEnterTimestampMonotonic=0") && !was_refused
}

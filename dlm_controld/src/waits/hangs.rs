// SPDX-License-Identifier: GPL-2.0-only
//! Looks for this node's hung file systems, for health. The other nodes are asked only about one
//! that hangs.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::time::Instant;

use dlm_controld_client::hang::Cause;
use dlm_controld_client::hang::HANG;
use dlm_controld_client::hang::Hang;
use dlm_users::Use;
use dlm_users::files::text;
use dlm_users::mounts;
use nix::time::ClockId;
use tokio::task::spawn_blocking;

use super::gather;
use super::gather::Paths;
use super::local::Local;
use super::local::clock_ns;
use super::peers::Peers;
use super::sleepers::Sleepers;
use super::watched::Observed;

const INTERVAL: Duration = Duration::from_secs(2);

/// The pause after a look is at least this multiple of its processor time, up to [`HANG`].
const PAUSE_FACTOR: u32 = 50;

/// With the in-tree module, a wait of this age is followed until it ends.
const LASTING_MS: u64 = 5000;

/// How long the cause of a hang is reused.
const CAUSE_REUSE: Duration = Duration::from_secs(60);

/// A file system at one moment.
struct State {
    mount_point: Option<String>,
    oldest_ms: u64,
    is_frozen: bool,
    /// The name of its device, if that is suspended.
    suspended: Option<String>,
}

type States = BTreeMap<String, State>;

/// Never returns.
pub(super) async fn search(local: &Arc<Local>, peers: &Peers) {
    let mut sleepers = Sleepers::default();
    // Neither a freeze nor a suspension has an age that the kernel shows.
    let mut stopped_since: BTreeMap<String, Instant> = BTreeMap::new();
    let mut causes: BTreeMap<String, (Instant, Cause)> = BTreeMap::new();
    loop {
        let own = Arc::clone(local);
        let looked = spawn_blocking(move || (look(&own, &mut sleepers), sleepers)).await;
        let (states, cost);
        ((states, cost), sleepers) = looked.unwrap_or_default();
        let is_stopped = |state: &State| state.is_frozen || state.suspended.is_some();
        stopped_since.retain(|name, _| states.get(name).is_some_and(is_stopped));
        let mut observed = Observed::default();
        for (name, state) in states {
            observed.oldest_ms.insert(name.clone(), state.oldest_ms);
            let mut age = Duration::from_millis(state.oldest_ms);
            if is_stopped(&state) {
                let since = stopped_since.entry(name.clone());
                age = age.max(since.or_insert_with(Instant::now).elapsed());
            }
            if age < HANG {
                continue;
            }
            if !causes.contains_key(&name) {
                let cause = find_cause(local, peers, &name, &state).await;
                causes.insert(name.clone(), (Instant::now(), cause));
            }
            let hang = Hang {
                mount_point: state.mount_point,
                cause: causes[&name].1.clone(),
            };
            observed.hangs.insert(name, hang);
        }
        causes.retain(|name, (found_at, _)| {
            observed.hangs.contains_key(name) && found_at.elapsed() < CAUSE_REUSE
        });
        local.observed.send_replace(observed);
        tokio::time::sleep((cost * PAUSE_FACTOR).clamp(INTERVAL, HANG)).await;
    }
}

async fn find_cause(local: &Arc<Local>, peers: &Peers, lockspace: &str, state: &State) -> Cause {
    if let Some(device) = state.suspended.clone() {
        return Cause::Suspended { device };
    }
    let (report, _) = gather::blockers(local, peers, None, Paths::Skip).await;
    dlm_waits::hang::cause(&report, lockspace, local.node, state.is_frozen)
}

/// Returns the states, and the processor time that they cost.
fn look(local: &Local, sleepers: &mut Sleepers) -> (States, Duration) {
    let cpu = || Duration::from_nanos(clock_ns(ClockId::CLOCK_THREAD_CPUTIME_ID));
    let (root, before) = (Path::new("/"), cpu());
    let mut uses = dlm_users::uses(root);
    uses.retain(|usage| usage.kind.is_file_system());
    if uses.is_empty() {
        return Default::default();
    }
    // A recovery is reported by itself, and a read would compete with it.
    let spaces = local.overview().map(|(_, all)| all).unwrap_or_default();
    uses.retain(|it| {
        spaces
            .get(&it.lockspace)
            .is_some_and(|it| it.stall.is_none())
    });
    let has_waited = local
        .observed
        .borrow()
        .oldest_ms
        .values()
        .any(|ms| *ms >= LASTING_MS);
    let may_wait = !local.is_in_tree || sleepers.has_new(root, Instant::now()) || has_waited;
    let mounts = mounts::own(root);
    let state = |usage: &Use| State {
        mount_point: (usage.mounts(&mounts).next()).map(|it| it.point.display().to_string()),
        oldest_ms: if may_wait {
            local.oldest_ms(&usage.lockspace)
        } else {
            0
        },
        is_frozen: usage.is_frozen(root),
        suspended: usage.devices.iter().find_map(|device| {
            let mapper = device.directory(root).join("dm");
            (text(&mapper.join("suspended")) == "1").then(|| text(&mapper.join("name")))
        }),
    };
    let states = uses.iter().map(|it| (it.lockspace.clone(), state(it)));
    (states.collect(), cpu().saturating_sub(before))
}

// SPDX-License-Identifier: GPL-2.0-only
//! Section `[watchdog]`: watchdog and poison-pill fencing.

use std::path::PathBuf;
use std::time::Duration;

use cmand_quorum::Ties;
use cmand_view::watchdog::Armed;
use cmand_view::watchdog::DISK_TIMEOUT_S;
use cmand_view::watchdog::Disk;
use cmand_view::watchdog::Terms;
use cmand_view::watchdog::marks::DISKS_MAX;

use super::Config;
use super::reader::At;
use super::reader::ErrorCollector;
use super::reader::Section;
use super::reader::within;

const DEVICE: &str = "/dev/watchdog";

/// A shorter lease could lapse between two heartbeats on a busy node.
const LEASE_MS_MIN: u32 = 1000;

/// The limit of each time, ten minutes; beyond it an operator is faster.
const TIME_MS_MAX: u32 = 600_000;

/// This much drift triples the wait.
const DRIFT_PERCENT_MAX: u8 = 50;

/// A larger cluster sends fewer heartbeats.
const SMALL_CLUSTER: usize = 8;

/// The settings of section `[watchdog]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Watchdog {
    /// The watchdog device of every node.
    pub device: PathBuf,
    /// Selects the device by the name that its driver reports, in place of `device`.
    pub identity: Option<String>,
    /// The times that a node arms when cmand starts.
    pub terms: Terms,
    /// The operator guarantees that no virtual machine is ever paused.
    pub allow_guest: bool,
    /// The poison-pill disks, with UUIDs in lower case.
    pub disks: Vec<Disk>,
    /// How long the fencing node waits for the disks to take a pill, and to show it again.
    pub disk_timeout: Duration,
}

impl Watchdog {
    /// The name of the fence method that follows each node's own methods.
    #[must_use]
    pub fn method(&self) -> &'static str {
        if self.disks.is_empty() {
            "watchdog"
        } else {
            "poison-pill"
        }
    }

    /// The selected device, for messages.
    #[must_use]
    pub fn device_name(&self) -> String {
        let path = || self.device.display().to_string();
        self.identity.clone().unwrap_or_else(path)
    }

    /// What the node with this name announces once it has armed with these settings, unless its
    /// driver needs a longer timeout. The name selects its slot on the disks.
    #[must_use]
    pub fn armed(&self, node: &str) -> Armed {
        let mut uuids = Vec::from_iter(self.disks.iter().map(|disk| disk.uuid.as_str()));
        uuids.sort_unstable();
        // FNV-1a. The digest is part of the protocol.
        let slots = uuids.concat() + &node.to_ascii_lowercase();
        let digest = slots.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
        });
        Armed {
            terms: self.terms,
            disks: (!uuids.is_empty()).then_some(digest),
        }
    }

    /// Whether the node with this name has armed with these settings.
    #[must_use]
    pub fn is_in_effect(&self, node: &str, announced: Armed) -> bool {
        announced.follows(self.armed(node))
    }

    /// Why a node that has armed with these settings cannot run under a configuration.
    #[must_use]
    pub fn conflict(&self, config: &Config) -> Option<String> {
        if !config.fence.enabled {
            return Some("[watchdog] needs fenced, but [fence] has enabled = false".into());
        }
        let (quorum, ties) = (&config.quorum, config.quorum.ties());
        let voters = config.quorum_rule().voters().count() + quorum.absent.len();
        let has_arbiter = !self.disks.is_empty() || matches!(ties, Ties::Witness(_));
        if !has_arbiter && (voters == 2 || quorum.fences_ties) {
            let message = "with two voting nodes or last_man_standing, the watchdog would also \
                           reset the survivor of a failure; add disks to [watchdog], or a witness";
            return Some(message.into());
        }
        let least_ms = if self.disks.is_empty() && ties != Ties::Nobody {
            tie_ms(config, config.has_priorities())
        } else if config.nodes.len() > SMALL_CLUSTER {
            2 * config.cluster.detection_ms
        } else {
            config.cluster.detection_ms
        };
        (self.terms.lease_ms < least_ms).then(|| {
            format!(
                "the watchdog lease of a healthy node could lapse; raise lease_ms to {least_ms}"
            )
        })
    }
}

pub(super) fn read(
    mut section: Section<'_, '_>,
    config: &Config,
    mistakes: &mut ErrorCollector<'_>,
) -> Watchdog {
    let device = section.optional::<String>("device", mistakes);
    let identity = section.optional::<String>("identity", mistakes);
    if let Some(At { value, at }) = &identity {
        if device.is_some() {
            mistakes.add(at, "set either device or identity, not both");
        } else if value.is_empty() || value.contains(char::is_control) {
            let message = "identity must be a name from /sys/class/watchdog/*/identity";
            mistakes.add(at, message);
        }
    }
    let allow_guest = section.optional::<bool>("allow_guest", mistakes);
    let disks = disks(&mut section, mistakes);
    // Any half can be outranked by a node with groupd. Disks extend the lease meanwhile.
    let is_outranked = disks.is_empty() || config.has_priorities();
    let default_ms = tie_ms(config, is_outranked).max(Terms::DEFAULT.lease_ms);
    let lease = section.optional::<i64>("lease_ms", mistakes);
    let leases = LEASE_MS_MIN..=TIME_MS_MAX;
    let lease_ms = lease.and_then(|lease| within("lease_ms", &lease, leases, mistakes));
    let watchdog = Watchdog {
        device: device.map_or_else(|| DEVICE.into(), |it| absolute("device", it, mistakes)),
        identity: identity.map(|it| it.value),
        terms: terms(&mut section, lease_ms.unwrap_or(default_ms), mistakes),
        allow_guest: allow_guest.is_some_and(|it| it.value),
        disks,
        disk_timeout: disk_timeout(&mut section, mistakes),
    };
    if let Some(message) = watchdog.conflict(config) {
        mistakes.add(&section.at, message);
    }
    section.finish(mistakes);
    watchdog
}

fn terms(section: &mut Section<'_, '_>, lease_ms: u32, mistakes: &mut ErrorCollector<'_>) -> Terms {
    let Terms {
        lease_ms: _,
        timeout_ms,
        reset_ms,
        drift_percent,
    } = Terms::DEFAULT;
    let mut number = |key, limits, default| section.number(key, limits, default, mistakes);
    let drifts = u32::from(drift_percent)..=DRIFT_PERCENT_MAX.into();
    let drift_percent = number("drift_percent", drifts, drift_percent.into());
    Terms {
        lease_ms,
        timeout_ms: number("timeout_s", 1..=TIME_MS_MAX / 1000, timeout_ms / 1000) * 1000,
        reset_ms: number("reset_ms", reset_ms..=TIME_MS_MAX, reset_ms),
        drift_percent: u8::try_from(drift_percent).unwrap_or(DRIFT_PERCENT_MAX),
    }
}

fn disks(section: &mut Section<'_, '_>, mistakes: &mut ErrorCollector<'_>) -> Vec<Disk> {
    let mut disks: Vec<Disk> = Vec::new();
    for mut entry in section.tables("disks", "{ path = \"PATH\", uuid = \"UUID\" }", mistakes) {
        let path = entry.required::<String>("path", mistakes);
        let uuid = entry.required::<String>("uuid", mistakes);
        entry.finish(mistakes);
        let (Some(path), Some(At { value, at })) = (path, uuid) else {
            continue;
        };
        let (path, uuid) = (absolute("path", path, mistakes), value.to_ascii_lowercase());
        let is_hex = uuid.chars().all(|c| c == '-' || c.is_ascii_hexdigit());
        if !is_hex || !uuid.split('-').map(str::len).eq([8, 4, 4, 4, 12]) {
            mistakes.add(
                &at,
                format!("uuid {value:?} must be the UUID in the disk's header"),
            );
        } else if disks.iter().any(|it| it.path == path || it.uuid == uuid) {
            mistakes.add(
                &at,
                "a disk is listed twice; each needs its own path and uuid",
            );
        } else if disks.len() == DISKS_MAX {
            mistakes.add(&at, format!("more than {DISKS_MAX} disks"));
        }
        disks.push(Disk { path, uuid });
    }
    disks
}

fn disk_timeout(section: &mut Section<'_, '_>, mistakes: &mut ErrorCollector<'_>) -> Duration {
    let limits = 1..=TIME_MS_MAX / 1000;
    let seconds = section.number("disk_timeout_s", limits, DISK_TIMEOUT_S, mistakes);
    Duration::from_secs(seconds.into())
}

fn absolute(key: &str, path: At<String>, mistakes: &mut ErrorCollector<'_>) -> PathBuf {
    if !path.value.starts_with('/') || path.value.contains(char::is_control) {
        mistakes.add(&path.at, format!("{key} must be an absolute path"));
    }
    path.value.into()
}

/// The time that half of the votes may need for a new view. They have no lease meanwhile.
fn tie_ms(config: &Config, is_outranked: bool) -> u32 {
    let detection_ms = config.cluster.detection_ms;
    2 * detection_ms + config.witness_delay_ms(is_outranked).max(detection_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(nodes: u32, rest: &str) -> String {
        let node = |id| format!("[[node]]\nid = {id}\nname = 'n{id}'\naddress = '10.0.0.{id}'\n");
        let nodes = String::from_iter((1..=nodes).map(node));
        format!("[cluster]\nname = 'a'\n{nodes}[watchdog]\n{rest}")
    }

    fn read(nodes: u32, rest: &str) -> Result<Watchdog, String> {
        let text = text(nodes, rest);
        let config = crate::parse(&text).map_err(|errors| errors[0].message.clone())?;
        Ok(config.watchdog.unwrap())
    }

    fn disks(ids: &str) -> String {
        let disk = |id| {
            format!(
                "{{ path = '/{id}', uuid = '0000000{id}-0000-0000-0000-{:012}' }},",
                0
            )
        };
        format!("disks = [{}]\n", String::from_iter(ids.chars().map(disk)))
    }

    #[test]
    fn the_default_and_the_shortest_wait() {
        let wait_ms = |rest| read(3, rest).unwrap().terms.wait_ms();
        assert_eq!(wait_ms(""), 10_279);
        assert_eq!(wait_ms("lease_ms = 1000\ntimeout_s = 1"), 4_753);
    }

    #[test]
    fn the_digest_depends_on_the_set_of_uuids_and_the_slot() {
        let digest = |ids, node| read(2, &disks(ids)).unwrap().armed(node).disks.unwrap();
        assert_eq!(digest("ab", "n1"), digest("BA", "N1"));
        assert_ne!(digest("ab", "n1"), digest("ac", "n1"));
        assert_ne!(digest("ab", "n1"), digest("ab", "n2"));
    }

    #[test]
    fn unsafe_settings_are_refused() {
        for (nodes, rest, expected) in [
            (2, "", "survivor"),
            (2, "[quorum]\ntwo_node = true", "survivor"),
            (2, "[quorum]\nauto_tie_breaker = true", "survivor"),
            (3, "[quorum]\nlast_man_standing = true", "survivor"),
            (
                4,
                "lease_ms = 2999\n[quorum]\nauto_tie_breaker = true",
                "to 3000",
            ),
            (3, "[fence]\nenabled = false", "needs fenced"),
            (9, "lease_ms = 1999", "to 2000"),
            (3, "lease_ms = 999", "lease_ms"),
            (3, "timeout_s = 0", "timeout_s"),
            (3, "disk_timeout_s = 0", "disk_timeout_s"),
            (3, "reset_ms = 0", "reset_ms"),
            (3, "drift_percent = 4", "drift_percent"),
            (3, "device = 'watchdog'", "absolute"),
            (3, "identity = ''", "/sys/class/watchdog"),
            (3, "identity = 'a'\ndevice = '/dev/watchdog'", "not both"),
            (3, &disks("x"), "UUID"),
            (3, &disks("aA"), "twice"),
            (3, &disks("abcd"), "more than 3"),
        ] {
            let error = read(nodes, rest).unwrap_err();
            assert!(error.contains(expected), "{rest}: {error}");
        }
    }
}

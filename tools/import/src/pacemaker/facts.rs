// SPDX-License-Identifier: GPL-2.0-only
//! What a cluster that leaves fencing to Pacemaker must know about its CIB.

use super::properties;
use super::survey;
use super::values;
use crate::document::Item;
use crate::remarks::Remarks;
use crate::sbd;

/// The settings of a CIB that can make a cluster unsafe without corosync.
#[derive(Debug, Default)]
pub struct CibFacts {
    /// `no-quorum-policy` in lower case, if it is set.
    pub quorum_policy: Option<String>,
    /// Set if Pacemaker relies on sbd's watchdog to reset a lost node.
    pub watchdog_timeout: Option<WatchdogTimeout>,
    /// Whether a resource runs dlm_controld.
    pub has_controld: bool,
}

/// How long Pacemaker waits before it assumes that a lost node has reset itself.
#[derive(Debug, PartialEq, Eq)]
pub struct WatchdogTimeout {
    /// The name of the cluster property.
    pub property: String,
    /// Its effective value.
    pub wait_ms: u64,
    /// sbd's watchdog timeout.
    pub watchdog_ms: u64,
}

impl CibFacts {
    /// Reads a CIB and sbd's settings. Returns `None` if the CIB is malformed.
    #[must_use]
    pub fn read(cib: &[u8], sbd_settings: &[u8]) -> Option<Self> {
        let root = super::parse(cib).ok()?;
        let configuration = root.named("configuration").next()?;
        let settings = properties::pairs(configuration, &mut Remarks::default()).settings;
        let policy = settings.get("no-quorum-policy");
        let watchdog = settings.get_any(&["fencing-watchdog-timeout", "stonith-watchdog-timeout"]);
        let primitives = survey::primitives(configuration);
        Some(Self {
            quorum_policy: policy.map(|item| item.peek().to_ascii_lowercase()),
            watchdog_timeout: watchdog.and_then(|item| WatchdogTimeout::read(item, sbd_settings)),
            has_controld: primitives.into_iter().any(survey::is_controld),
        })
    }
}

impl WatchdogTimeout {
    fn read(property: &Item, sbd_settings: &[u8]) -> Option<Self> {
        let watchdog_ms = sbd::watchdog_timeout_ms(sbd_settings);
        // A negative value makes Pacemaker derive the wait from sbd's timeout.
        let wait_ms = match property.peek().trim_start().starts_with('-') {
            true => 2 * watchdog_ms,
            false => values::duration_ms(property.peek())?,
        };
        (wait_ms > 0).then(|| Self {
            property: property.name.clone(),
            wait_ms,
            watchdog_ms,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waits(value: &str, sbd_settings: &str) -> Option<[u64; 2]> {
        let cib = format!(
            "<cib><configuration><crm_config><cluster_property_set id='a'>\
             <nvpair id='b' name='stonith-watchdog-timeout' value='{value}'/>\
             </cluster_property_set></crm_config></configuration></cib>"
        );
        let facts = CibFacts::read(cib.as_bytes(), sbd_settings.as_bytes()).unwrap();
        let timeout = facts.watchdog_timeout?;
        Some([timeout.wait_ms, timeout.watchdog_ms])
    }

    #[test]
    fn the_watchdog_timeout_is_read_as_pacemaker_reads_it() {
        assert_eq!(waits("0", ""), None);
        assert_eq!(waits("12s", ""), Some([12_000, 5_000]));
        let settings = "# sbd\nSBD_WATCHDOG_TIMEOUT=\"15\"\n";
        assert_eq!(waits("-1", settings), Some([30_000, 15_000]));
    }
}

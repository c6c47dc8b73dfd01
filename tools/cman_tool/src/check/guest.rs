// SPDX-License-Identifier: GPL-2.0-only
//! The warning about a short detection time in a virtual machine.
//!
//! A host pauses its guests for snapshots, migrations and maintenance, and the other nodes cannot
//! tell such a pause from a failure.

use cluster_rt::guest::is_guest;
use cmand_config::Config;
use cmand_config::DETECTION_MS;

/// The warning for this machine, if any.
pub(crate) fn warning(config: &Config) -> Option<String> {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    warning_on(config, read)
}

/// `read`: the content of a file; empty if there is none.
fn warning_on(config: &Config, read: impl Fn(&str) -> String) -> Option<String> {
    let detection_ms = config.cluster.detection_ms;
    let is_at_risk = config.nodes.len() > 1 && detection_ms <= DETECTION_MS && is_guest(read);
    is_at_risk.then(|| {
        format!(
            "this is a virtual machine, and a node that its host pauses for {detection_ms} ms is \
             fenced; set detection_ms in [cluster] to 5000 or more, and to 30000 in a public cloud"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_guest_with_a_short_detection_time_is_warned() {
        let warns = |keys: &str, file: &str, content: &str| {
            let text = format!(
                "[cluster]\nname = 'a'\n{keys}\n[[node]]\nid = 1\nname = 'n1'\n\
                 address = '192.0.2.1'\n[[node]]\nid = 2\nname = 'n2'\naddress = '192.0.2.2'\n"
            );
            let config = cmand_config::parse(&text).unwrap();
            let read = |path: &str| if path.ends_with(file) { content } else { "" }.to_owned();
            warning_on(&config, read).is_some()
        };
        let guest = "processor\t: 0\nflags\t\t: fpu hypervisor sse2\n";
        assert!(warns("", "cpuinfo", guest));
        assert!(!warns("detection_ms = 5000", "cpuinfo", guest));
        assert!(!warns("", "cpuinfo", "flags\t\t: fpu vmx sse2\n"));
        assert!(warns("", "sys_vendor", "QEMU\n"));
        assert!(warns("", "hypervisor/type", "xen\n"));
        assert!(!warns("", "sys_vendor", "Ampere\n"));
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Finds dual-primary DRBD devices that lack a fencing policy.
//!
//! If their replication link fails while the heartbeats work, both nodes continue to write, each to
//! its own copy. No daemon of the cluster would notice.

use std::process::Command;
use std::process::Stdio;
use std::sync::mpsc;
use std::time::Duration;

/// `drbdsetup` waits for a mutex that a hanging change of a resource can hold.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The names of those devices, such as `drbd0`; none if `drbdsetup` does not answer.
#[must_use]
pub fn unfenced_devices() -> Vec<String> {
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        let output = Command::new("drbdsetup")
            .args(["show", "all"])
            .env("PATH", "/usr/local/sbin:/usr/sbin:/sbin")
            .stdin(Stdio::null())
            .output();
        drop(sender.send(output));
    });
    let Ok(Ok(output)) = receiver.recv_timeout(TIMEOUT) else {
        return Vec::new();
    };
    unfenced_in(&String::from_utf8_lossy(&output.stdout))
}

/// The devices in the output of `drbdsetup show all` whose resource allows two primaries, and does
/// not set `resource-and-stonith`. DRBD 8.4 has that setting for each volume, and DRBD 9 for each
/// connection.
fn unfenced_in(shown: &str) -> Vec<String> {
    let mut devices = Vec::new();
    for resource in format!("\n{shown}").split("\nresource ") {
        let settings: Vec<Vec<&str>> = resource
            .split([';', '{', '}', '\n'])
            .map(|setting| setting.split_whitespace().collect())
            .collect();
        let count = |wanted: [&str; 2]| settings.iter().filter(|words| **words == wanted).count();
        let is_dual_primary = count(["allow-two-primaries", "yes"]) > 0;
        if !is_dual_primary || count(["fencing", "resource-and-stonith"]) > 0 {
            continue;
        }
        for words in &settings {
            if let ["device", "minor", minor] = words[..] {
                devices.push(format!("drbd{minor}"));
            }
        }
    }
    devices
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resource(minor: u32, net: &str, disk: &str) -> String {
        format!(
            "resource r{minor} {{
                net {{ {net} }}
                _this_host {{
                    volume 0 {{
                        device\t\t\tminor {minor};
                        disk {{
                            {disk}
                        }}
                    }}
                }}
            }}\n"
        )
    }

    #[test]
    fn only_two_primaries_without_the_policy_are_unfenced() {
        let dual = "allow-two-primaries\tyes;";
        let shown = [
            resource(0, dual, ""),
            resource(1, dual, "fencing         \tresource-and-stonith;"),
            resource(2, "", ""),
            resource(3, dual, "fencing resource-only;"),
        ];
        assert_eq!(unfenced_in(&shown.concat()), ["drbd0", "drbd3"]);
    }
}

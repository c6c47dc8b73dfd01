// SPDX-License-Identifier: GPL-2.0-only
//! Section `[witness]`: the quorum witness that resolves ties.

use std::net::IpAddr;
use std::net::SocketAddr;

use super::Config;
use super::DELAY_MS_MAX;
use super::Quorum;
use super::WITNESS_PORT;
use super::hosts;
use super::reader::ErrorCollector;
use super::reader::Section;
use super::reader::within;

/// The shortest wait after the witness returns. It fits into the margin of a watchdog lease.
const RETURN_MS_MIN: u32 = 1000;

/// How long a half waits for the other one when the witness returns from an outage. That is as long
/// as after the return of a peer, unless the wait would use up a watchdog lease.
#[must_use]
pub fn witness_return_ms(detection_ms: u32, needs_lease: bool) -> u32 {
    if needs_lease {
        RETURN_MS_MIN
    } else {
        detection_ms.max(RETURN_MS_MIN)
    }
}

/// The settings of section `[witness]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Witness {
    /// Where witnessd listens.
    pub address: SocketAddr,
    /// The id of the enrolment. It is part of the quorum rule.
    pub id: u128,
    /// The key of the enrolment, encrypted under the cluster key.
    pub sealed_key: [u8; 48],
    /// The program that delays a request until it succeeds, and its arguments. Empty if none.
    pub heuristics: Vec<String>,
    /// The longest such delay, if it is not the default.
    pub heuristics_timeout_ms: Option<u32>,
}

impl Config {
    /// How long the heuristics can delay a request to the witness; 0 if there are none.
    #[must_use]
    pub fn heuristics_timeout_ms(&self) -> u32 {
        // By default, failed heuristics outweigh a higher fence priority.
        let default = 2 * self.cluster.detection_ms;
        let witness = self
            .quorum
            .witness
            .as_ref()
            .filter(|it| !it.heuristics.is_empty());
        witness.map_or(0, |it| it.heuristics_timeout_ms.unwrap_or(default))
    }

    /// How long an outranked half waits before it asks the witness. The other half may notice a
    /// partition one detection time later, but the wait must not outlast a watchdog lease.
    #[must_use]
    pub fn rank_delay_ms(&self) -> u32 {
        let detection_ms = self.cluster.detection_ms;
        let watchdog = self.watchdog.as_ref().filter(|it| it.disks.is_empty());
        let lease_ms = watchdog.map_or(u32::MAX, |it| it.terms.lease_ms);
        detection_ms.min(lease_ms.saturating_sub(2 * detection_ms + self.witness_delay_ms(false)))
    }

    /// [`witness_return_ms`] for this cluster.
    #[must_use]
    pub fn witness_return_ms(&self) -> u32 {
        let needs_lease = self
            .watchdog
            .as_ref()
            .is_some_and(|watchdog| watchdog.disks.is_empty());
        witness_return_ms(self.cluster.detection_ms, needs_lease)
    }

    /// Whether the voters differ in their fence priorities.
    pub(crate) fn has_priorities(&self) -> bool {
        let voters = self.nodes.iter().filter(|node| node.votes > 0);
        let priorities = voters.map(|node| node.fence_priority);
        priorities.clone().min() != priorities.max()
    }

    /// The longest time from the detection of a tie to the request to the witness; 0 without one.
    pub(crate) fn witness_delay_ms(&self, is_outranked: bool) -> u32 {
        if self.quorum.witness.is_none() {
            return 0;
        }
        // In a half of several nodes, another one asks if the proposer makes no progress.
        let deputy = if self.nodes.len() > 2 { 2 } else { 0 };
        (u32::from(is_outranked) + deputy) * self.cluster.detection_ms
            + self.heuristics_timeout_ms()
    }
}

pub(super) fn read(
    mut section: Section<'_, '_>,
    quorum: &Quorum,
    mistakes: &mut ErrorCollector<'_>,
) -> Option<Witness> {
    if quorum.fences_ties || quorum.tie_breaker.is_some() || !quorum.absent.is_empty() {
        let message = "a witness must be the only way to resolve a tie, and needs all votes to \
                       count; remove two_node, auto_tie_breaker, last_man_standing and absent \
                       from [quorum]";
        mistakes.add(&section.at, message);
    }
    let host = host(&mut section, mistakes);
    let port = section.number("port", 1..=u16::MAX.into(), WITNESS_PORT.into(), mistakes);
    let id = hex("id", &mut section, mistakes);
    let sealed_key = hex("sealed_key", &mut section, mistakes);
    let (heuristics, heuristics_timeout_ms) = heuristics(&mut section, mistakes);
    section.finish(mistakes);
    Some(Witness {
        address: SocketAddr::new(host?, port.try_into().ok()?),
        id: u128::from_be_bytes(id?),
        sealed_key: sealed_key?,
        heuristics,
        heuristics_timeout_ms,
    })
}

fn host(section: &mut Section<'_, '_>, mistakes: &mut ErrorCollector<'_>) -> Option<IpAddr> {
    let text = section.required::<String>("address", mistakes)?;
    let found = text
        .value
        .parse()
        .or_else(|_| hosts::resolve(&text.value))
        .ok();
    let found = found.map(|address| address.to_canonical());
    let found = found.filter(|address| !address.is_unspecified() && !address.is_multicast());
    if found.is_none() {
        let message = format!(
            "address {:?} must be the witness's IP address, or a name with one non-loopback \
             address in /etc/hosts",
            text.value
        );
        mistakes.add(&text.at, message);
    }
    found
}

fn hex<const N: usize>(
    key: &'static str,
    section: &mut Section<'_, '_>,
    mistakes: &mut ErrorCollector<'_>,
) -> Option<[u8; N]> {
    let text = section.required::<String>(key, mistakes)?;
    let mut bytes = [0; N];
    if hex::decode_to_slice(&text.value, &mut bytes).is_err() {
        let remedy = "`cman_tool witness add` writes it";
        let message = format!("{key} must have {} hexadecimal digits; {remedy}", 2 * N);
        mistakes.add(&text.at, message);
        return None;
    }
    Some(bytes)
}

fn heuristics(
    section: &mut Section<'_, '_>,
    mistakes: &mut ErrorCollector<'_>,
) -> (Vec<String>, Option<u32>) {
    const TIMEOUT: &str = "heuristics_timeout_ms";
    let words = section.texts(
        "heuristics",
        "strings: a program and its arguments",
        mistakes,
    );
    if let Some(program) = words.first().filter(|word| !word.value.starts_with('/')) {
        mistakes.add(&program.at, "heuristics must begin with an absolute path");
    }
    let timeout = section.optional::<i64>(TIMEOUT, mistakes);
    if let Some(timeout) = timeout.as_ref().filter(|_| words.is_empty()) {
        mistakes.add(&timeout.at, format!("{TIMEOUT} requires heuristics"));
    }
    let timeout = timeout.and_then(|ms| within(TIMEOUT, &ms, 100..=DELAY_MS_MAX, mistakes));
    (words.into_iter().map(|word| word.value).collect(), timeout)
}

#[cfg(test)]
mod tests {
    use cmand_quorum::Ties;

    use crate::Edit;
    use crate::changes;
    use crate::parse;

    const NODES: &str = "[cluster]\nname = 'a'\n\
                         [[node]]\nid = 1\nname = 'n1'\naddress = '192.0.2.1'\n\
                         [[node]]\nid = 2\nname = 'n2'\naddress = '192.0.2.2'\n";

    fn with_witness(text: &str, id: u128) -> String {
        let mut edit = Edit::of(text).unwrap();
        edit.set_witness("192.0.2.9", 5406, id, &[0xa5; 48]);
        edit.to_string()
    }

    #[test]
    fn a_witness_replaces_the_previous_tie_rule_and_keeps_the_heuristics() {
        for rule in [
            "two_node = true\n[groupd]\ntie_is_quorate = true",
            "auto_tie_breaker = true\nauto_tie_breaker_node = [2]",
        ] {
            let first = with_witness(&format!("{NODES}[quorum]\n{rule}\n"), 1);
            let first = first + "heuristics = ['/bin/true']\n";
            let [old, new] = [&first, &with_witness(&first, 2)].map(|text| parse(text).unwrap());
            assert_eq!(new.quorum.ties(), Ties::Witness(2));
            let changed = changes(&old, &new)
                .into_iter()
                .map(|it| (it.what, it.obstacle));
            assert_eq!(Vec::from_iter(changed), [("[witness]".to_owned(), None)]);
            let witness = new.quorum.witness.unwrap();
            assert_eq!(witness.sealed_key, [0xa5; 48]);
            assert_eq!(witness.heuristics, ["/bin/true"]);
        }
    }

    #[test]
    fn the_delays_before_a_request_add_up() {
        let preferred = with_witness(&format!("{NODES}fence_priority = 1\n"), 1);
        let checked = format!("{preferred}heuristics = ['/bin/true']\n");
        let short = format!("{checked}heuristics_timeout_ms = 100\n");
        let larger = format!("{short}[[node]]\nid = 3\nname = 'n3'\naddress = '192.0.2.3'\n");
        let texts = [with_witness(NODES, 1), preferred, checked, short, larger];
        let delays = texts.map(|text| parse(&text).unwrap().witness_delay_ms(true));
        assert_eq!(delays, [1000, 1000, 3000, 1100, 3100]);
    }

    #[test]
    fn the_wait_of_an_outranked_half_fits_the_lease() {
        let text = with_witness(NODES, 1)
            + "heuristics = ['/a']\nheuristics_timeout_ms = 9000\n[watchdog]\n";
        for (lease, expected) in [("", (12_000, 1000)), ("lease_ms = 11200", (11_200, 200))] {
            let config = parse(&format!("{text}{lease}")).unwrap();
            let delay_ms = config.rank_delay_ms();
            assert_eq!(
                (config.watchdog.unwrap().terms.lease_ms, delay_ms),
                expected
            );
        }
    }

    #[test]
    fn other_tie_rules_and_malformed_values_are_refused() {
        let good = with_witness(NODES, 1);
        let plus = |lines| format!("{good}{lines}");
        for (text, expected) in [
            (plus("[quorum]\ntwo_node = true"), "the only way"),
            (plus("[quorum]\nauto_tie_breaker = true"), "the only way"),
            (plus("[quorum]\nlast_man_standing = true"), "the only way"),
            (plus("[quorum]\nabsent = [2]"), "the only way"),
            (plus("[groupd]\ntie_is_quorate = true"), "requires two_node"),
            (plus("heuristics = ['ping']"), "absolute path"),
            (plus("heuristics = '/bin/true'"), "must be a list"),
            (plus("heuristics_timeout_ms = 500"), "requires heuristics"),
            (good.replace("192.0.2.9", "0.0.0.0"), "witness's IP address"),
            (good.replace("0001", "001"), "32 hexadecimal digits"),
            (good.replacen("a5", "é5", 1), "96 hexadecimal digits"),
        ] {
            let errors = parse(&text).unwrap_err();
            assert!(errors[0].message.contains(expected), "{errors:?}");
        }
    }
}

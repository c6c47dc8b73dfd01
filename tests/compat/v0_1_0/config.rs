// SPDX-License-Identifier: GPL-2.0-only
//! Every configuration key of 0.1.0 and of the first format keeps its meaning.

use std::path::Path;

use cluster_rt::config;
use cluster_rt::config::Action;
use cluster_rt::config::Config;
use cluster_rt::config::TieBreaker;
use cluster_rt::config::Wire;

use super::RELEASE;
use crate::fixture;
use crate::read;

fn parse(release: &str, name: &str) -> Config {
    config::parse(&read(fixture(release, name))).unwrap()
}

#[test]
fn the_configuration_that_cmand_wrote_is_read_whole() {
    let config = parse(RELEASE, "cluster.toml");
    let cluster = &config.cluster;
    assert_eq!((&*cluster.name, cluster.config_version), ("alpha", 8));
    assert_eq!(cluster.key_file, Path::new("/proc/self/cwd/cluster.key"));
    assert_eq!((cluster.detection_ms, cluster.answer_ms), (3000, 40000));
    assert_eq!((cluster.port, cluster.expected_votes), (15406, 15));
    assert_eq!(config.links[&1], 9);

    let fence = &config.fence;
    assert_eq!(fence.post_fail_delay_ms, 10);
    assert_eq!(fence.post_join_delay_ms, 600_000);
    assert!(fence.clean_start && fence.skip_undefined);
    let dlm = &config.dlm;
    assert!(dlm.log_debug && !dlm.enable_plock && dlm.plock_ownership);
    assert_eq!((dlm.plock_rate_limit, dlm.drop_resources_count), (11, 13));
    assert_eq!(dlm.drop_resources_time_ms, 1200);
    assert_eq!(dlm.drop_resources_age_ms, 1400);
    assert_eq!(Vec::from_iter(&dlm.nodir), ["web"]);

    let pdu = config.fence_device("pdu").unwrap();
    assert_eq!(pdu.agent, "fence_power");
    assert_eq!((pdu.timeout_s, pdu.monitor_s), (15, 600));
    assert_eq!(pdu.options.open("ip"), Some("pdu.example"));

    let [n1, n2, _, _, _, _] = &config.nodes[..] else {
        panic!("not six nodes")
    };
    assert_eq!((n1.id, &*n1.name, n1.wire), (1, "n1", Wire::Authenticated));
    assert_eq!((n1.votes, n1.weight, n1.fence_priority), (10, 3, 4));
    assert_eq!((n2.votes, n2.weight, n2.wire), (1, 1, Wire::InTree));
    let addresses = n2.addresses().map(|(link, ip)| format!("{link} {ip}"));
    assert_eq!(Vec::from_iter(addresses), ["0 127.0.0.2", "1 127.0.0.12"]);
    let (method, used) = (&n1.fence[0], &n1.fence[0].devices[0]);
    assert_eq!((&*method.name, &*used.device), ("power", "pdu"));
    assert_eq!((method.attempts, method.timeout_s), (2, Some(50)));
    assert_eq!((method.delay_base_ms, method.delay_max_ms), (60, 70));
    assert_eq!(used.action, Some(Action::Off));
    assert_eq!(used.options.open("plug"), Some("n1"));
}

#[test]
fn the_keys_that_exclude_each_other_are_read_whole() {
    let config = parse(RELEASE, "input/two-node.toml");
    assert!(config.quorum.two_node && config.has_secrets());
    assert_eq!(config.fence.tie_delay_ms, Some(9000));
    let pdu = &config.fence_devices[0];
    assert_eq!(pdu.options_file, Some("/etc/cluster/pdu".into()));
    assert_eq!(pdu.credential.as_deref(), Some("pdu"));

    let config = parse(RELEASE, "input/tie-breaker.toml");
    let (quorum, first_of) = (config.quorum, TieBreaker::FirstOf(vec![3, 1]));
    assert_eq!(quorum.tie_breaker, Some(first_of));
    assert!(quorum.wait_for_all && config.cluster.expected_votes == 4);

    let quorum = parse(RELEASE, "input/last-man.toml").quorum;
    assert_eq!(quorum.last_man_standing_s, Some(25));
    assert_eq!(Vec::from_iter(quorum.absent), [(4, 1)]);
}

#[test]
fn the_first_configuration_format_is_read_whole() {
    let config = parse("41ca4c4", "cluster.toml");
    let (cluster, fence) = (&config.cluster, &config.fence);
    assert_eq!((&*cluster.name, cluster.detection_ms), ("first", 1500));
    assert_eq!((cluster.port, cluster.expected_votes), (15407, 5));
    assert_eq!(
        (fence.post_fail_delay_ms, fence.post_join_delay_ms),
        (10, 20)
    );
    assert!(fence.clean_start && config.dlm.log_debug);
    let nodes = config.nodes.iter();
    let nodes = nodes.map(|n| format!("{} {} {} {}", n.id, n.name, n.address, n.votes));
    assert_eq!(
        Vec::from_iter(nodes),
        ["1 n1 127.0.0.1 3", "2 n2 127.0.0.2 1"]
    );
    let (pdu, used) = (
        &config.fence_devices[0],
        &config.nodes[1].fence[0].devices[0],
    );
    assert_eq!((&*pdu.agent, pdu.timeout_s), ("fence_power", 15));
    assert_eq!(pdu.options.open("ip"), Some("pdu.example"));
    assert_eq!(
        (&*used.device, used.options.open("plug")),
        ("pdu", Some("n2"))
    );
}

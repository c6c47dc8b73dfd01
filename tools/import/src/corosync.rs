// SPDX-License-Identifier: GPL-2.0-only
//! Translates corosync.conf: the cluster's name, timers and links, and the sections without effect.

mod nodes;
mod qdevice;
mod quorum;
mod syntax;

use std::collections::BTreeSet;

use cmand_config as config;
use cmand_config::stock_timing;

pub(super) use self::syntax::parse;
use super::document::Item;
use super::document::Settings;
use super::draft::Draft;
use super::draft::valid_name;
use super::machine::Machine;
use super::remarks::Remarks;
use super::source::Place;
use super::toml::text;

const TIMERS: &str = "all timers follow from detection_ms";
const TRANSPORT: &str =
    "nodes send unicast UDP to the listed addresses, with one port for all links";
const LOGGING: &str = "the daemons log to the journal";
const PROCESS: &str = "specific to corosync";

/// Keys of `totem` without effect, with the reason.
const TOTEM: [(&str, &str); 5] = [
    (
        "token_retransmits_before_loss_const token_retransmit token_coefficient token_warning hold \
         join send_join consensus merge downcheck fail_recv_const seqno_unchanged_const \
         heartbeat_failures_allowed max_network_delay window_size max_messages miss_count_const \
         cancel_token_hold_on_retransmit rrp_problem_count_timeout rrp_problem_count_threshold \
         rrp_problem_count_mcast_threshold rrp_token_expired_timeout \
         rrp_autorecovery_check_timeout",
        TIMERS,
    ),
    (
        "secauth crypto_cipher crypto_hash crypto_model crypto_type crypto_compat keyfile key",
        "traffic is always encrypted; make a key with `cman_tool keygen` and copy it to every node",
    ),
    (
        "transport netmtu ip_version block_unlisted_ips knet_pmtud_interval knet_mtu \
         knet_compression_model knet_compression_threshold knet_compression_level",
        TRANSPORT,
    ),
    (
        "link_mode rrp_mode",
        "heartbeats use all links, and messages use the best working one",
    ),
    (
        "version nodeid clear_node_high_bit threads vsftype cluster_uuid",
        PROCESS,
    ),
];

/// Keys of `interface` without effect, with the reason.
const INTERFACE: [(&str, &str); 3] = [
    (
        "knet_ping_interval knet_ping_timeout knet_ping_precision knet_pong_count",
        TIMERS,
    ),
    (
        "bindnetaddr broadcast mcastaddr mcastport ttl knet_transport",
        TRANSPORT,
    ),
    ("knet_link_priority", "there is no choice of links"),
];

const LOGGING_KEYS: &str = "timestamp fileline function_name blackbox to_stderr to_logfile \
    to_syslog logfile logfile_priority syslog_facility syslog_priority debug subsys name tags";

const SYSTEM_KEYS: &str =
    "qb_ipc_type sched_rr priority move_to_root_cgroup allow_knet_handle_fallback state_dir";

pub(super) fn translate(
    root: &Item,
    machine: &dyn Machine,
    draft: &mut Draft,
    remarks: &mut Remarks,
) {
    let sections = root.enter("totem");
    let totem = Settings::last_wins(&sections);
    let interfaces = sections.iter().flat_map(|totem| totem.enter("interface"));
    let mut interfaces: Vec<(u8, &Item)> = interfaces
        .map(|interface| (link_number(interface, remarks), interface))
        .collect();
    interfaces.sort_by_key(|(link, _)| *link);

    draft.nodes = nodes::read(root, &totem, &interfaces, machine, remarks);
    name(&totem, draft, remarks);
    if let Some(version) = totem
        .get("config_version")
        .and_then(|item| remarks.number(item))
    {
        draft.cluster.push(("config_version", version.to_string()));
    }
    draft.detection_ms = detection_ms(&totem, draft, remarks);
    dscp(&totem, remarks);
    links(&interfaces, draft, remarks);
    quorum::translate(root, draft, remarks);
    for (keys, reason) in TOTEM {
        totem.dismiss(keys, reason);
    }
    other_sections(root, remarks);
}

/// cmand reads the value from corosync.conf, so that it is not kept twice.
fn dscp(totem: &Settings<'_>, remarks: &mut Remarks) {
    if let Some(item) = totem.get("ip_dscp") {
        item.read();
        let message = "ip_dscp applies while the cluster follows corosync.conf; without that file, \
                       set dscp in [cluster]";
        remarks.note(item.place, message);
    }
}

fn link_number(interface: &Item, remarks: &mut Remarks) -> u8 {
    let item = Settings::last_wins(&[interface]).get_any(&["linknumber", "ringnumber"]);
    let number = item.and_then(|item| remarks.parse(item, "a link number", |n| n.parse().ok()));
    number.unwrap_or(0)
}

fn name(totem: &Settings<'_>, draft: &mut Draft, remarks: &mut Remarks) {
    let item = totem.get("cluster_name");
    let old = item.map_or("", Item::read);
    let mut name = valid_name(old);
    let place = item.map_or(Place::NONE, |item| item.place);
    if old.is_empty() {
        name = "cluster".to_owned();
        let message = "there is no cluster_name, so the cluster is called \"cluster\". The name \
                       must match the superblock of every GFS2";
        remarks.note(place, message);
    } else if name != old {
        let message = format!(
            "cluster_name {old:?} is not a valid name here, and became {name:?}. Change it in \
             every GFS2 while that is unmounted: tunegfs2 -o locktable={name}:FS DEVICE"
        );
        remarks.todo(place, message);
    }
    draft.cluster.push(("name", text(&name)));
}

/// The time after which corosync would evict a silent node, unless it is the default here.
fn detection_ms(totem: &Settings<'_>, draft: &Draft, remarks: &mut Remarks) -> Option<u32> {
    let mut detection_ms = token_timeout_ms(totem, draft.nodes.len(), remarks);
    if !draft.ignores_consensus {
        detection_ms = add_consensus(totem, detection_ms, remarks);
    }
    (detection_ms != config::DETECTION_MS).then_some(detection_ms)
}

fn token_timeout_ms(totem: &Settings<'_>, node_count: usize, remarks: &mut Remarks) -> u32 {
    let token = totem.get("token");
    let coefficient = totem.get("token_coefficient").filter(|_| node_count > 2);
    let token_ms = token.and_then(|item| remarks.number(item));
    let coefficient_ms = coefficient.and_then(|item| remarks.number(item));
    let timeout_ms = stock_timing::token_timeout_ms(
        token_ms
            .filter(|ms| *ms > 0)
            .unwrap_or(stock_timing::TOKEN_MS),
        coefficient_ms.unwrap_or(stock_timing::TOKEN_COEFFICIENT_MS),
        node_count,
    );
    let limits = config::DETECTION_MS_MIN..=config::DETECTION_MS_MAX;
    match token.or(coefficient) {
        Some(item) => remarks.limit(item, timeout_ms, limits, " ms"),
        None => timeout_ms.try_into().unwrap_or(config::DETECTION_MS_MAX),
    }
}

fn add_consensus(totem: &Settings<'_>, token_ms: u32, remarks: &mut Remarks) -> u32 {
    let consensus = totem.get("consensus").and_then(|item| remarks.number(item));
    let consensus_ms = match consensus {
        Some(ms) if ms > 0 => u64::from(ms),
        Some(_) | None => stock_timing::consensus_ms(token_ms.into()),
    };
    let total_ms = u64::from(token_ms) + consensus_ms;
    let detection_ms = total_ms.min(config::DETECTION_MS_MAX.into()) as u32;
    let message = format!(
        "detection_ms is {detection_ms}, because corosync evicts a node after its token timeout of \
         {token_ms} ms plus {consensus_ms} ms of consensus"
    );
    remarks.note(
        totem.get("token").map_or(Place::NONE, |item| item.place),
        message,
    );
    detection_ms
}

/// Corosync's first link may have any number; here it is link 0.
fn links(interfaces: &[(u8, &Item)], draft: &mut Draft, remarks: &mut Remarks) {
    let links = draft.nodes.iter().flat_map(|node| node.addresses.keys());
    let links: BTreeSet<u8> = links.copied().collect();
    let first = links.first().copied().unwrap_or(0);
    let numbers: BTreeSet<u8> = interfaces.iter().map(|(link, _)| *link).collect();
    for link in numbers {
        let sections = interfaces.iter().filter(|(number, _)| *number == link);
        let sections: Vec<&Item> = sections.map(|(_, section)| *section).collect();
        let settings = Settings::last_wins(&sections);
        if link == first
            && let Some(port) = settings
                .get("mcastport")
                .and_then(|item| remarks.number(item))
            && port != u32::from(config::PORT)
        {
            draft.cluster.push(("port", port.to_string()));
        }
        if links.len() > 1
            && links.contains(&link)
            && let Some(item) = settings.get("knet_link_priority")
            && let Some(priority) = remarks.number(item)
            && priority != u32::from(config::LINK_PRIORITY)
        {
            draft.link_priorities.insert(link - first, priority);
        }
        for (keys, reason) in INTERFACE {
            settings.dismiss(keys, reason);
        }
    }
    if first > 0 {
        for node in &mut draft.nodes {
            let old = std::mem::take(&mut node.addresses).into_iter();
            node.addresses = old.map(|(link, address)| (link - first, address)).collect();
        }
        let message = format!("link {first} became link 0, and the other links follow it");
        remarks.note(Place::NONE, message);
    }
}

fn other_sections(root: &Item, remarks: &mut Remarks) {
    let mut logging = root.enter("logging");
    for name in ["logger_subsys", "logging_daemon", "logger"] {
        let inner: Vec<&Item> = logging.iter().flat_map(|outer| outer.enter(name)).collect();
        logging.extend(inner);
    }
    Settings::last_wins(&logging).dismiss(LOGGING_KEYS, LOGGING);
    Settings::last_wins(&root.enter("system")).dismiss(SYSTEM_KEYS, PROCESS);
    Settings::last_wins(&[root]).dismiss("compatibility", PROCESS);
    for section in root.sections() {
        match section.name.as_str() {
            "uidgid" => remarks.note(
                section.cover(),
                "move this uidgid section to a file in /etc/corosync/uidgid.d on every node. \
                 groupd reads only that directory, and denies the access otherwise",
            ),
            "qb" | "aisexec" | "amf" | "service" => section.dismiss(PROCESS),
            "nozzle" => section.dismiss("there is no virtual network device"),
            "resources" => remarks.note(
                section.cover(),
                "the section resources was left out: nothing here monitors load or memory. For \
                 a hardware watchdog, see [watchdog] in cluster.toml(5)",
            ),
            _ => {}
        }
    }
}

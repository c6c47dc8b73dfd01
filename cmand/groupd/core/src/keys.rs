// SPDX-License-Identifier: GPL-2.0-only
//! The cmap keys that groupd maintains, with the names and types of `cmap_keys(7)`.

use crate::Access;
use crate::Cluster;
use crate::Host;
use crate::LocalFiles;
use crate::NodeId;
use crate::Reachability;
use crate::cmap::Cmap;
use crate::cmap::Keys;
use crate::cmap::Value;
use crate::rings::Rings;
use crate::rings::Transition;

pub(crate) fn publish_cluster(
    cmap: &mut Cmap,
    cluster: &Cluster,
    local: NodeId,
    host: &mut dyn Host,
) {
    let mut keys = Keys::new();
    let mut put = |key: &str, value| _ = keys.insert(key.to_owned(), value);
    put("totem.version", Value::u32(2));
    put("totem.cluster_name", Value::text(&cluster.name));
    put(
        "totem.config_version",
        Value::u64(cluster.config_version.into()),
    );
    // Tools show several links only for this transport.
    put("totem.transport", Value::text("knet"));
    // Their sum is the time after which clients learn of a partition.
    put(
        "runtime.config.totem.token",
        Value::u32(cluster.detection_ms - cluster.consensus_ms),
    );
    put(
        "runtime.config.totem.consensus",
        Value::u32(cluster.consensus_ms + cluster.hold_ms),
    );
    put("runtime.votequorum.this_node_id", Value::u32(local.0));
    put("runtime.votequorum.two_node", Value::flag(cluster.two_node));
    put("quorum.provider", Value::text("corosync_votequorum"));
    for option in cluster.quorum_options() {
        put(&format!("quorum.{option}"), Value::flag(true));
    }
    for (position, (id, node)) in (0..).zip(&cluster.nodes) {
        let key = |name: &str| format!("nodelist.node.{position}.{name}");
        put(&key("nodeid"), Value::u32(id.0));
        put(&key("name"), Value::text(&node.name));
        put(&key("quorum_votes"), Value::u32(node.votes));
        for (link, address) in &node.addresses {
            put(
                &key(&format!("ring{link}_addr")),
                Value::text(&address.to_string()),
            );
        }
        if *id == local {
            put("nodelist.local_node_pos", Value::u32(position));
        }
    }
    const RELOADING: [&str; 2] = [
        "config.reload_in_progress",
        "config.totemconfig_reload_in_progress",
    ];
    for key in RELOADING {
        cmap.set(key, Some(Value::flag(true)), host);
    }
    cmap.replace(&["nodelist.", "quorum."], keys, host);
    for key in RELOADING {
        cmap.set(key, Some(Value::flag(false)), host);
    }
}

pub(crate) fn publish_members(
    cmap: &mut Cmap,
    cluster: &Cluster,
    transition: &Transition,
    host: &mut dyn Host,
) {
    let key = |node: &NodeId, name: &str| format!("runtime.members.{node}.{name}");
    for node in &transition.left {
        cmap.set(&key(node, "status"), Some(Value::text("left")), host);
    }
    for node in &transition.joined {
        let addresses = cluster
            .nodes
            .get(node)
            .into_iter()
            .flat_map(|node| &node.addresses);
        let addresses: String = addresses
            .map(|(link, ip)| format!("r({link}) ip({ip}) "))
            .collect();
        let joins = cmap
            .get(&key(node, "join_count"))
            .and_then(|count| count.plus(1).ok());
        for (name, value) in [
            ("ip", Value::text(&addresses)),
            ("join_count", joins.unwrap_or(Value::u32(1))),
            ("status", Value::text("joined")),
        ] {
            cmap.set(&key(node, name), Some(value), host);
        }
    }
}

/// What `pcs quorum unblock` reads. It confirms every node as fenced that is not `joined`, so
/// reachable nodes count as joined while they wait for the first view.
pub(crate) fn publish_waiting(
    cmap: &mut Cmap,
    cluster: &Cluster,
    rings: &Rings,
    host: &mut dyn Host,
) {
    let (is_waiting, joined) = (rings.waits_for_all(cluster), Value::text("joined"));
    let others = cluster
        .nodes
        .keys()
        .filter(|it| !rings.ring().members.contains(it));
    for node in others {
        let key = format!("runtime.members.{node}.status");
        if is_waiting && rings.reachable().contains_key(node) {
            cmap.set(&key, Some(joined.clone()), host);
        } else if cmap.get(&key) == Some(&joined) {
            cmap.set(&key, Some(Value::text("left")), host);
        }
    }
    let status = Value::flag(is_waiting && !rings.ring().is_quorate);
    cmap.set("runtime.votequorum.wait_for_all_status", Some(status), host);
}

pub(crate) fn publish_links(
    cmap: &mut Cmap,
    cluster: &Cluster,
    reachable: &Reachability,
    host: &mut dyn Host,
) {
    let mut keys = Keys::new();
    for (id, node) in &cluster.nodes {
        for link in node.addresses.keys() {
            let is_up = reachable.get(id).is_some_and(|links| links.contains(link));
            keys.insert(
                format!("stats.knet.node{id}.link{link}.connected"),
                Value::flag(is_up),
            );
        }
    }
    cmap.replace(&["stats.knet."], keys, host);
}

pub(crate) fn publish_files(cmap: &mut Cmap, files: &LocalFiles, host: &mut dyn Host) {
    let users = files
        .uids
        .iter()
        .map(|uid| format!("uidgid.config.uid.{uid}"));
    let groups = files
        .gids
        .iter()
        .map(|gid| format!("uidgid.config.gid.{gid}"));
    let keys = users.chain(groups).map(|key| (key, Value::flag(true)));
    cmap.replace(&["uidgid.config."], keys.collect(), host);
    cmap.set(
        "config.reload_error_message",
        files.error.as_deref().map(Value::text),
        host,
    );
}

/// The users and groups to which a key grants access.
pub(crate) fn access(cmap: &Cmap) -> Access {
    let mut access = Access::default();
    for (key, value) in cmap.below("uidgid.") {
        let key = key.strip_prefix("config.").unwrap_or(key);
        let (ids, id) = match key.split_once('.') {
            Some(("uid", id)) => (&mut access.uids, id),
            Some(("gid", id)) => (&mut access.gids, id),
            Some(_) | None => continue,
        };
        if *value == Value::flag(true) {
            ids.extend(
                id.parse()
                    .ok()
                    .filter(|number: &u32| number.to_string() == id),
            );
        }
    }
    access
}

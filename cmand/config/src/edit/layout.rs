// SPDX-License-Identifier: GPL-2.0-only
//! Replaces the [`Layout`] of a configuration, and keeps its other settings and its comments.

use toml_edit::Array;
use toml_edit::ArrayOfTables;
use toml_edit::Item;
use toml_edit::Table;
use toml_edit::TableLike;
use toml_edit::Value;

use super::Edit;
use super::set;
use crate::DETECTION_MS;
use crate::LINK_LIMIT;
use crate::Layout;
use crate::Listed;
use crate::PORT;
use crate::TieBreaker;
use crate::hosts;

impl Edit {
    /// Makes the text have this layout. Nodes that it lacks lose their fence methods too.
    pub fn set_layout(&mut self, layout: &Layout) {
        let unless = |value: u32, default: u32| (value != default).then(|| number(value));
        self.put("cluster", "name", Some(layout.name.as_str().into()));
        self.put("cluster", "port", unless(layout.port.into(), PORT.into()));
        let detection = unless(layout.detection_ms, DETECTION_MS);
        self.put("cluster", "detection_ms", detection);
        let expected = layout.expected_votes().map(number);
        self.put("cluster", "expected_votes", expected);
        self.set_quorum(layout);
        self.set_nodes(layout);
        self.set_priorities(layout);
    }

    /// Lets one of two nodes without fenced continue alone.
    pub fn set_tie_is_quorate(&mut self) {
        self.put("groupd", "tie_is_quorate", Some(true.into()));
    }

    fn set_quorum(&mut self, layout: &Layout) {
        let flag = |is_set: bool| is_set.then(|| true.into());
        let is = |value, section, key| {
            let item = self.document.get(section).and_then(|it: &Item| it.get(key));
            item.and_then(Item::as_bool) == Some(value)
        };
        let window = layout.last_man_standing_s;
        // Without fenced, nothing else lets one of two nodes continue.
        if layout.two_node && !is(true, "quorum", "two_node") && is(false, "fence", "enabled") {
            self.set_tie_is_quorate();
        } else if !(layout.is_pair() && (layout.two_node || window.is_some())) {
            self.put("groupd", "tie_is_quorate", None);
        }
        let breaker = layout.tie_breaker.as_ref().and_then(|it| match it {
            TieBreaker::Lowest => None,
            TieBreaker::Highest => Some("highest".into()),
            TieBreaker::FirstOf(ids) => Some(ids.iter().copied().map(number).collect()),
        });
        for (key, value) in [
            ("two_node", flag(layout.two_node)),
            ("auto_tie_breaker", flag(layout.tie_breaker.is_some())),
            ("auto_tie_breaker_node", breaker),
            ("wait_for_all", flag(layout.wait_for_all)),
            ("last_man_standing", flag(window.is_some())),
            ("last_man_standing_window_s", window.map(number)),
        ] {
            self.put("quorum", key, value);
        }
        let absent = self.document.get("quorum").and_then(|it| it.get("absent"));
        let absent: Array = absent.and_then(Item::as_array).cloned().unwrap_or_default();
        for id in absent
            .iter()
            .filter_map(|id| id.as_integer()?.try_into().ok())
        {
            if layout.nodes.get(&id).is_none_or(|node| node.votes == 0) {
                self.count(id, true);
            }
        }
    }

    fn set_nodes(&mut self, layout: &Layout) {
        let id = |table: &Table| u32::try_from(table.get("id")?.as_integer()?).ok();
        let mut tables = self.take_tables("node");
        tables.retain(|table| id(table).is_some_and(|id| layout.nodes.contains_key(&id)));
        for (wanted, node) in &layout.nodes {
            if tables.iter().all(|table| id(table) != Some(*wanted)) {
                tables.push(Table::from_iter([("id", number(*wanted))]));
            }
            for table in tables.iter_mut().filter(|it| id(it) == Some(*wanted)) {
                set_node(table, node);
            }
        }
        self.document.insert("node", Item::ArrayOfTables(tables));
    }

    fn set_priorities(&mut self, layout: &Layout) {
        let mut tables = self.take_tables("link");
        let link = |table: &Table| u8::try_from(table.get("number")?.as_integer()?).ok();
        tables.retain(|table| link(table).is_some_and(|it| layout.priorities.contains_key(&it)));
        for (wanted, priority) in &layout.priorities {
            if tables.iter().all(|table| link(table) != Some(*wanted)) {
                tables.push(Table::from_iter([("number", number((*wanted).into()))]));
            }
            for table in tables.iter_mut().filter(|it| link(it) == Some(*wanted)) {
                set(table, "priority", number((*priority).into()));
            }
        }
        self.document.insert("link", Item::ArrayOfTables(tables));
    }

    /// Removes the `[[name]]` sections, or the equivalent inline array.
    pub(super) fn take_tables(&mut self, name: &str) -> ArrayOfTables {
        let item = self.document.remove(name).unwrap_or_default();
        item.into_array_of_tables().unwrap_or_default()
    }

    /// Sets or removes a key, without creating an empty section.
    fn put(&mut self, section: &str, key: &str, value: Option<Value>) {
        if (value.is_some() || self.document.contains_key(section))
            && let Some(section) = self.section(section)
        {
            put(section, key, value);
        }
    }
}

fn set_node(table: &mut Table, node: &Listed) {
    set(table, "name", node.name.as_str().into());
    for link in (0..).take(LINK_LIMIT) {
        let mut key = format!("ring{link}_addr");
        if link == 0 && !table.contains_key(&key) {
            key = "address".to_owned();
        }
        let wanted = node.addresses.get(&link).copied();
        // A host name stays if it has the right address.
        let host = table.get(&key).and_then(Item::as_str).map(hosts::resolve);
        if wanted.is_none() || host.and_then(Result::ok) != wanted {
            put(table, &key, wanted.map(|it| it.to_string().into()));
        }
    }
    let is_listed = node.votes != 1 || table.contains_key("votes");
    put(table, "votes", is_listed.then(|| number(node.votes)));
}

fn put(section: &mut dyn TableLike, key: &str, value: Option<Value>) {
    match value {
        Some(value) => set(section, key, value),
        None => drop(section.remove(key)),
    }
}

fn number(value: u32) -> Value {
    i64::from(value).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;
    use crate::parse;

    fn node(id: u32) -> String {
        format!(
            "# rack {id}\n[[node]]\nid = {id}\nname = 'n{id}'\naddress = '10.0.0.{id}'\n\
             [[node.fence]]\nname = 'm{id}'\ndevices = [ {{ device = 'd' }} ]\n"
        )
    }

    fn text(head: &str, ids: &[u32]) -> String {
        let nodes = String::from_iter(ids.iter().copied().map(node));
        format!("[cluster]\nname = 'a'\n{head}\n{nodes}[[fence_device]]\nname = 'd'\nagent = 'x'\n")
    }

    fn edited(old: &str, new: &str) -> (String, Config) {
        let (mut edit, wanted) = (Edit::of(old).unwrap(), Layout::of(&parse(new).unwrap()));
        edit.set_layout(&wanted);
        let text = edit.to_string();
        let config = parse(&text).unwrap_or_else(|errors| panic!("{errors:?} in\n{text}"));
        assert_eq!(Layout::of(&config), wanted, "{text}");
        (text, config)
    }

    #[test]
    fn any_layout_replaces_any_other_and_fence_methods_stay_with_their_nodes() {
        let linked = text("[[link]]\nnumber = 1\npriority = 9", &[1, 2, 3]);
        let texts = [
            text(
                "[quorum]\ntwo_node = true\n[groupd]\ntie_is_quorate = true",
                &[1, 2],
            ),
            text(
                "port = 7\ndetection_ms = 3000\nexpected_votes = 5",
                &[3, 1, 2],
            ),
            text(
                "[quorum]\nauto_tie_breaker = true\nauto_tie_breaker_node = [5]",
                &[2, 5],
            ),
            text(
                "[quorum]\nlast_man_standing = true\nabsent = [4]",
                &[1, 2, 3, 4],
            ),
            linked.replace(
                "address = '10.0.0.1'",
                "ring0_addr = '10.0.0.1'\nring1_addr = '10.1.0.1'",
            ),
            text("", &[1]).replace("id = 1", "id = 1\nvotes = 3"),
        ];
        for old in &texts {
            for new in &texts {
                let ((text, config), before) = (edited(old, new), parse(old).unwrap());
                for node in &config.nodes {
                    let is_kept = before.node(node.id).is_some();
                    let methods = Vec::from_iter(node.fence.iter().map(|it| it.name.clone()));
                    let own = Vec::from_iter(is_kept.then(|| format!("m{}", node.id)));
                    assert_eq!(methods, own, "{text}");
                    assert_eq!(text.contains(&format!("# rack {}", node.id)), is_kept);
                }
            }
        }
    }

    #[test]
    fn inline_nodes_are_edited_too() {
        let old = "node = [ { id = 1, name = 'n1', address = '10.0.0.1', weight = 7 } ]\n\
                   [cluster]\nname = 'a'\n";
        assert_eq!(edited(old, &text("", &[1, 2])).1.nodes[0].weight, 7);
    }

    #[test]
    fn a_tie_is_quorate_in_a_new_pair_only_without_fenced() {
        let pair = text("[quorum]\ntwo_node = true", &[1, 2]);
        let is_quorate = |old: &str| edited(old, &pair).1.groupd.tie_is_quorate;
        let unfenced = "[fence]\nenabled = false\n";
        assert!(is_quorate(&text(unfenced, &[1, 2, 3])));
        assert!(!is_quorate(&text("", &[1, 2, 3])));
        assert!(!is_quorate(&format!("{pair}{unfenced}")));
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Changes single values in the text of a configuration. Comments and layout stay as they are, for
//! the file is its operator's.

mod layout;
mod nodes;

use std::fmt;

use toml_edit::Array;
use toml_edit::DocumentMut;
use toml_edit::Item;
use toml_edit::Table;
use toml_edit::TableLike;
use toml_edit::Value;

pub use nodes::selectors;

/// Stands behind a list that nobody wrote.
const REMARK: &str =
    " # maintained by cmand: the votes of these nodes count again when they rejoin";

/// A text that is being changed.
#[derive(Debug)]
pub struct Edit {
    document: DocumentMut,
}

impl Edit {
    /// Begins with a text.
    ///
    /// # Errors
    /// It is no TOML; the message has the place.
    pub fn of(text: &str) -> Result<Self, String> {
        let document = text.parse::<DocumentMut>();
        let document = document.map_err(|error| error.to_string().trim_end().to_owned())?;
        Ok(Self { document })
    }

    fn section(&mut self, name: &str) -> Option<&mut dyn TableLike> {
        let item = self
            .document
            .entry(name)
            .or_insert(Item::Table(Table::new()));
        item.as_table_like_mut()
    }

    /// Sets `expected_votes`. Unlike [`super::Cluster::expected_votes`], it has the votes of absent
    /// nodes.
    pub fn expect_votes(&mut self, votes: u32) {
        if let Some(cluster) = self.section("cluster") {
            set(cluster, "expected_votes", i64::from(votes).into());
        }
    }

    /// Sets the `votes` of a node. If the file has `expected_votes`, they change by as much.
    pub fn give_votes(&mut self, node: u32, votes: u32) {
        let number = |section: &dyn TableLike, key| section.get(key)?.as_integer();
        let Some(nodes) = self.document.get_mut("node") else {
            return;
        };
        let mut sections = (0..).map_while(|at: usize| nodes.get(at)?.as_table_like());
        let at = sections.position(|section| number(section, "id") == Some(node.into()));
        let Some(section) = at.and_then(|at| nodes.get_mut(at)?.as_table_like_mut()) else {
            return;
        };
        let more = i64::from(votes) - number(section, "votes").unwrap_or(1);
        set(section, "votes", i64::from(votes).into());
        if let Some(cluster) = self.section("cluster")
            && let Some(expected) = number(cluster, "expected_votes")
        {
            set(cluster, "expected_votes", (expected + more).into());
        }
    }

    /// Sets `tie_delay_ms`.
    pub fn set_tie_delay(&mut self, delay_ms: u32) {
        if let Some(fence) = self.section("fence") {
            set(fence, "tie_delay_ms", i64::from(delay_ms).into());
        }
    }

    /// Sets `corosync_conf_stamp`; see [`crate::corosync`].
    pub fn set_stamp(&mut self, stamp: &str) {
        if let Some(groupd) = self.section("groupd") {
            set(groupd, "corosync_conf_stamp", stamp.into());
        }
    }

    /// The text with its `config_version` unchanged.
    #[must_use]
    pub fn same_version(&self) -> String {
        self.document.to_string()
    }

    /// Adds a placeholder, to check the configuration as it would be with a witness.
    pub fn set_any_witness(&mut self) {
        self.set_witness("2001:db8::ffff", crate::WITNESS_PORT, 1, &[0; _]);
    }

    /// Adds or replaces the witness. Removes the keys that it supersedes, and returns their names.
    pub fn set_witness(
        &mut self,
        host: &str,
        port: u16,
        id: u128,
        sealed_key: &[u8; 48],
    ) -> Vec<&'static str> {
        if let Some(witness) = self.section("witness") {
            let sealed_key = hex::encode(sealed_key);
            set(witness, "address", host.into());
            set(witness, "port", i64::from(port).into());
            set(witness, "id", format!("{id:032x}").into());
            set(witness, "sealed_key", sealed_key.into());
        }
        let superseded = [
            ("quorum", "two_node"),
            ("quorum", "auto_tie_breaker"),
            ("quorum", "auto_tie_breaker_node"),
            ("groupd", "tie_is_quorate"),
        ];
        let remove = |(section, key): (&str, &'static str)| {
            let section = self.document.get_mut(section)?.as_table_like_mut()?;
            section.remove(key).map(|_| key)
        };
        superseded.into_iter().filter_map(remove).collect()
    }

    /// Removes the witness, and returns whether there was one.
    pub fn remove_witness(&mut self) -> bool {
        self.document.remove("witness").is_some()
    }

    /// Has the votes of a node counted, or not: takes it out of the list `absent`, or puts it in.
    pub fn count(&mut self, node: u32, counts: bool) {
        let Some(quorum) = self.section("quorum") else {
            return;
        };
        let id = i64::from(node);
        let list = quorum.get("absent").and_then(Item::as_array);
        let ids = list.into_iter().flatten().filter_map(Value::as_integer);
        let mut ids: Vec<i64> = ids.filter(|other| *other != id).collect();
        if !counts {
            ids.push(id);
            ids.sort_unstable();
        }
        if !ids.is_empty() {
            let is_new = list.is_none();
            let mut list = Array::from_iter(ids);
            if is_new {
                list.decor_mut().set_suffix(REMARK);
            }
            return set(quorum, "absent", list.into());
        }
        quorum.remove("absent");
        let is_needless = quorum.is_empty();
        let is_bare = |section: &Table| {
            let before = section.decor().prefix().and_then(|text| text.as_str());
            before.is_none_or(|text| text.trim().is_empty())
        };
        let section = self.document.get("quorum").and_then(Item::as_table);
        if is_needless && section.is_some_and(is_bare) {
            self.document.remove("quorum");
        }
    }
}

impl fmt::Display for Edit {
    /// The whole text, as the next version of the configuration.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut document = self.document.clone();
        if let Some(cluster) = document
            .get_mut("cluster")
            .and_then(Item::as_table_like_mut)
        {
            let version = cluster.get("config_version").and_then(Item::as_integer);
            let next = version.unwrap_or(0).saturating_add(1);
            set(cluster, "config_version", next.into());
        }
        document.fmt(f)
    }
}

/// Sets a value; what stands around it stays.
fn set(section: &mut dyn TableLike, key: &str, mut new: Value) {
    match section.get_mut(key).and_then(Item::as_value_mut) {
        Some(old) => {
            *new.decor_mut() = old.decor().clone();
            *old = new;
        }
        None => {
            section.insert(key, Item::Value(new));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse;

    const TEXT: &str = r#"# Ours. Ask Ada before you touch it.
[cluster]
name = "a"      # short
config_version = 7 # raise me

# Room for one more.
expected_votes = 4 # soon
[[node]]
id = 1
name = "n1"
address = "10.0.0.1"
[[node]]
id = 2
name = "n2"
address = "10.0.0.2"
# The old one.
[[node]]
id = 3
name = "n3"
address = "10.0.0.3"
"#;

    fn edited(text: &str, change: impl FnOnce(&mut Edit)) -> String {
        let mut edit = Edit::of(text).unwrap();
        change(&mut edit);
        edit.to_string()
    }

    #[test]
    fn one_value_changes_and_all_else_stays() {
        let new = edited(TEXT, |edit| edit.expect_votes(5));
        let expected = TEXT.replace("= 7", "= 8").replace("= 4", "= 5");
        assert_eq!(new, expected);
        let bare = TEXT.replace("config_version = 7 # raise me\n", "");
        let new = parse(&edited(&bare, |edit| edit.expect_votes(3))).unwrap();
        assert_eq!((new.cluster.config_version, new.quorum()), (1, 2));
    }

    #[test]
    fn expected_votes_follow_the_votes_of_a_node() {
        let config = parse(&edited(TEXT, |edit| edit.give_votes(2, 3))).unwrap();
        let votes: Vec<u32> = config.nodes.iter().map(|node| node.votes).collect();
        assert_eq!((votes, config.cluster.expected_votes), (vec![1, 3, 1], 6));
    }

    #[test]
    fn a_node_goes_and_comes_back_and_the_file_is_as_before() {
        let without = edited(TEXT, |edit| edit.count(3, false));
        let config = parse(&without).unwrap();
        assert_eq!(config.cluster.expected_votes, 3);
        assert_eq!(config.quorum.absent, [(3, 1)].into());
        assert_eq!(config.node(3).unwrap().votes, 0);
        let section = format!("\n[quorum]\nabsent = [3]{REMARK}\n");
        assert_eq!(without, TEXT.replace("= 7", "= 8") + &section);
        let two = edited(&without, |edit| edit.count(2, false));
        assert!(two.contains(&format!("absent = [2, 3]{REMARK}\n")), "{two}");
        let back = edited(&without, |edit| edit.count(3, true));
        assert_eq!(back, TEXT.replace("= 7", "= 9"));
        // A section that somebody wrote stays.
        let own = format!("{TEXT}# Nothing yet.\n[quorum]\n");
        let gone = edited(&own, |edit| edit.count(3, false));
        let back = edited(&gone, |edit| edit.count(3, true));
        assert_eq!(back, own.replace("= 7", "= 9"));
    }

    #[test]
    fn what_is_no_toml_is_said_with_its_place() {
        let error = Edit::of("[cluster\n").unwrap_err();
        assert!(error.contains("line 1"), "{error}");
    }
}

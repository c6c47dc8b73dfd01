// SPDX-License-Identifier: GPL-2.0-only
//! Adds a node that is fenced in the same way as the others.

use std::collections::BTreeMap;

use toml_edit::InlineTable;
use toml_edit::Item;
use toml_edit::Table;
use toml_edit::Value;

use super::Edit;

impl Edit {
    /// Adds a `[[node]]` without addresses, with the fence methods of the last node.
    ///
    /// An option that has that node's name gets the new name, and one that all nodes share is kept.
    /// `own` has the values of the others, such as the address of a management controller. Its
    /// keys are [`selectors`].
    ///
    /// # Errors
    /// `own` lacks an option, has one that no method uses, or is ambiguous.
    pub fn add_node(
        &mut self,
        (id, name): (u32, &str),
        is_in_tree: bool,
        own: &BTreeMap<String, String>,
    ) -> Result<(), String> {
        let mut nodes = self.take_tables("node");
        let all = Vec::from_iter(nodes.iter().map(|it| inline(it.get("fence"))));
        let model = nodes.iter().last().and_then(|it| it.get("name")?.as_str());
        let mut methods = all.last().cloned().flatten();
        let devices = Vec::from_iter(
            methods
                .iter_mut()
                .flat_map(uses)
                .map(|it| it.get("device").map(plain).unwrap_or_default()),
        );
        // For each key of `own`, the other nodes' values of the option that it has set.
        let mut applied = BTreeMap::new();
        for (place, used) in methods.iter_mut().flat_map(uses).enumerate() {
            for (key, value) in used.iter_mut() {
                let (key, text) = (key.get(), plain(value));
                let others = Vec::from_iter(all.iter().cloned().map(|mut other| {
                    let used = other.iter_mut().flat_map(uses).nth(place);
                    used.and_then(|it| it.get(key)).map(plain)
                }));
                let is_shared = others.iter().all(|it| it.as_ref() == Some(&text));
                let selectors = selectors(&devices, place, key);
                let is_repeated = devices.iter().filter(|it| **it == devices[place]).count() > 1;
                let exact = &selectors[usize::from(!is_repeated) + usize::from(devices.len() == 1)];
                let given = selectors.iter().find_map(|it| own.get_key_value(it));
                if key == "device" && is_shared && given.is_none_or(|it| it.0 != exact) {
                    continue;
                } else if let Some((selector, given)) = given {
                    if *applied.entry(selector).or_insert(others.clone()) != others {
                        return Err(format!(
                            "each node has several values for {selector}; give each its own \
                             option, such as --each {exact}=VALUE"
                        ));
                    }
                    *value = given.into();
                } else if Some(text.as_str()) == model {
                    *value = name.into();
                } else if key != "action" && (all.len() == 1 || !is_shared) {
                    return Err(format!(
                        "each node has its own {key} for fencing; add --each {exact}=VALUE"
                    ));
                }
            }
        }
        if let Some(key) = own.keys().find(|it| !applied.contains_key(it)) {
            return Err(format!(
                "the other nodes' fence methods have no option {key}"
            ));
        }
        let mut table = Table::new();
        let wire = is_in_tree.then(|| "in-tree".into());
        let values = [Some(i64::from(id).into()), Some(name.into()), wire, methods];
        for (key, value) in ["id", "name", "wire", "fence"].into_iter().zip(values) {
            table.extend(value.map(|value| (key, value)));
        }
        nodes.push(table);
        self.document.insert("node", Item::ArrayOfTables(nodes));
        Ok(())
    }

    /// Removes a section that has no keys.
    pub fn remove_empty(&mut self, section: &str) {
        let table = self.document.get(section).and_then(Item::as_table_like);
        if table.is_some_and(|it| it.is_empty()) {
            self.document.remove(section);
        }
    }

    /// Sets `lease_ms` in `[watchdog]`.
    pub fn set_lease(&mut self, lease_ms: u32) {
        if let Some(watchdog) = self.section("watchdog") {
            super::set(watchdog, "lease_ms", i64::from(lease_ms).into());
        }
    }

    /// Sets `config_version`. The text of an edit has the next one.
    pub fn follow_version(&mut self, version: u32) {
        if let Some(cluster) = self.section("cluster") {
            super::set(cluster, "config_version", i64::from(version).into());
        }
    }
}

/// The names of an option, from the most specific: `DEVICE.N.KEY`, `DEVICE.KEY` and `KEY`.
///
/// `devices` has the device of each use in a node's methods, and `place` is the option's use.
#[must_use]
pub fn selectors(devices: &[String], place: usize, key: &str) -> [String; 3] {
    let device = &devices[place];
    let number = devices[..=place].iter().filter(|it| *it == device).count();
    [
        format!("{device}.{number}.{key}"),
        format!("{device}.{key}"),
        key.to_owned(),
    ]
}

/// Tables keep their place in the document when they are copied, and values do not.
fn inline(item: Option<&Item>) -> Option<Value> {
    let mut value = item?.clone().into_value().ok()?;
    value.decor_mut().clear();
    Some(value)
}

/// The uses of devices in a node's methods.
fn uses(methods: &mut Value) -> impl Iterator<Item = &mut InlineTable> {
    fn tables(list: &mut Value) -> impl Iterator<Item = &mut InlineTable> {
        let items = list.as_array_mut().into_iter().flat_map(|it| it.iter_mut());
        items.filter_map(Value::as_inline_table_mut)
    }
    tables(methods)
        .filter_map(|it| it.get_mut("devices"))
        .flat_map(tables)
}

fn plain(value: &Value) -> String {
    let text = || value.clone().decorated("", "").to_string();
    value.as_str().map_or_else(text, str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Layout;
    use crate::Listed;

    fn added(own: &[(&str, &str)]) -> Result<crate::Config, String> {
        let mut text = "[cluster]\nname = 'a'\n".to_owned();
        for id in 1..=2 {
            text += &format!(
                "[[node]]\nid = {id}\nname = 'n{id}'\naddress = '192.0.2.{id}'\n\
                 [[node.fence]]\nname = 'power' # first\n\
                 devices = [ {{ device = 'bmc', ip = 'b{id}', plug = 'n{id}', lanplus = 1 }} ]\n"
            );
        }
        text += "[[fence_device]]\nname = 'bmc'\nagent = 'fence_x'\n";
        let mut layout = Layout::of(&crate::parse(&text).unwrap());
        let (name, addresses) = ("n3".to_owned(), [(0, [192, 0, 2, 3].into())].into());
        layout.nodes.insert(
            3,
            Listed {
                name,
                addresses,
                votes: 1,
            },
        );
        let mut edit = Edit::of(&text)?;
        let own = own
            .iter()
            .map(|(key, value)| (key.to_string(), value.to_string()));
        edit.add_node((3, "n3"), false, &own.collect())?;
        edit.set_layout(&layout);
        Ok(crate::parse(&edit.to_string()).unwrap())
    }

    #[test]
    fn a_new_node_gets_the_methods_and_never_another_nodes_plug() {
        let config = added(&[("ip", "b3")]).unwrap();
        for node in &config.nodes {
            let [method] = &node.fence[..] else {
                panic!("{node:?}")
            };
            let option = |name| method.devices[0].options.open(name).unwrap().to_owned();
            let expected = [format!("b{}", node.id), node.name.clone(), "1".to_owned()];
            assert_eq!(["ip", "plug", "lanplus"].map(option), expected);
        }
        assert!(added(&[]).unwrap_err().contains("--each ip=VALUE"));
        assert!(
            added(&[("ip", "b3"), ("pulg", "3")])
                .unwrap_err()
                .contains("no option pulg")
        );
    }
}

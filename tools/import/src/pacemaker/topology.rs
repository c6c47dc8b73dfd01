// SPDX-License-Identifier: GPL-2.0-only
//! Fencing levels, and the node that each applies to.
//!
//! Pacemaker groups levels by their target and uses exactly one group for a node: the one with the
//! node's exact name, or else an arbitrary one that matches.

use std::collections::BTreeMap;

use super::pattern::Pattern;
use crate::document::Item;
use crate::draft::Draft;
use crate::remarks::Remarks;
use crate::source::Place;

/// The devices that must all succeed at one index.
#[derive(Debug, Clone)]
pub(super) struct Level<'a> {
    pub(super) place: Place,
    pub(super) devices: Vec<&'a str>,
}

/// The levels of one node.
#[derive(Debug)]
pub(super) enum Levels<'a> {
    /// Any one device that can fence the node is enough.
    None,
    ByIndex(BTreeMap<u32, Level<'a>>),
    /// A TO DO explains why they are unknown.
    Unknown,
}

/// The levels of each node of the draft.
#[derive(Debug)]
pub(super) struct Topology<'a>(pub(super) Vec<Levels<'a>>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target<'a> {
    Name(&'a str),
    Pattern(&'a str),
    Attribute(&'a str, &'a str),
}

/// The levels with one target.
struct Group<'a> {
    target: Target<'a>,
    first: &'a Item,
    levels: BTreeMap<u32, Level<'a>>,
}

impl<'a> Topology<'a> {
    /// `members`: the `node` element of each node of the draft.
    pub(super) fn read(
        configuration: &'a Item,
        members: &[Option<&Item>],
        draft: &Draft,
        remarks: &mut Remarks,
    ) -> Self {
        let Some(groups) = groups(configuration, remarks) else {
            return Self(draft.nodes.iter().map(|_| Levels::Unknown).collect());
        };
        let mut is_used = vec![false; groups.len()];
        let mut all = Vec::new();
        for (node, member) in draft.nodes.iter().zip(members) {
            let uname = member.and_then(|member| member.attribute("uname"));
            let name = uname.map_or(node.name.as_str(), Item::peek);
            let select = |is_wanted: &dyn Fn(Target<'_>) -> bool| -> Vec<usize> {
                (0..groups.len())
                    .filter(|at| is_wanted(groups[*at].target))
                    .collect()
            };
            let mut found = select(&|target| target == Target::Name(name));
            if found.is_empty() {
                found = select(&|target| target.matches(name, *member));
            }
            found.iter().for_each(|at| is_used[*at] = true);
            all.push(match found[..] {
                [] => Levels::None,
                [at] => Levels::ByIndex(groups[at].levels.clone()),
                [one, two, ..] => {
                    let (one, two) = (groups[one].first, groups[two].first);
                    let message = format!(
                        "{} and {} have different targets that both match {name}, and Pacemaker \
                         uses either; write the methods that you want",
                        one.label(),
                        two.label()
                    );
                    remarks.todo(two.place, message);
                    Levels::Unknown
                }
            });
        }
        let has_none = all.iter().any(|levels| matches!(levels, Levels::None));
        for (group, _) in groups.iter().zip(is_used).filter(|(_, is_used)| !is_used) {
            let message = format!(
                "the levels with the target of {} apply to no cluster node and were left out",
                group.first.label()
            );
            if has_none {
                let message = format!("{message}; check whether a node without levels was meant");
                remarks.todo(group.first.place, message);
            } else {
                remarks.note(group.first.place, message);
            }
        }
        Self(all)
    }
}

impl Target<'_> {
    fn matches(self, node: &str, member: Option<&Item>) -> bool {
        match self {
            Self::Name(name) => name.eq_ignore_ascii_case(node),
            Self::Pattern(pattern) => Pattern::new(pattern).is_some_and(|p| p.is_match(node)),
            Self::Attribute(name, value) => {
                let sets = member
                    .into_iter()
                    .flat_map(|node| node.named("instance_attributes"));
                let mut pairs = sets.flat_map(Item::settings);
                pairs.any(|pair| pair.name == name && pair.peek() == value)
            }
        }
    }
}

/// `None` if a level was not understood. It could apply to any node, and without it two power
/// supplies might become two methods.
fn groups<'a>(configuration: &'a Item, remarks: &mut Remarks) -> Option<Vec<Group<'a>>> {
    let mut groups: Vec<Group<'_>> = Vec::new();
    let mut is_complete = true;
    let sections = configuration.enter("fencing-topology");
    for element in sections.into_iter().flat_map(Item::sections) {
        let (target, index, devices) = match level(element) {
            Ok(level) => level,
            Err(problem) => {
                let label = element.label();
                let message =
                    format!("{label} {problem}. No methods were made; correct it and import again");
                remarks.todo(element.cover(), message);
                is_complete = false;
                continue;
            }
        };
        let at = groups.iter().position(|group| group.target == target);
        let at = at.unwrap_or_else(|| {
            groups.push(Group {
                target,
                first: element,
                levels: BTreeMap::new(),
            });
            groups.len() - 1
        });
        // Several elements with the same target and index form one level.
        let level = groups[at].levels.entry(index).or_insert_with(|| Level {
            place: element.place,
            devices: Vec::new(),
        });
        level.devices.extend(devices.split(',').map(str::trim));
    }
    is_complete.then_some(groups)
}

/// The target, index and devices of a `fencing-level`.
fn level(element: &Item) -> Result<(Target<'_>, u32, &str), &'static str> {
    if element.name != "fencing-level" {
        return Err("is not a fencing-level");
    }
    element.read();
    let read = |name| element.attribute(name).map(Item::read);
    let target = if let Some(name) = read("target") {
        Target::Name(name)
    } else if let Some(pattern) = read("target-pattern") {
        Pattern::new(pattern)
            .ok_or("has a target-pattern that is not a portable POSIX expression")?;
        Target::Pattern(pattern)
    } else {
        let (name, value) = read("target-attribute")
            .zip(read("target-value"))
            .ok_or("has no target")?;
        Target::Attribute(name, value)
    };
    let index = read("index").and_then(|index| index.trim().parse().ok());
    let index = index.filter(|index| (1..=9).contains(index));
    let index = index.ok_or("has no index from 1 to 9")?;
    Ok((target, index, read("devices").ok_or("has no devices")?))
}

// SPDX-License-Identifier: GPL-2.0-only
//! A parsed input file, as a tree that records what became of each item.
//!
//! All formats use this tree. An item is [`Fate::Unread`] until a translator says otherwise,
//! so forgetting one produces a TO DO and not a silent change.

use std::cell::Cell;
use std::collections::BTreeSet;

use super::draft::Options;
use super::source::Place;

const OVERRIDDEN: &str = "overridden by another value of the same setting";

/// The syntactic role of an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// A section, an XML element, or a directive of dlm.conf.
    Section,
    /// A name with a value: a key, an `nvpair`, or an argument of a directive.
    Setting,
    /// An XML attribute, or a positional word of a directive.
    Attribute,
}

/// What became of an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    Unread,
    /// Translated. Its children have their own fates.
    Read,
    /// The item and its children have no effect here, for this reason.
    Dismissed(&'static str),
    /// A remark of its own deals with the item and its children.
    Covered,
}

/// A node of the tree.
#[derive(Debug, Clone)]
pub(super) struct Item {
    pub(super) place: Place,
    pub(super) form: Form,
    pub(super) name: String,
    pub(super) children: Vec<Item>,
    /// For a section: its identifier, if it has one.
    value: String,
    fate: Cell<Fate>,
}

impl Item {
    pub(super) fn new(place: Place, form: Form, name: &str, value: &str) -> Self {
        Self {
            place,
            form,
            name: name.to_owned(),
            children: Vec::new(),
            value: value.to_owned(),
            fate: Cell::new(Fate::Unread),
        }
    }

    pub(super) fn fate(&self) -> Fate {
        self.fate.get()
    }

    /// The value, for a caller that translates it.
    pub(super) fn read(&self) -> &str {
        self.fate.set(Fate::Read);
        &self.value
    }

    /// The value, for a caller that only decides what to do with the item.
    pub(super) fn peek(&self) -> &str {
        &self.value
    }

    /// Declares that the item has no effect, unless it has been or will be read.
    pub(super) fn dismiss(&self, reason: &'static str) {
        if self.fate() == Fate::Unread {
            self.fate.set(Fate::Dismissed(reason));
        }
    }

    /// The place for a remark that deals with the whole item.
    pub(super) fn cover(&self) -> Place {
        self.fate.set(Fate::Covered);
        self.place
    }

    /// How remarks name the item. It never includes the value of a setting, which may be secret.
    pub(super) fn label(&self) -> String {
        if self.form == Form::Section && !self.value.is_empty() {
            format!("{} {}", self.name, self.value)
        } else {
            self.name.clone()
        }
    }

    /// The child sections, without changing their fate.
    pub(super) fn sections(&self) -> impl Iterator<Item = &Self> {
        let children = self.children.iter();
        children.filter(|child| child.form == Form::Section)
    }

    /// The child sections of one name, without changing their fate.
    pub(super) fn named(&self, name: &str) -> impl Iterator<Item = &Self> {
        self.sections().filter(move |child| child.name == name)
    }

    /// The child sections of one name, for a caller that deals with their contents.
    pub(super) fn enter(&self, name: &str) -> Vec<&Self> {
        let sections = self.named(name);
        sections
            .inspect(|child| child.fate.set(Fate::Read))
            .collect()
    }

    pub(super) fn attribute(&self, name: &str) -> Option<&Self> {
        let mut children = self.children.iter();
        children.find(|child| child.form == Form::Attribute && child.name == name)
    }

    /// The settings directly in this section, in the order of the file.
    pub(super) fn settings(&self) -> impl DoubleEndedIterator<Item = &Self> {
        let children = self.children.iter();
        children.filter(|child| child.form == Form::Setting)
    }
}

/// Settings that share a namespace, in order of precedence.
#[derive(Debug, Clone, Default)]
pub(super) struct Settings<'a>(Vec<&'a Item>);

impl<'a> Settings<'a> {
    /// The settings of these sections, of which the last one of a name wins.
    pub(super) fn last_wins(sections: &[&'a Item]) -> Self {
        let all = sections.iter().flat_map(|section| section.settings());
        all.rev().collect()
    }

    /// The setting in effect, still unread. Those that it overrides are dismissed.
    pub(super) fn get(&self, name: &str) -> Option<&'a Item> {
        let mut all = self.iter().filter(|item| item.name == name);
        let winner = all.next()?;
        all.for_each(|item| item.dismiss(OVERRIDDEN));
        Some(winner)
    }

    /// The same for a setting with several names, of which the first one present wins.
    pub(super) fn get_any(&self, names: &[&str]) -> Option<&'a Item> {
        let mut all = names.iter().filter_map(|name| self.get(name));
        let winner = all.next()?;
        all.for_each(|item| item.dismiss(OVERRIDDEN));
        Some(winner)
    }

    /// Dismisses the unread settings with these names, which are separated by white space.
    pub(super) fn dismiss(&self, names: &str, reason: &'static str) {
        let is_meant = |item: &&Item| names.split_whitespace().any(|name| name == item.name);
        self.iter()
            .filter(is_meant)
            .for_each(|item| item.dismiss(reason));
    }

    /// Reads the settings in effect whose names are `is_wanted`, as options of an agent.
    pub(super) fn read_options(&self, is_wanted: impl Fn(&str) -> bool) -> Options {
        let names: BTreeSet<&str> = self.iter().map(|item| item.name.as_str()).collect();
        let wanted = names.into_iter().filter(|name| is_wanted(name));
        let items = wanted.filter_map(|name| self.get(name));
        items
            .map(|item| (item.name.clone(), item.read().to_owned()))
            .collect()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &'a Item> {
        self.0.iter().copied()
    }
}

impl<'a> FromIterator<&'a Item> for Settings<'a> {
    fn from_iter<T: IntoIterator<Item = &'a Item>>(items: T) -> Self {
        Self(items.into_iter().collect())
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Remarks for the operator, including those that account for the items of a document.

use std::ops::RangeInclusive;

use cluster_rt::text::one_line;
use schemars::JsonSchema;
use serde::Serialize;

use super::document::Fate;
use super::document::Form;
use super::document::Item;
use super::source::Place;

/// Something an operator should know.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub(super) struct Remark {
    #[serde(flatten)]
    pub(super) place: Place,
    /// One line of printable text.
    pub(super) message: String,
    /// Whether the remark must be resolved before the configuration can be used.
    pub(super) open: bool,
}

/// Remarks being collected.
#[derive(Debug, Default)]
pub(super) struct Remarks(Vec<Remark>);

/// The dismissed items of a document that share a reason.
struct Dismissed {
    reason: &'static str,
    first: Place,
    labels: Vec<String>,
}

impl Remarks {
    pub(super) fn note(&mut self, place: Place, message: impl AsRef<str>) {
        self.add(place, message.as_ref(), false);
    }

    pub(super) fn todo(&mut self, place: Place, message: impl AsRef<str>) {
        self.add(place, message.as_ref(), true);
    }

    fn add(&mut self, place: Place, text: &str, open: bool) {
        let remark = Remark {
            place,
            message: one_line(text),
            open,
        };
        if !self.0.contains(&remark) {
            self.0.push(remark);
        }
    }

    pub(super) fn has_todo(&self) -> bool {
        self.0.iter().any(|remark| remark.open)
    }

    /// Reads an item. A value that is not what is `expected` becomes a TO DO.
    pub(super) fn parse<T>(
        &mut self,
        item: &Item,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Option<T> {
        let value = parse(item.read());
        if value.is_none() {
            let (name, text) = (&item.name, item.peek());
            let message = format!("{name} is {text:?}, which is not {expected}; it was left out");
            self.todo(item.place, message);
        }
        value
    }

    pub(super) fn number(&mut self, item: &Item) -> Option<u32> {
        self.parse(item, "a number", |text| text.parse().ok())
    }

    /// Fits a value that comes from `item` into the limits of cluster.toml.
    pub(super) fn limit(
        &mut self,
        item: &Item,
        value: u64,
        limits: RangeInclusive<u32>,
        unit: &str,
    ) -> u32 {
        let (least, most) = limits.into_inner();
        let limited = u32::try_from(value).unwrap_or(most).clamp(least, most);
        if u64::from(limited) != value {
            let message = format!(
                "{} amounts to {value}{unit}, but the range here is {least} to {most}; \
                 {limited} is used",
                item.name
            );
            self.note(item.place, message);
        }
        limited
    }

    /// Lists the dismissed items of a document, and adds a TO DO for each unread one.
    pub(super) fn account_for(&mut self, document: &Item) {
        let mut dismissed = Vec::new();
        self.visit(document, &mut dismissed);
        for group in dismissed {
            let (labels, reason) = (group.labels.join(", "), group.reason);
            self.note(group.first, format!("no effect: {labels} ({reason})"));
        }
    }

    fn visit(&mut self, parent: &Item, dismissed: &mut Vec<Dismissed>) {
        for item in &parent.children {
            match item.fate() {
                Fate::Unread => {
                    let (label, parent) = (item.label(), parent.label());
                    let message = format!(
                        "{label} in {parent} was not understood and was left out; check whether \
                         it needs an equivalent"
                    );
                    self.todo(item.place, message);
                }
                Fate::Read => {
                    let is_damaged = item.peek().contains(char::REPLACEMENT_CHARACTER);
                    if is_damaged && item.form != Form::Section {
                        let message =
                            format!("the value of {} is not UTF-8; correct it below", item.name);
                        self.todo(item.place, message);
                    }
                    self.visit(item, dismissed);
                }
                Fate::Dismissed(reason) => {
                    let label = item.label();
                    match dismissed.iter_mut().find(|group| group.reason == reason) {
                        Some(group) if group.labels.contains(&label) => {}
                        Some(group) => group.labels.push(label),
                        None => dismissed.push(Dismissed {
                            reason,
                            first: item.place,
                            labels: vec![label],
                        }),
                    }
                }
                Fate::Covered => {}
            }
        }
    }

    /// The TO DOs, then the other remarks; each by file and line.
    pub(super) fn into_sorted(mut self) -> Vec<Remark> {
        self.0.sort_by_key(|remark| (!remark.open, remark.place));
        self.0
    }
}

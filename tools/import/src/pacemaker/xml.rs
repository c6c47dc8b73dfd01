// SPDX-License-Identifier: GPL-2.0-only
//! Parses XML into items, and refuses a document that is truncated or not well-formed.
//!
//! An element's `id` becomes the value of its item, and an `nvpair` becomes a setting.

use quick_xml::Reader;
use quick_xml::XmlVersion;
use quick_xml::events::BytesStart;
use quick_xml::events::Event;

use crate::document::Form;
use crate::document::Item;
use crate::source::Malformed;
use crate::source::Origin;
use crate::source::Place;
use crate::source::decode;

/// Far deeper than any real CIB; it bounds the recursion over the tree.
const DEPTH_MAX: usize = 64;

const NOT_XML: &str = "expected one XML document, as `cibadmin --query` prints it";

/// The tree under construction.
#[derive(Default)]
struct Builder {
    open: Vec<Item>,
    root: Option<Item>,
}

/// The root element.
pub(super) fn parse(bytes: &[u8]) -> Result<Item, Malformed> {
    let text = decode(bytes, Origin::Cib)?;
    let newlines: Vec<u64> = (0..)
        .zip(text.bytes())
        .filter(|(_, byte)| *byte == b'\n')
        .map(|(offset, _)| offset)
        .collect();
    let place_of = |offset: u64| Origin::Cib.at(1 + newlines.partition_point(|at| *at < offset));
    let mut reader = Reader::from_str(&text);
    let mut builder = Builder::default();
    loop {
        let mut place = place_of(reader.buffer_position());
        let event = reader.read_event();
        match event.map_err(|error| place.malformed(error.to_string()))? {
            Event::Start(start) => builder.open(element(&start, place)?)?,
            Event::Empty(start) => {
                builder.open(element(&start, place)?)?;
                builder.close();
            }
            Event::End(_) => builder.close(),
            Event::Text(text) if text.trim().is_empty() => {}
            Event::Text(text) => {
                let blank = text.chars().take_while(|c| c.is_whitespace());
                place.line += blank.filter(|c| *c == '\n').count();
                builder.text(place)?;
            }
            Event::CData(_) | Event::GeneralRef(_) => builder.text(place)?,
            Event::Comment(_) | Event::Decl(_) | Event::PI(_) | Event::DocType(_) => {}
            Event::Eof => return builder.finish(Origin::Cib.at(text.lines().count().max(1))),
        }
    }
}

impl Builder {
    fn open(&mut self, element: Item) -> Result<(), Malformed> {
        if self.root.is_some() {
            return Err(element.place.malformed(NOT_XML));
        }
        if self.open.len() == DEPTH_MAX {
            return Err(element.place.malformed("elements are nested too deeply"));
        }
        self.open.push(element);
        Ok(())
    }

    /// The reader has checked that the end tag matches.
    fn close(&mut self) {
        let closed = self.open.pop().map(into_setting);
        match self.open.last_mut() {
            Some(parent) => parent.children.extend(closed),
            None => self.root = closed,
        }
    }

    fn text(&mut self, place: Place) -> Result<(), Malformed> {
        let parent = self
            .open
            .last_mut()
            .ok_or_else(|| place.malformed(NOT_XML))?;
        parent
            .children
            .push(Item::new(place, Form::Section, "text", ""));
        Ok(())
    }

    fn finish(self, end: Place) -> Result<Item, Malformed> {
        if let Some(open) = self.open.last() {
            return Err(end.malformed(format!(
                "the file ends inside the element {:?} of line {}; is it truncated?",
                open.name, open.place.line
            )));
        }
        self.root.ok_or_else(|| end.malformed(NOT_XML))
    }
}

fn element(start: &BytesStart<'_>, place: Place) -> Result<Item, Malformed> {
    let (mut id, mut attributes) = (String::new(), Vec::new());
    for attribute in start.attributes() {
        let attribute = attribute.map_err(|error| place.malformed(error.to_string()))?;
        let name: &str = attribute.key.as_ref();
        // The reader's own error would quote the value, which may be a password.
        let value = attribute.normalized_value(XmlVersion::Implicit1_0).ok();
        let value = value
            .filter(|_| !attribute.value.contains('<'))
            .ok_or_else(|| {
                place.malformed(format!(
                    "the attribute {name:?} has an unescaped & or <, or lacks a quote"
                ))
            })?;
        match name {
            "id" => id = value.into_owned(),
            "description" => {}
            _ => attributes.push(Item::new(place, Form::Attribute, name, &value)),
        }
    }
    let mut item = Item::new(place, Form::Section, start.name().as_ref(), &id);
    item.children = attributes;
    Ok(item)
}

/// A complete `nvpair` as a setting, with its `id` as an attribute. Other elements are unchanged.
fn into_setting(mut element: Item) -> Item {
    let pair = (element.attribute("name"), element.attribute("value"));
    let ("nvpair", (Some(name), Some(value))) = (element.name.as_str(), pair) else {
        return element;
    };
    let mut setting = Item::new(element.place, Form::Setting, name.peek(), value.peek());
    let id = Item::new(element.place, Form::Attribute, "id", element.peek());
    id.cover();
    let is_used = |child: &Item| {
        child.form == Form::Attribute && ["name", "value"].contains(&child.name.as_str())
    };
    element.children.retain(|child| !is_used(child));
    setting.children = element.children;
    setting.children.push(id);
    setting
}

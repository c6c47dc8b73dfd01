// SPDX-License-Identifier: GPL-2.0-only
//! Parses XML into items, and refuses a document that is truncated or not well-formed.
//!
//! An element's `id` becomes the value of its item, and an `nvpair` becomes a setting.

use roxmltree::Document;
use roxmltree::Error;
use roxmltree::Node;
use roxmltree::ParsingOptions;

use crate::document::Form;
use crate::document::Item;
use crate::source::Malformed;
use crate::source::Origin;
use crate::source::Place;
use crate::source::decode;

/// Far deeper than any real CIB; it bounds the recursion over the tree.
const DEPTH_MAX: usize = 64;

/// The root element.
pub(super) fn parse(bytes: &[u8]) -> Result<Item, Malformed> {
    let text = decode(bytes, Origin::Cib)?;
    let options = ParsingOptions {
        allow_dtd: true,
        ..ParsingOptions::default()
    };
    let document = Document::parse_with_options(&text, options);
    let document = document.map_err(|error| refusal(&error, &text))?;
    // The parser's own search for a line starts at the top each time.
    let newlines = Vec::from_iter(text.match_indices('\n').map(|(offset, _)| offset));
    element(document.root_element(), 1, &newlines)
}

/// The parser's own message can quote a part of a password.
fn refusal(error: &Error, text: &str) -> Malformed {
    if matches!(
        error,
        Error::UnclosedRootNode | Error::UnexpectedEndOfStream | Error::NoRootNode
    ) {
        let end = Origin::Cib.at(text.lines().count().max(1));
        return end.malformed("the file ends before its XML document does; is it truncated?");
    }
    let position = error.pos();
    Origin::Cib.at(position.row as usize).malformed(format!(
        "invalid XML in column {}; expected one document, as `cibadmin --query` prints it",
        position.col
    ))
}

fn place_of(node: Node<'_, '_>, newlines: &[usize]) -> Place {
    Origin::Cib.at(1 + newlines.partition_point(|at| *at < node.range().start))
}

fn element(node: Node<'_, '_>, depth: usize, newlines: &[usize]) -> Result<Item, Malformed> {
    let place = place_of(node, newlines);
    if depth > DEPTH_MAX {
        return Err(place.malformed("elements are nested too deeply"));
    }
    let id = node.attribute("id").unwrap_or_default();
    let mut item = Item::new(place, Form::Section, node.tag_name().name(), id);
    for attribute in node.attributes() {
        let (name, value) = (attribute.name(), attribute.value());
        if !["id", "description"].contains(&name) {
            item.children
                .push(Item::new(place, Form::Attribute, name, value));
        }
    }
    for child in node.children() {
        if child.is_element() {
            item.children.push(element(child, depth + 1, newlines)?);
        } else if child.is_text() && child.text().is_some_and(|text| !text.trim().is_empty()) {
            item.children.push(Item::new(
                place_of(child, newlines),
                Form::Section,
                "text",
                "",
            ));
        }
    }
    Ok(into_setting(item))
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

// SPDX-License-Identifier: GPL-2.0-only
//! Schemas of what tools print as JSON, against what they do print.
//!
//! The files below `tools/*/fixtures` are the tools' answers under review. Rules: each schema has
//! such an answer, the answer is as the schema says, and no field of it is missing there, so that
//! the author of a program written against a schema is told of everything. Only the part of JSON
//! Schema that ours use is understood; more is an error.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::Context;
use anyhow::Result;
use serde_json::Value;
use serde_json::json;

use crate::paths::Layout;

/// Schemas by the names of their files, as they refer to each other.
type Schemas = BTreeMap<String, Value>;

/// The differences between answers and schemas.
pub(crate) fn violations(layout: &Layout) -> Result<Vec<String>> {
    let tools = layout.workspace().join("tools");
    let mut all = Schemas::new();
    for entry in fs::read_dir(tools.join("schemas")).context("reading tools/schemas")? {
        let entry = entry.context("reading tools/schemas")?;
        let name = entry.file_name().to_string_lossy().into_owned();
        all.insert(name, read(&entry.path())?);
    }
    let mut found = Vec::new();
    for (name, schema) in &all {
        let mut wrong = Vec::new();
        match answer(&tools, name) {
            Ok(answer) => compare((&all, schema), schema, &answer, "", &mut wrong),
            Err(error) => wrong.push(format!("no answer under review: {error:#}")),
        }
        wrong.sort();
        wrong.dedup();
        let wrong = wrong.into_iter();
        found.extend(wrong.map(|what| format!("tools/schemas/{name}: {what}")));
    }
    Ok(found)
}

/// The answer that the schema `TOOL-VERB.json` is about: as a rule `TOOL/fixtures/VERB.json`.
fn answer(tools: &Path, schema: &str) -> Result<Value> {
    let (tool, file) = match schema {
        // It has the answers of the other tools, as its test shows.
        "cman_tool-services.json" => {
            return Ok(json!({
                "fence_domain": answer(tools, "fence_tool-ls.json")?,
                "lockspaces": answer(tools, "dlm_tool-ls.json")?,
            }));
        }
        "cman_tool-status.json" => ("cman_tool", "status-alone.json"),
        "cman_tool-quorum-what-if.json" => ("cman_tool", "what-if.json"),
        _ => schema.split_once('-').context("it is not TOOL-VERB.json")?,
    };
    read(&tools.join(tool).join("fixtures").join(file))
}

fn read(path: &Path) -> Result<Value> {
    let text = fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?;
    serde_json::from_str(&text).with_context(|| format!("parsing {}", path.display()))
}

/// Adds to `wrong` the parts of `value` that violate `schema`. `at` is its place. `root` has all
/// schemas, and the one that `schema` is a part of.
fn compare(
    root: (&Schemas, &Value),
    schema: &Value,
    value: &Value,
    at: &str,
    wrong: &mut Vec<String>,
) {
    if let Some(reference) = schema["$ref"].as_str() {
        let (all, own) = root;
        let found = match reference.strip_prefix('#') {
            Some(pointer) => own.pointer(pointer).map(|part| (own, part)),
            None => all.get(reference).map(|other| (other, other)),
        };
        return match found {
            Some((whole, schema)) => compare((all, whole), schema, value, at, wrong),
            None => wrong.push(format!("{reference} is not there")),
        };
    }
    if let Some(choices) = schema["anyOf"].as_array().or(schema["oneOf"].as_array()) {
        let mut complaints = choices.iter().map(|choice| {
            let mut wrong = Vec::new();
            compare(root, choice, value, at, &mut wrong);
            wrong
        });
        if !complaints.any(|wrong| wrong.is_empty()) {
            wrong.push(format!("{at} is none of what it may be"));
        }
        return;
    }
    if let Some(constant) = schema.get("const") {
        if constant != value {
            wrong.push(format!("{at} is not {constant}"));
        }
        return;
    }
    let is_right = match schema["type"].as_str() {
        Some("object") => value.is_object(),
        Some("array") => value.is_array(),
        Some("string") => value.is_string(),
        Some("boolean") => value.is_boolean(),
        Some("null") => value.is_null(),
        Some("integer") if schema["minimum"] == 0 => value.is_u64(),
        Some("integer") => value.is_i64() || value.is_u64(),
        Some(_) | None => false,
    };
    if !is_right {
        wrong.push(format!("{at} is no {}", schema["type"]));
    }
    for item in value.as_array().into_iter().flatten() {
        compare(root, &schema["items"], item, &format!("{at}[]"), wrong);
    }
    let Some(fields) = value.as_object() else {
        return;
    };
    for (name, field) in fields {
        let place = format!("{at}.{name}");
        match schema["properties"]
            .get(name)
            .or(schema.get("additionalProperties"))
        {
            Some(schema) => compare(root, schema, field, &place, wrong),
            None => wrong.push(format!("nothing about {place}")),
        }
    }
    for name in schema["required"].as_array().into_iter().flatten() {
        if name.as_str().is_none_or(|name| !fields.contains_key(name)) {
            wrong.push(format!(
                "{at}.{} is required and missing",
                name.as_str().unwrap_or("?")
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_as_their_schemas_say() {
        assert_eq!(violations(&Layout::find()).unwrap(), Vec::<String>::new());
    }

    #[test]
    fn a_field_too_many_or_of_another_type_is_named() {
        let schema = json!({
            "type": "object", "required": ["a", "b"],
            "properties": {
                "a": { "$ref": "#/$defs/A" },
                "b": { "anyOf": [ { "type": "string" }, { "type": "null" } ] },
            },
            "$defs": { "A": { "type": "array", "items": { "oneOf": [ { "const": "x" } ] } } },
        });
        let wrong = |value: Value| {
            let mut wrong = Vec::new();
            compare((&Schemas::new(), &schema), &schema, &value, "", &mut wrong);
            wrong.join("; ")
        };
        assert_eq!(wrong(json!({ "a": ["x"], "b": null })), "");
        assert_eq!(
            wrong(json!({ "a": [], "b": 1 })),
            ".b is none of what it may be"
        );
        assert_eq!(
            wrong(json!({ "a": ["y"], "b": "" })),
            ".a[] is none of what it may be"
        );
        assert_eq!(
            wrong(json!({ "a": [], "b": "", "c": 1 })),
            "nothing about .c"
        );
        assert_eq!(wrong(json!({ "a": [] })), ".b is required and missing");
        assert_eq!(wrong(json!({ "a": 1, "b": "" })), ".a is no \"array\"");
    }
}

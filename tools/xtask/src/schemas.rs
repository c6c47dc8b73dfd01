// SPDX-License-Identifier: GPL-2.0-only
//! Schemas of what tools print as JSON, against what they do print.
//!
//! The files below `tools/*/fixtures` are the tools' answers under review. Rules: each of them is
//! as its schema says, and no field of it is missing there, so that the author of a program written
//! against a schema is told of everything. Only the part of JSON Schema that ours use is
//! understood; more is an error.

use std::fs;

use anyhow::Context;
use anyhow::Result;
use serde_json::Value;

use crate::paths::Layout;

/// Schemas, and the answers that must be as they say.
const ANSWERS: [(&str, &str); 18] = [
    ("cman_tool-status", "cman_tool/fixtures/status-alone.json"),
    ("cman_tool-nodes", "cman_tool/fixtures/nodes.json"),
    ("cman_tool-key-rotate", "cman_tool/fixtures/key-rotate.json"),
    ("cman_tool-links", "cman_tool/fixtures/links.json"),
    (
        "cman_tool-config-diff",
        "cman_tool/fixtures/config-diff.json",
    ),
    (
        "cman_tool-quorum-what-if",
        "cman_tool/fixtures/what-if.json",
    ),
    ("fence_tool-ls", "fence_tool/fixtures/ls.json"),
    ("fence_tool-plan", "fence_tool/fixtures/plan.json"),
    ("fence_tool-why", "fence_tool/fixtures/why.json"),
    ("fence_tool-history", "fence_tool/fixtures/history.json"),
    ("fence_tool-test", "fence_tool/fixtures/test.json"),
    ("fence_tool-metadata", "fence_tool/fixtures/metadata.json"),
    ("dlm_tool-ls", "dlm_tool/fixtures/ls.json"),
    ("dlm_tool-status", "dlm_tool/fixtures/status.json"),
    ("dlm_tool-plocks", "dlm_tool/fixtures/plocks.json"),
    ("dlm_tool-lockdump", "dlm_tool/fixtures/lockdump.json"),
    ("dlm_tool-lockdebug", "dlm_tool/fixtures/lockdebug.json"),
    ("dlm_tool-trace", "dlm_tool/fixtures/trace.json"),
];

/// The differences between answers and schemas.
pub(crate) fn violations(layout: &Layout) -> Result<Vec<String>> {
    let tools = layout.workspace().join("tools");
    let read = |path: String| -> Result<Value> {
        let text =
            fs::read_to_string(tools.join(&path)).with_context(|| format!("reading {path}"))?;
        serde_json::from_str(&text).with_context(|| format!("parsing {path}"))
    };
    let mut found = Vec::new();
    for (schema, answer) in ANSWERS {
        let place = format!("schemas/{schema}.json");
        let schema = read(place.clone())?;
        let mut wrong = Vec::new();
        compare(&schema, &schema, &read(answer.to_owned())?, "", &mut wrong);
        wrong.sort();
        wrong.dedup();
        found.extend(
            wrong
                .into_iter()
                .map(|what| format!("tools/{place}: {answer}: {what}")),
        );
    }
    Ok(found)
}

/// Adds to `wrong` the parts of `value` that violate `schema`. `at` is its place.
fn compare(root: &Value, schema: &Value, value: &Value, at: &str, wrong: &mut Vec<String>) {
    if let Some(reference) = schema["$ref"].as_str() {
        let found = root.pointer(reference.trim_start_matches('#'));
        return match found {
            Some(schema) => compare(root, schema, value, at, wrong),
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
    use serde_json::json;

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
            compare(&schema, &schema, &value, "", &mut wrong);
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

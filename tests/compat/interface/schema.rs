// SPDX-License-Identifier: GPL-2.0-only
//! Extracts fields and types from the JSON schemas.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::json;
use crate::read;

/// For each command of a tool, the fields of its schema: their possible types, their constants, and
/// whether they are required.
pub(super) fn of_tool(tool: &str) -> Vec<(String, Vec<String>)> {
    let program = match std::env::var_os("COMPAT_TREE") {
        Some(tree) => Path::new(&tree).join("target/debug").join(tool),
        None => lab::built(tool),
    };
    let schema = |command: Option<&str>| {
        let output = Command::new(&program).arg("schema").args(command).output();
        let output = output.unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let fields = |command: &str| {
        let root = json::parse(&schema(Some(command)));
        let mut facts = Vec::new();
        walk(&root, &root, "$", &mut facts);
        (command.replace(' ', "-"), facts)
    };
    schema(None).lines().map(fields).collect()
}

/// Detects a command that prints another type than the one its schema is generated from.
#[test]
fn schemas_describe_every_field_of_the_golden_outputs() {
    let tools = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tools");
    for tool in ["cman_tool", "dlm_tool", "fence_tool"] {
        for (command, facts) in of_tool(tool) {
            let name = match (tool, command.as_str()) {
                // It embeds the outputs of the other two tools.
                ("cman_tool", "services") => continue,
                ("cman_tool", "status") => "status-alone",
                ("cman_tool", "config-edit" | "node-add" | "node-remove") => "init",
                ("cman_tool", "start" | "stop" | "restart" | "drill" | "config-secrets") => "init",
                ("cman_tool", "destroy") => "init",
                ("cman_tool", "node-list") => "nodes",
                ("cman_tool", "maintenance-end") => "maintenance-begin",
                ("fence_tool", "disk-add" | "disk-create") => "disk-list",
                (_, name) => name.trim_start_matches("quorum-"),
            };
            let output = json::parse(&read(tools.join(format!("{tool}/fixtures/{name}.json"))));
            assert!(describes(&facts, "$", &output), "{tool} {command}");
        }
    }
}

fn describes(facts: &[String], at: &str, value: &Value) -> bool {
    let prefix = format!("{at} is ");
    let is = |kind| {
        facts
            .iter()
            .filter_map(|fact| fact.strip_prefix(&prefix))
            .any(|kinds| kinds.contains(kind))
    };
    let item = |value| describes(facts, &format!("{at}[]"), value);
    let field = |(name, value)| describes(facts, &format!("{at}.{name}"), value) || item(value);
    match value {
        Value::Null => is("null"),
        Value::Bool(_) => is("boolean"),
        Value::Number(number) => is("number") || is("integer") && !number.is_f64(),
        Value::String(_) => is("string") || facts.contains(&format!("{at} may be {value}")),
        Value::Array(items) => is("array") && items.iter().all(item),
        Value::Object(fields) => is("object") && fields.iter().all(field),
    }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The schemas of which a value must match one, with local references resolved.
fn alternatives<'a>(root: &'a Value, schema: &'a Value) -> Vec<&'a Value> {
    if let Some(pointer) = schema["$ref"].as_str().and_then(|to| to.strip_prefix('#')) {
        return alternatives(root, root.pointer(pointer).unwrap());
    }
    let inner = list(&schema["anyOf"]).iter().chain(list(&schema["oneOf"]));
    let inner = inner.flat_map(|schema| alternatives(root, schema));
    inner.chain([schema]).collect()
}

fn walk(root: &Value, schema: &Value, at: &str, facts: &mut Vec<String>) {
    // All types are one fact: a field that becomes nullable breaks its readers.
    let mut types = BTreeSet::new();
    for schema in alternatives(root, schema) {
        let kinds = list(&schema["type"]).iter();
        let kinds = kinds.chain([&schema["type"], &schema["$ref"]]);
        // A constant implies its type, whether or not the schema states it.
        if schema.get("const").is_none() {
            types.extend(kinds.filter_map(Value::as_str));
        }
        let constants = list(&schema["enum"]).iter().chain(schema.get("const"));
        facts.extend(constants.map(|constant| format!("{at} may be {constant}")));
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            walk(root, field, &format!("{at}.{name}"), facts);
        }
        let required = list(&schema["required"]).iter().filter_map(Value::as_str);
        facts.extend(required.map(|name| format!("{at}.{name} is required")));
        for inner in [&schema["items"], &schema["additionalProperties"]] {
            if inner.is_object() {
                walk(root, inner, &format!("{at}[]"), facts);
            }
        }
    }
    facts.push(format!("{at} is {}", Vec::from_iter(types).join(" or ")));
}

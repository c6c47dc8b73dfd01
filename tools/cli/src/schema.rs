// SPDX-License-Identifier: GPL-2.0-only
//! The `schema` command: JSON schemas of a tool's output, generated from its result types.

use std::io::Write;

use anyhow::Context;
use schemars::JsonSchema;
use schemars::Schema;
use schemars::generate::SchemaSettings;

/// The commands that print JSON, each with the schema of its result.
pub type Schemas = [(&'static str, fn() -> Schema)];

/// The schema of a serialized `T`. The doc comments of `T` become its descriptions.
pub fn of<T: JsonSchema>() -> Schema {
    let settings = SchemaSettings::draft2020_12().for_serialize();
    settings.into_generator().into_root_schema_for::<T>()
}

/// Prints the schema of the command with these words or, without words, the list of commands.
///
/// # Errors
/// The command has no schema, or `out` cannot be written.
pub fn print(
    out: &mut impl Write,
    tool: &str,
    schemas: &Schemas,
    words: &[String],
) -> anyhow::Result<()> {
    let mut schemas = schemas.iter();
    if words.is_empty() {
        return Ok(schemas.try_for_each(|(command, _)| writeln!(out, "{command}"))?);
    }
    let command = words.join(" ");
    let (_, generate) = schemas
        .find(|(name, _)| *name == command)
        .with_context(|| {
            format!("there is no schema for {command:?}; `{tool} schema` lists the commands")
        })?;
    let mut schema = generate();
    schema.insert("title".into(), format!("{tool} {command} --json").into());
    crate::json(out, &schema)
}

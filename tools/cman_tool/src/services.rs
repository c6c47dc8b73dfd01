// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool services`: the listings of the fence domain and of lockspaces, one after the other.
//!
//! They are those of `fence_tool ls` and `dlm_tool ls`, which are asked for them.

use std::io::Write;
use std::process::Command;
use std::process::Stdio;

use anyhow::Context;
use cluster_rt::exit;
use cluster_rt::layout::program;
use serde_json::Value;
use serde_json::json;

use crate::cmand::beside;
use crate::options::Options;

/// The tools, their daemons, and what their answers are called in JSON.
const TOOLS: [(&str, &str, &str); 2] = [
    ("fence_tool", "fenced", "fence_domain"),
    ("dlm_tool", "dlm_controld", "lockspaces"),
];

/// The schema of the JSON output. It refers to the installed schemas of the other tools.
pub(crate) fn schema() -> schemars::Schema {
    let properties = TOOLS.map(|(tool, _, name)| {
        let listing = json!({ "$ref": format!("{tool}-ls.json") });
        (name, json!({ "anyOf": [listing, { "type": "null" }] }))
    });
    schemars::json_schema!({
        "$schema": schemars::consts::meta_schemas::DRAFT2020_12,
        "description": "The output of fence_tool ls and dlm_tool ls; null for a tool that failed.",
        "type": "object",
        "properties": Value::from_iter(properties),
        "required": TOOLS.map(|(_, _, name)| name),
    })
}

/// Writes both listings. The exit status is 1 when one of them could not be had; its tool has said
/// why.
pub(crate) fn list(options: &Options, out: &mut impl Write) -> anyhow::Result<u8> {
    let mut status = exit::OK;
    let mut all = serde_json::Map::new();
    for (tool, daemon, name) in TOOLS {
        let mut command = Command::new(program(tool));
        command.arg("--socket").arg(beside(options, daemon));
        command.args(["--timeout", &options.timeout.to_string(), "ls"]);
        if options.json {
            command.arg("--json");
        }
        let output = command.stderr(Stdio::inherit()).output();
        let output = output.with_context(|| format!("starting {tool}"))?;
        if !output.status.success() {
            status = exit::FAILED;
        }
        if options.json {
            let answer = serde_json::from_slice(&output.stdout).unwrap_or(Value::Null);
            all.insert(name.to_owned(), answer);
        } else {
            out.write_all(&output.stdout)?;
        }
    }
    if options.json {
        cluster_cli::json(out, &all)?;
    }
    Ok(status)
}

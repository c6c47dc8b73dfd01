// SPDX-License-Identifier: GPL-2.0-only
//! Lists the interface that the manual shows, one fact a line. Every line that was frozen in the
//! last release's `interface.txt` must be in today's list.
//!
//! Most facts come from files that other checks tie to the code: help texts, manual pages, JSON
//! schemas and Python stubs. Those files can be rewritten; the frozen list cannot.

mod modules;
mod names;
mod python;
mod rust;
mod schema;
mod text;

use std::collections::BTreeSet;
use std::path::Path;

use crate::LAST;
use crate::lines;
use crate::read;

const MANUALS: [&str; 14] = [
    "cmand/groupd/man/groupd.8",
    "cmand/man/cluster.toml.5",
    "cmand/man/cmand.8",
    "cmand/witness/man/witnessd.8",
    "dlm_controld/man/dlm_controld.8",
    "fenced/fence_conclave/man/fence_conclave.8",
    "fenced/fence_vm/man/fence_vm.8",
    "fenced/man/fenced.8",
    "fenced/watchdog/man/fenced-watchdog.8",
    "tools/cman_tool/man/cman_tool.8",
    "tools/dlm_tool/man/dlm_tool.8",
    "tools/exporter/man/conclave-exporter.8",
    "tools/fence_tool/man/fence_tool.8",
    "tools/local/man/conclave-local.8",
];

const LIBRARY: &str = "tools/conclave/src";

/// The modules that set or read the environment variables of hooks and programs.
const ENVIRONMENTS: [(&str, &str); 3] = [
    ("hook variable", "tools/cman_tool/src/hooks"),
    ("dlm_tool lock variable", "tools/dlm_tool/src/lock"),
    ("library variable", LIBRARY),
];

/// Passed from one process of `dlm_tool lock` to another, and never to the user's command.
const PRIVATE_VARIABLE: &str = "CONCLAVE_WATCHER_FD";

fn list(tree: &Path) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    let mut add = |subject: &str, facts: Vec<String>| {
        assert!(!facts.is_empty(), "nothing found for {subject}");
        all.extend(facts.iter().map(|fact| format!("{subject}: {fact}")));
    };
    let file = |path: &str| read(tree.join(path));
    for tool in ["cman_tool", "dlm_tool", "fence_tool"] {
        let usage = file(&format!("tools/{tool}/fixtures/usage.txt"));
        add("command", text::commands(&usage));
        for (command, fields) in schema::of_tool(tool) {
            add(&format!("json {tool}-{command}"), fields);
        }
    }
    for path in MANUALS {
        add(path.rsplit('/').next().unwrap(), text::manual(&file(path)));
    }
    add("Rust", modules::api(tree, LIBRARY));
    add(
        "Python",
        python::stubs(&file("tools/conclave/python/conclave/conclave.pyi")),
    );
    add(
        "health check",
        names::checks(&file("cmand/observe/src/health/checks.rs")),
    );
    let families = file("tools/exporter/src/metrics/families.rs");
    add(
        "metric",
        names::metrics(&families, &file("docs/metrics.md")),
    );
    for (subject, path) in ENVIRONMENTS {
        let sources = modules::files(&tree.join(path)).into_iter().map(read);
        let all = sources.flat_map(|source| names::variables(&source));
        add(
            subject,
            all.filter(|name| name != PRIVATE_VARIABLE).collect(),
        );
    }
    add(
        "C",
        rust::exports(&file("kmod/ffi/exports.c"), &file("kmod/capi.rs")),
    );
    all.retain(|fact| !python::is_private(fact));
    all
}

/// Also writes the list to `target/tmp/interface.txt`. `COMPAT_TREE` selects another source tree,
/// with its tools in `target/debug`.
#[test]
fn the_interface_of_the_last_release_is_still_there() {
    let own = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
    let tree = std::env::var("COMPAT_TREE").unwrap_or_else(|_| own.to_owned());
    let today = list(Path::new(&tree));
    let text: String = today.iter().map(|fact| format!("{fact}\n")).collect();
    std::fs::write(concat!(env!("CARGO_TARGET_TMPDIR"), "/interface.txt"), text).unwrap();
    let mut lost = lines(LAST, "interface.txt");
    lost.retain(|fact| !today.contains(fact));
    assert!(lost.is_empty(), "lost since {LAST}:\n{}", lost.join("\n"));
}

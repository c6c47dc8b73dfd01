// SPDX-License-Identifier: GPL-2.0-only
//! Lists the public interface of a source tree, one fact a line. Every line that was frozen in a
//! release's `interface.txt` must be in today's list.
//!
//! Most facts come from files that other checks tie to the code: help texts, manual pages, JSON
//! schemas, the netlink specification and golden bytes. Those files can be rewritten; the frozen
//! list cannot.

mod rust;
mod schema;
mod text;

use std::collections::BTreeSet;
use std::path::Path;
use std::path::PathBuf;

use crate::RELEASES;
use crate::lines;
use crate::read;

const MANUALS: [&str; 8] = [
    "cmand/man/cluster.toml.5",
    "cmand/man/cmand.8",
    "dlm_controld/man/dlm_controld.8",
    "fenced/fence_vm/man/fence_vm.8",
    "fenced/man/fenced.8",
    "tools/cman_tool/man/cman_tool.8",
    "tools/dlm_tool/man/dlm_tool.8",
    "tools/fence_tool/man/fence_tool.8",
];

/// The client crates, what they re-export, and the exit statuses.
const SOURCES: [&str; 7] = [
    "cmand/client/src",
    "cmand/rt/src/client.rs",
    "cmand/rt/src/exit.rs",
    "cmand/view/src",
    "dlm_controld/client/src",
    "fenced/client/src",
    "kmod/client/src",
];

const GOLDEN: [&str; 3] = [
    "cmand/core/src/seal_golden.txt",
    "cmand/core/src/wire/golden.txt",
    "kmod/lockcore/secure/golden.txt",
];

/// The file itself, or all files below a directory.
fn files(path: PathBuf) -> Vec<PathBuf> {
    match path.read_dir() {
        Ok(entries) => entries.flat_map(|e| files(e.unwrap().path())).collect(),
        Err(_) => vec![path],
    }
}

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
    for path in SOURCES {
        let mut sources = files(tree.join(path));
        let submodules = path.strip_suffix(".rs").map(|module| tree.join(module));
        sources.extend(
            submodules
                .filter(|path| path.is_dir())
                .into_iter()
                .flat_map(files),
        );
        let texts = sources.into_iter().map(read);
        add(path, texts.flat_map(|text| rust::items(&text)).collect());
    }
    add("C", rust::exports(&file("kmod/capi.rs")));
    add("netlink", schema::netlink(&file("kmod/uapi/dlm.yaml")));
    for path in GOLDEN {
        add("golden", file(path).lines().map(str::to_owned).collect());
    }
    all
}

/// Also writes the list to `target/tmp/interface.txt`. `COMPAT_TREE` selects another source tree,
/// with its tools in `target/debug`.
#[test]
fn the_interface_of_every_release_is_still_there() {
    let own = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
    let tree = std::env::var("COMPAT_TREE").unwrap_or_else(|_| own.to_owned());
    let today = list(Path::new(&tree));
    let text: String = today.iter().map(|fact| format!("{fact}\n")).collect();
    std::fs::write(concat!(env!("CARGO_TARGET_TMPDIR"), "/interface.txt"), text).unwrap();
    for release in RELEASES {
        let mut lost = lines(release, "interface.txt");
        lost.retain(|fact| !today.contains(fact));
        assert!(
            lost.is_empty(),
            "lost since {release}:\n{}",
            lost.join("\n")
        );
    }
}

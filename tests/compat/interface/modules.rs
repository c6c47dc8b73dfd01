// SPDX-License-Identifier: GPL-2.0-only
//! Lists what a crate or module offers, including the items that it re-exports from other crates.
//! No fact names the file that defines an item, so items can move behind a re-export.

use std::path::Path;
use std::path::PathBuf;

use super::rust;
use crate::read;

/// These modules exist for the fuzz targets and the Python module, and are no interface.
const HIDDEN: [&str; 2] = ["fuzzing", "steps"];

/// The Rust files of a directory, or of a module with its submodules.
pub(super) fn files(path: &Path) -> Vec<PathBuf> {
    let own = Some(path.with_extension("rs")).filter(|file| file.is_file());
    let own = own.filter(|file| {
        !HIDDEN
            .iter()
            .any(|it| file.with_extension("").ends_with(it))
    });
    let below = path.with_extension("").read_dir().into_iter().flatten();
    let mut all = Vec::from_iter(own);
    all.extend(below.flat_map(|entry| files(&entry.unwrap().path())));
    all
}

/// The facts about all public items at `path` in the workspace `tree`.
pub(super) fn api(tree: &Path, path: &str) -> Vec<String> {
    let path = tree.join(path);
    let mut facts = items(tree, &path, None);
    if path.join("lib.rs").exists() {
        facts.extend(paths(&path.join("lib.rs"), &path, "crate"));
    }
    facts
}

fn items(tree: &Path, path: &Path, only: Option<&str>) -> Vec<String> {
    let is_wanted = |item: &str| !HIDDEN.contains(&item) && only.is_none_or(|only| only == item);
    let mut facts = Vec::new();
    for source in files(path).into_iter().map(read) {
        let own = rust::items(&source).into_iter();
        facts.extend(own.filter(|it| is_wanted(&it.item)).map(|it| it.text));
        for line in source.lines().filter_map(|it| it.strip_prefix("pub use ")) {
            let (module, item) = line.trim_end_matches(';').rsplit_once("::").unwrap();
            if let Some(origin) = locate(tree, module).filter(|_| is_wanted(item)) {
                facts.extend(items(tree, &origin, Some(item)));
            }
        }
    }
    facts
}

/// The sources of `CRATE` or `CRATE::MODULE`; `None` unless the workspace has such a crate.
fn locate(tree: &Path, module: &str) -> Option<PathBuf> {
    let mut segments = module.split("::");
    let wanted = segments.next().unwrap();
    let manifest = read(tree.join("Cargo.toml"));
    let mut crates = manifest
        .lines()
        .filter_map(|it| it.split_once(" = { path = \""));
    let (_, rest) = crates.find(|(name, _)| name.replace('-', "_") == wanted)?;
    let directory = tree.join(rest.split('"').next().unwrap());
    let mut path = Some(directory.join("src"))
        .filter(|it| it.exists())
        .unwrap_or(directory);
    path.extend(segments);
    Some(path)
}

/// The paths by which a program can name the items of a public module.
fn paths(file: &Path, directory: &Path, module: &str) -> Vec<String> {
    let mut facts = Vec::new();
    let items = rust::items(&read(file)).into_iter();
    for fact in items.filter(|it| !HIDDEN.contains(&it.item.as_str())) {
        let path = format!("{module}::{}", fact.item);
        if fact.text.starts_with("pub mod ") {
            let inner = directory.join(&fact.item);
            facts.extend(paths(&inner.with_extension("rs"), &inner, &path));
        } else if fact.text.starts_with("pub ") {
            facts.push(path);
        }
    }
    facts
}

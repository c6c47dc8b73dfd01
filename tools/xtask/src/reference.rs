// SPDX-License-Identifier: GPL-2.0-only
//! Generates `docs/reference` from the manual pages, so that they can be read without `man`.

mod markdown;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::Context;
use anyhow::Result;

use crate::manpages::PAGES;
use crate::paths::Layout;

const DIRECTORY: &str = "docs/reference";

/// The pages that describe no program.
const OTHERS: [&str; 2] = ["cmand/man/conclave.7", "cmand/man/cluster.toml.5"];

/// The text of each generated page, by its path in the workspace.
fn pages(workspace: &Path) -> Result<BTreeMap<String, String>> {
    let mut pages = BTreeMap::new();
    for source in PAGES.map(|(_, page)| page).into_iter().chain(OTHERS) {
        let roff = fs::read_to_string(workspace.join(source)).context(source)?;
        let name = Path::new(source).file_stem().context(source)?.display();
        let head = format!("<!-- `cargo xtask reference` generates this page from {source}. -->\n");
        let text = markdown::convert(&roff).context(source)?;
        pages.insert(format!("{DIRECTORY}/{name}.md"), head + &text);
    }
    Ok(pages)
}

/// Writes all pages.
pub(crate) fn write(layout: &Layout) -> Result<()> {
    let workspace = layout.workspace();
    fs::create_dir_all(workspace.join(DIRECTORY)).context(DIRECTORY)?;
    for (path, text) in pages(workspace)? {
        fs::write(workspace.join(&path), text).context(path)?;
    }
    Ok(())
}

/// The pages that differ from their sources.
pub(crate) fn violations(layout: &Layout) -> Result<Vec<String>> {
    let workspace = layout.workspace();
    let mut pages = pages(workspace)?;
    pages.retain(|path, text| fs::read_to_string(workspace.join(path)).ok().as_ref() != Some(text));
    let describe = |path: String| format!("{path} is out of date; run `cargo xtask reference`");
    Ok(pages.into_keys().map(describe).collect())
}

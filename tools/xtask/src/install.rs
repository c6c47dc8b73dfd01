// SPDX-License-Identifier: GPL-2.0-only
//! `cargo xtask install`: everything a node has of us, at the places of a Debian system.
//!
//! The one list of what is shipped; packages are made of what it installs. Rule: what can be asked
//! of a program is asked (completions), and what another module knows is not repeated (pages,
//! series of kernels).

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Context;
use anyhow::Result;

use crate::apt;
use crate::image::cargo;
use crate::kmod;
use crate::manpages::PAGES;
use crate::paths::Layout;
use crate::run;
use crate::sizes;

/// Files as they are in the tree, and their places.
const FILES: [(&str, &str); 12] = [
    (
        "cmand/man/cluster.toml.5",
        "usr/share/man/man5/cluster.toml.5",
    ),
    (
        "cmand/systemd/cmand.service",
        "usr/lib/systemd/system/cmand.service",
    ),
    (
        "fenced/systemd/fenced.service",
        "usr/lib/systemd/system/fenced.service",
    ),
    (
        "dlm_controld/systemd/dlm_controld.service",
        "usr/lib/systemd/system/dlm_controld.service",
    ),
    (
        "tools/packaging/etc/conclave.rules",
        "usr/lib/udev/rules.d/51-conclave.rules",
    ),
    (
        "tools/packaging/etc/modules-load.conf",
        "usr/lib/modules-load.d/conclave.conf",
    ),
    (
        "tools/packaging/etc/needrestart.conf",
        "etc/needrestart/conf.d/conclave.conf",
    ),
    (
        "tools/packaging/etc/cluster.toml",
        "usr/share/doc/conclave/examples/cluster.toml",
    ),
    ("kmod/uapi/dlm.yaml", "usr/share/conclave/dlm.yaml"),
    ("README.md", "usr/share/doc/conclave/README.md"),
    ("ARCHITECTURE.md", "usr/share/doc/conclave/ARCHITECTURE.md"),
    ("tests/hazards.md", "usr/share/doc/conclave/hazards.md"),
];

/// Directories whose files are all installed, and where to.
const DIRECTORIES: [(&str, &str); 2] = [
    ("docs", "usr/share/doc/conclave"),
    ("tools/schemas", "usr/share/conclave/schemas"),
];

/// Shells that programs write completions for, and where each looks; `@` is the program.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "usr/share/bash-completion/completions/@"),
    ("zsh", "usr/share/zsh/vendor-completions/_@"),
    ("fish", "usr/share/fish/vendor_completions.d/@.fish"),
];

/// Programs that write completions: those that people type.
const TOOLS: [&str; 3] = ["cman_tool", "dlm_tool", "fence_tool"];

/// The script that DKMS builds the module with, beside its sources.
const TREE_SCRIPT: &str = "tools/xtask/kernel/tree.sh";

/// Builds the programs and installs all below `destdir`. `version` names the directory of the
/// module's sources.
pub(crate) fn install(layout: &Layout, destdir: &Path, version: &str) -> Result<()> {
    let release = programs(layout)?;
    let from = layout.workspace();
    for (program, page) in PAGES {
        let place = destdir.join("usr/sbin").join(program);
        put(&release.join(program), &place, 0o755)?;
        let name = Path::new(page)
            .file_name()
            .context("a page without a name")?;
        put(
            &from.join(page),
            &destdir.join("usr/share/man/man8").join(name),
            0o644,
        )?;
    }
    for (source, place) in FILES {
        put(&from.join(source), &destdir.join(place), 0o644)?;
    }
    for (source, place) in DIRECTORIES {
        let source = from.join(source);
        let entries =
            fs::read_dir(&source).with_context(|| format!("reading {}", source.display()))?;
        for entry in entries {
            let entry = entry?;
            put(
                &entry.path(),
                &destdir.join(place).join(entry.file_name()),
                0o644,
            )?;
        }
    }
    completions(&release, destdir)?;
    module_sources(
        layout,
        &destdir
            .join("usr/src")
            .join(format!("conclave-dlm-{version}")),
        version,
    )
}

/// Builds the programs to install and returns their directory.
fn programs(layout: &Layout) -> Result<PathBuf> {
    let mut command = cargo(layout.workspace());
    command.args(["build", "--release"]);
    for (name, _) in PAGES {
        command.args(["--package", name, "--bin", name]);
    }
    run::visible("building the programs", &mut command)?;
    Ok(layout.target().join("release"))
}

fn completions(release: &Path, destdir: &Path) -> Result<()> {
    for tool in TOOLS {
        for (shell, place) in COMPLETIONS {
            let mut command = Command::new(release.join(tool));
            let text = run::output(
                "asking for completions",
                command.args(["completions", shell]),
            )?;
            write(&destdir.join(place.replace('@', tool)), &text)?;
        }
    }
    Ok(())
}

/// The directory that DKMS copies and builds in.
fn module_sources(layout: &Layout, place: &Path, version: &str) -> Result<()> {
    kmod::sync(&layout.workspace().join("kmod"), &place.join("kmod"))?;
    fs::remove_file(place.join("kmod").join(kmod::MANIFEST)).context("removing the manifest")?;
    sizes::write(&place.join("sizes"))?;
    put(
        &layout.workspace().join(TREE_SCRIPT),
        &place.join("tree.sh"),
        0o755,
    )?;
    let conf = layout.workspace().join("tools/packaging/dkms/dkms.conf");
    let conf = fs::read_to_string(&conf).with_context(|| format!("reading {}", conf.display()))?;
    let conf = conf
        .replace("@VERSION@", version)
        .replace("@KERNELS@", &apt::series_pattern());
    write(&place.join("dkms.conf"), &conf)
}

/// Writes a text, its directories made.
pub(crate) fn write(place: &Path, text: &str) -> Result<()> {
    make_parent(place)?;
    fs::write(place, text).with_context(|| format!("writing {}", place.display()))
}

/// Copies a file, its directories made and its permissions set.
pub(crate) fn put(from: &Path, place: &Path, mode: u32) -> Result<()> {
    make_parent(place)?;
    fs::copy(from, place)
        .with_context(|| format!("copying {} to {}", from.display(), place.display()))?;
    fs::set_permissions(place, fs::Permissions::from_mode(mode))
        .with_context(|| format!("setting the permissions of {}", place.display()))
}

fn make_parent(place: &Path) -> Result<()> {
    let parent = place.parent().context("a file without a directory")?;
    fs::create_dir_all(parent).with_context(|| format!("creating {}", parent.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everything_shipped_exists_and_every_unit_finds_its_program() {
        let layout = Layout::find();
        let sources = FILES.iter().map(|(source, _)| *source);
        let sources = sources.chain(PAGES.iter().map(|(_, page)| *page));
        for source in sources.chain(DIRECTORIES.iter().map(|(source, _)| *source)) {
            assert!(layout.workspace().join(source).exists(), "{source}");
        }
        for (source, _) in FILES
            .iter()
            .filter(|(source, _)| source.ends_with(".service"))
        {
            let unit = fs::read_to_string(layout.workspace().join(source)).unwrap();
            let program = unit
                .lines()
                .find_map(|line| line.strip_prefix("ExecStart=/usr/sbin/"));
            assert!(
                PAGES.iter().any(|(name, _)| Some(*name) == program),
                "{source}: {program:?}"
            );
        }
    }
}

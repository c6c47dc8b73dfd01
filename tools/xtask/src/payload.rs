// SPDX-License-Identifier: GPL-2.0-only
//! The payload: our programs, module and test clients, as nodes mount them at `/opt/conclave`.
//!
//! Small and quick to make, so that a change of code is in a node seconds later. Rule: C clients
//! are compiled in the trixie root against the distribution's library, which is the point of them.

use std::fs;
use std::path::Path;
use std::path::PathBuf;
use std::time::Instant;

use anyhow::Context;
use anyhow::Result;

use crate::build;
use crate::build::Profile;
use crate::host;
use crate::kernel::Kernels;
use crate::kmod;
use crate::kmod::Kind;
use crate::paths::Layout;
use crate::paths::inside;
use crate::programs::PRODUCT;
use crate::programs::PROGRAMS;
use crate::released::Release;
use crate::run::Log;
use crate::setup::Prepared;
use crate::step::Turn;
use crate::step::seconds;

/// The only test client that the demo uses.
const DEMO_CLIENT: &str = "dlmtest.c";

/// The programs that have cargo features, and all of those.
const FEATURED: [&str; 4] = ["cmand", "fenced", "dlm_controld", "dlm_tool"];
const FEATURES: &str =
    "cmand/bpf,cmand/next-release,fenced/next-release,dlm_controld/next-release,dlm_tool/bpf";

/// Packs the image from what is in the directories beside it.
const PACK: &str = "cd /mnt; rm -f payload.part payload.old
    mkfs.erofs --quiet -T 0 --ignore-mtime --exclude-regex='^(payload[.]|runtime)' payload.part .
    mv payload.part payload.erofs";

/// Unpacks Debian's etcd into `$1`, unless it is there.
const FETCH_ETCD: &str = "[ ! -e $1 ] || exit 0; rm -rf $1.part; mkdir -p $1.part; cd $1.part
    apt-get -qq update; apt-get -qq download etcd-server
    dpkg-deb -x etcd-server_*.deb .; rm etcd-server_*.deb; mv $1.part $1";

/// Builds everything that goes in, and packs it if something changed. Without `module` the modules
/// for QEMU are what the last build made, or none.
pub(crate) fn build(
    layout: &Layout,
    prepared: &Prepared,
    profile: Profile,
    module: bool,
) -> Result<()> {
    if module {
        kmod::build_all(layout, prepared, Kind::X86, &["kmod", kmod::BENCH])?;
    }
    let programs = match profile {
        Profile::Dev | Profile::Trial | Profile::Checked => build::workspace(layout)?,
        Profile::Release => compile(layout, "")?,
    };
    pack(layout, prepared, &programs, None)
}

/// Packs the built programs and module with the one test client that the demo uses.
pub(crate) fn pack_for_demo(layout: &Layout, prepared: &Prepared, programs: &Path) -> Result<()> {
    pack(layout, prepared, programs, Some(DEMO_CLIENT))
}

fn pack(layout: &Layout, prepared: &Prepared, programs: &Path, client: Option<&str>) -> Result<()> {
    let _turn = Turn::take(layout, "payload")?;
    let begin = Instant::now();
    let kernels = Kernels {
        layout,
        rights: prepared.rights,
    };
    let log = Log::create(&layout.logs(), "payload")?;
    let to = layout.payload();
    let image = to.join("payload.erofs");
    // Without the image in place, an interrupted run is repeated from here.
    let unchanged = to.join("payload.old");
    let had_image = fs::rename(&image, &unchanged).is_ok();
    let mut is_changed = collect(programs, &to.join("bin"), &|name| PROGRAMS.contains(&name))?;
    let sources = layout.workspace().join("tools/conclave/examples");
    let is_example = |name: &str| sources.join(format!("{name}.rs")).exists();
    is_changed |= collect(
        &programs.join("examples"),
        &to.join("examples"),
        &is_example,
    )?;
    let modules = layout.kmod().join("x86");
    is_changed |= collect(&modules, &to.join("kmod"), &|name| name.ends_with(".ko"))?;
    let modules = layout.kmod().join("bench-x86");
    is_changed |= collect(&modules, &to.join("bench"), &|name| name.ends_with(".ko"))?;
    is_changed |= clients(&kernels, client, &log)?;
    if had_image && !is_changed {
        return fs::rename(&unchanged, &image).context("renaming the payload image");
    }
    kernels.shell_with(&to, "mkfs.erofs", PACK, &[], &log)?;
    eprintln!("payload: packed ({})", seconds(begin.elapsed()));
    Ok(())
}

/// Builds the programs with all their features, for the next [`build`] to pack beside the others.
pub(crate) fn add_featured(layout: &Layout) -> Result<()> {
    host::install_for_bpf(&Log::create(&layout.logs(), "bpf")?)?;
    add(layout, &compile(layout, FEATURES)?, "featured", &FEATURED)
}

/// Builds an earlier release, and adds its programs for the next [`build`] to pack.
pub(crate) fn add_release(layout: &Layout, prepared: &Prepared, release: &Release) -> Result<()> {
    let programs = release.build(layout, prepared)?;
    add(layout, &programs, &release.name(), release.programs)
}

/// Adds Debian's etcd, the peer of the bench `programs`, for the next [`build`] to pack.
pub(crate) fn add_etcd(layout: &Layout, prepared: &Prepared) -> Result<()> {
    let rights = prepared.rights;
    let kernels = Kernels { layout, rights };
    let place = format!("{}/etcd", inside::BUILD);
    let log = Log::create(&layout.logs(), "etcd")?;
    kernels.shell("downloading etcd", FETCH_ETCD, &[&place], &log)?;
    let programs = kernels.in_root(&place).join("usr/bin");
    add(layout, &programs, "peers", &["etcd"])
}

/// Adds all files of a directory with users of the library.
pub(crate) fn add_consumers(layout: &Layout, dir: &Path) -> Result<()> {
    let files = fs::read_dir(dir)?.filter_map(|it| it.ok()?.file_name().into_string().ok());
    let names = Vec::from_iter(files);
    add(
        layout,
        dir,
        "consumers",
        &Vec::from_iter(names.iter().map(String::as_str)),
    )
}

fn add(layout: &Layout, from: &Path, dir: &str, names: &[&str]) -> Result<()> {
    let to = layout.payload();
    let image = to.join("payload.erofs");
    if collect(from, &to.join(dir), &|name| names.contains(&name))? && image.exists() {
        fs::remove_file(&image).with_context(|| format!("removing {}", image.display()))?;
    }
    Ok(())
}

fn compile(layout: &Layout, features: &str) -> Result<PathBuf> {
    let packages = PRODUCT
        .iter()
        .chain(&["guest-programs"])
        .map(|name| ["--package", name]);
    let programs = packages
        .chain(PROGRAMS.map(|name| ["--bin", name]))
        .flatten();
    let selection = [
        "--features",
        features,
        "--package",
        "conclave",
        "--examples",
    ];
    let selection = selection.into_iter().chain(programs);
    build::targets(
        layout,
        Profile::Release,
        "the programs of the nodes",
        selection,
    )
}

/// Makes `to` hold the files of `from` that are `wanted`, and no others. True if it changed.
fn collect(from: &Path, to: &Path, wanted: &dyn Fn(&str) -> bool) -> Result<bool> {
    let names = |dir: &Path| -> Result<Vec<String>> {
        fs::create_dir_all(dir).with_context(|| format!("creating {}", dir.display()))?;
        let entries = fs::read_dir(dir).with_context(|| format!("reading {}", dir.display()))?;
        Ok(entries
            .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
            .filter(|name| wanted(name))
            .collect())
    };
    let source = names(from)?;
    let mut is_changed = false;
    for name in &source {
        is_changed |= kmod::update(&from.join(name), &to.join(name))?;
    }
    for name in names(to)?.iter().filter(|name| !source.contains(name)) {
        fs::remove_file(to.join(name)).with_context(|| format!("removing {name}"))?;
        is_changed = true;
    }
    Ok(is_changed)
}

/// Compiles `tests/clients/*.c`, each a program, inside the root, or `only` one of them. True if
/// one changed. A few files are added out of packages that the image cannot have. The libraries
/// that the programs need, for nodes that have no root image, go to `runtime/`, at their paths.
fn clients(kernels: &Kernels<'_>, only: Option<&str>, log: &Log) -> Result<bool> {
    let source = kernels.layout.workspace().join("tests/clients");
    let place = format!("{}/clients", inside::BUILD);
    let copy = kernels.in_root(&place);
    if source.is_dir() {
        kmod::sync(&source, &copy)?;
    }
    let script = include_str!("clients.sh");
    fs::create_dir_all(&copy).with_context(|| format!("creating {}", copy.display()))?;
    kernels.shell(
        "compiling the test clients",
        script,
        &[&place, only.unwrap_or("*.c")],
        log,
    )?;
    kmod::sync(
        &copy.join("runtime"),
        &kernels.layout.payload().join("runtime"),
    )?;
    collect(
        &copy.join("out"),
        &kernels.layout.payload().join("clients"),
        &|_| true,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn collection_follows_its_source() {
        let dir = std::env::temp_dir().join(format!("xtask-payload-{}", std::process::id()));
        let _ = fs::remove_dir_all(&dir);
        let (from, to) = (dir.join("from"), dir.join("to"));
        fs::create_dir_all(&from).unwrap();
        fs::write(from.join("a.ko"), "one").unwrap();
        fs::write(from.join("a.o"), "object").unwrap();
        let wanted = |name: &str| name.ends_with(".ko");
        assert!(collect(&from, &to, &wanted).unwrap());
        assert!(!collect(&from, &to, &wanted).unwrap());
        assert!(!to.join("a.o").exists());
        fs::rename(from.join("a.ko"), from.join("b.ko")).unwrap();
        assert!(collect(&from, &to, &wanted).unwrap());
        assert!(to.join("b.ko").exists() && !to.join("a.ko").exists());
        fs::remove_dir_all(dir).unwrap();
    }
}

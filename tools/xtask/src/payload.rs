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
use crate::install;
use crate::kernel::Kernels;
use crate::kernel::update;
use crate::kmod;
use crate::paths::Layout;
use crate::paths::inside;
use crate::programs::PROGRAMS;
use crate::run::Log;
use crate::setup::Prepared;
use crate::step::Turn;
use crate::step::seconds;

/// The only test client that the demo uses.
const DEMO_CLIENT: &str = "dlmtest.c";

/// The programs that can speak the protocols of a future release.
const FEATURED: [&str; 3] = ["cmand", "fenced", "dlm_controld"];

/// Packs the image from what is in the directories beside it.
const PACK: &str = "cd /mnt; rm -f payload.part
    mkfs.erofs --quiet -T 0 --ignore-mtime --exclude-regex='^(payload[.]|runtime)' payload.part .
    mv payload.part payload.erofs";

/// Packs the packages `$2` into `$1`, with the dependencies that the node's root at `/mnt` lacks.
const FETCH_PACKAGES: &str = "[ ! $1/root.erofs -nt /mnt/var/lib/dpkg/status ] || exit 0
    rm -rf $1; mkdir -p $1/partial; cd $1; apt-get -qq update
    apt-get -qq -o Dir::State::status=/mnt/var/lib/dpkg/status -o Dir::Cache::archives=$1 \
        install --download-only --no-install-recommends $2
    for package in *.deb; do dpkg-deb -x $package root; done
    rm -rf root/usr/share/doc root/usr/share/locale root/usr/share/man
    mkfs.erofs --quiet root.part root; rm -r root *.deb; mv root.part root.erofs";

/// Builds the programs of the packages and the test programs, and returns their directory. They are
/// two builds, so that no feature of a test program ends up in the packages.
pub(crate) fn compile(layout: &Layout) -> Result<PathBuf> {
    install::packaged_programs(layout)?;
    let selection =
        "-p guest-programs -p nemesis -p differential -p conclave --bins --examples".split(' ');
    build::targets(layout, Profile::Release, "the test programs", selection)
}

/// Packs these built programs, the test clients, and the modules that were last built for QEMU.
pub(crate) fn build(layout: &Layout, prepared: &Prepared, programs: &Path) -> Result<()> {
    pack(layout, prepared, programs, None)
}

/// Packs the built programs and module with the one test client that the demo uses.
pub(crate) fn pack_for_demo(layout: &Layout, prepared: &Prepared, programs: &Path) -> Result<()> {
    pack(layout, prepared, programs, Some(DEMO_CLIENT))
}

fn pack(layout: &Layout, prepared: &Prepared, programs: &Path, client: Option<&str>) -> Result<()> {
    let sources = layout.workspace().join("tools/conclave/examples");
    let is_example = |name: &str| sources.join(format!("{name}.rs")).exists();
    let is_module = |name: &str| name.ends_with(".ko");
    let (to, modules) = (layout.payload(), layout.kmod());
    change(layout, prepared, |kernels, log| {
        Ok(
            collect(programs, &to.join("bin"), &|name| PROGRAMS.contains(&name))?
                | collect(
                    &programs.join("examples"),
                    &to.join("examples"),
                    &is_example,
                )?
                | collect(&modules.join("x86"), &to.join("kmod"), &is_module)?
                | collect(&modules.join("bench-x86"), &to.join("bench"), &is_module)?
                | clients(kernels, client, log)?,
        )
    })
}

/// Replaces the image atomically if `edit` has changed its files. Nodes can boot meanwhile.
fn change(
    layout: &Layout,
    prepared: &Prepared,
    edit: impl FnOnce(&Kernels<'_>, &Log) -> Result<bool>,
) -> Result<()> {
    let _turn = Turn::take(layout, "payload")?;
    let (begin, rights, to) = (Instant::now(), prepared.rights, layout.payload());
    let (kernels, log) = (
        Kernels { layout, rights },
        Log::create(&layout.own_logs(), "payload")?,
    );
    // An interrupted run leaves no stamp.
    let stamp = to.join("payload.stamp");
    let was_current = fs::remove_file(&stamp).is_ok();
    if edit(&kernels, &log)? || !was_current {
        kernels.shell_with(&to, "mkfs.erofs", PACK, &[], &log)?;
        eprintln!("payload: packed ({})", seconds(begin.elapsed()));
    }
    fs::write(&stamp, "").with_context(|| format!("writing {}", stamp.display()))
}

/// Builds and adds the daemons of a future release. Their profile keeps them out of the packages.
pub(crate) fn add_featured(layout: &Layout, prepared: &Prepared) -> Result<()> {
    let packages = FEATURED.into_iter().flat_map(|name| ["--package", name]);
    let selection = packages.chain(["--features=next-release"]);
    let programs = build::targets(layout, Profile::Checked, "the next release", selection)?;
    change(layout, prepared, |_, _| {
        collect(&programs, &layout.payload().join("featured"), &|name| {
            FEATURED.contains(&name)
        })
    })
}

/// Adds Debian packages that are too large for the image of every node, as `NAME/root.erofs`.
pub(crate) fn add_packages(
    layout: &Layout,
    prepared: &Prepared,
    name: &str,
    packages: &str,
) -> Result<()> {
    change(layout, prepared, |kernels, log| {
        let (place, root) = (
            format!("{}/{name}", inside::BUILD),
            layout.image().join("root"),
        );
        let what = format!("downloading {name}");
        kernels.shell_with(&root, &what, FETCH_PACKAGES, &[&place, packages], log)?;
        collect(
            &kernels.in_root(&place),
            &layout.payload().join(name),
            &|file| file == "root.erofs",
        )
    })
}

/// Adds all files of `from` as the directory `name`.
pub(crate) fn add(layout: &Layout, prepared: &Prepared, from: &Path, name: &str) -> Result<()> {
    change(layout, prepared, |_, _| {
        collect(from, &layout.payload().join(name), &|_| true)
    })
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
        is_changed |= update(&from.join(name), &to.join(name))?;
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

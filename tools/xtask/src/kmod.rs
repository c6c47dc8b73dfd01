// SPDX-License-Identifier: GPL-2.0-only
//! `cargo xtask kmod`: builds our modules against a prepared kernel tree.
//!
//! The sources are copied into the root, changed files only, so make builds what changed. Rule:
//! what is built is exactly what is in `kmod/`; a file removed there is removed in the copy.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::path::PathBuf;
use std::time::Instant;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;

use crate::kernel::Kernels;
use crate::kernel::TREE;
use crate::kernel::update;
use crate::paths::Layout;
use crate::paths::inside;
use crate::run::Log;
use crate::setup::Prepared;
use crate::step::Turn;
use crate::step::seconds;
use crate::uml::Flavour;

/// Directories below `kmod/` that belong to userspace.
pub(crate) const NOT_KERNEL: [&str; 3] = ["host", "client", "target"];

/// The sources of the module that measures lock managers.
pub(crate) const BENCH: &str = "qemu-test/bench";

/// File in the copy that lists what was copied.
pub(crate) const MANIFEST: &str = ".copied";

/// Symbolic link from a checkout's build directory to the checkout.
const OWNER: &str = ".owner";

/// For which kernel to build.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Debian's kernel for 64-bit PCs, which virtual machines run.
    X86,
    /// A User Mode Linux kernel.
    Uml(Flavour),
}

impl Kind {
    /// Name of the directories: `x86`, `uml`, `uml-kasan`, `uml-fast`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Kind::X86 => "x86",
            Kind::Uml(Flavour::Smp) => "uml",
            Kind::Uml(Flavour::Kasan) => "uml-kasan",
            Kind::Uml(Flavour::Fast) => "uml-fast",
        }
    }

    fn tree(self, release: &str, has_own_runtime: bool) -> String {
        match self {
            Kind::X86 if has_own_runtime => inside::headers(release),
            Kind::X86 => inside::kdir(release),
            Kind::Uml(flavour) => inside::uml(release, flavour.name()),
        }
    }

    /// The script that runs make, and what it is given: tree, sources, release and more.
    fn make(self) -> (&'static str, Option<String>) {
        match self {
            Kind::X86 => (TREE, None),
            // User Mode Linux compiles Rust position independent, and its module loader does not
            // know the relocations that accesses through the GOT would have.
            Kind::Uml(flavour) => {
                let flags = "KRUSTFLAGS=-Zdirect-access-external-data=yes";
                (MAKE_UML, Some(format!("{} {flags}", flavour.make_args())))
            }
        }
    }
}

/// Make for User Mode Linux, called as the script for Debian's kernel is.
const MAKE_UML: &str =
    "tree=$2 dir=$3; shift 4; make -C \"$tree\" M=\"$dir\" $* -j$(nproc) modules";

/// The target and options of a build.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    /// The kernel that the modules are built for.
    pub(crate) kind: Kind,
    /// Sources: `kmod/`, or another directory with a Kbuild.
    pub(crate) source: PathBuf,
    /// Run clippy in place of the compiler.
    pub(crate) clippy: bool,
}

/// Builds and copies the finished modules to `target/kmod/`.
pub(crate) fn build(layout: &Layout, prepared: &Prepared, request: &Request) -> Result<()> {
    if !request.source.join("Kbuild").exists() {
        bail!(
            "{} has no Kbuild; nothing to build",
            request.source.display()
        );
    }
    let name = build_name(request)?;
    let begin = Instant::now();
    let kernels = Kernels {
        layout,
        rights: prepared.rights,
    };
    let series = prepared.kernel.series;
    let is = |source: &str| request.source == layout.workspace().join(source);
    let has_own_runtime = !layout.is_rust_for_linux() && (is("kmod") || is(BENCH));
    if !has_own_runtime && !prepared.kernel.has_source {
        bail!("kernel {series} has no Rust-for-Linux build; choose another with --kernel");
    }
    let (all, variant) = (
        own_place(&kernels)?,
        if has_own_runtime { "-own" } else { "" },
    );
    let place = format!("{all}/{name}-{series}{variant}");
    let copy = kernels.in_root(&place);
    let _turn = Turn::take_in(&kernels.in_root(&all), &format!("{name}-{series}{variant}"))?;
    sync(&request.source, &copy)?;
    let log = Log::create(&layout.own_logs(), &name)?;
    let release = &prepared.kernel.release;
    let tree = request.kind.tree(release, has_own_runtime);
    let (script, more) = request.kind.make();
    let clippy = request.clippy.then_some("CLIPPY=1");
    let mut args = vec!["module", &tree, &place, release];
    args.extend(more.as_deref().into_iter().chain(clippy));
    let runtime = format!(
        "DLM_RUNTIME={all}/kmod-{}-{series}{variant}",
        request.kind.name()
    );
    match has_own_runtime {
        true => args.extend(["DLM_BUILD=own-runtime", "DLM_LINT=y", &runtime]),
        false => args.push("DLM_BUILD=rust-for-linux"),
    }
    let made = kernels.shell("make", script, &args, &log);
    if made.is_err() {
        print_words(&log.lines()?);
        bail!(
            "{} was not built; all output: {}",
            request.source.display(),
            log.path().display()
        );
    }
    let lines = log.lines()?;
    let is_warned = lines.iter().any(|line| line.contains("warning"));
    if is_warned {
        print_words(&lines);
    }
    // The own runtime chooses the mitigations itself, and only objtool notices a missing one.
    if is_warned && (request.clippy || has_own_runtime) {
        // Otherwise the next call would find nothing to do, and would not warn.
        prepared.rights.remove_tree(&copy)?;
        bail!("the build has warnings; see {}", log.path().display());
    }
    if request.clippy {
        eprintln!(
            "kmod: clippy has no complaints ({})",
            seconds(begin.elapsed())
        );
        return Ok(());
    }
    // Only the module itself goes where nodes get it from.
    let to = layout.kmod().join(if is("kmod") {
        request.kind.name()
    } else {
        &name
    });
    let modules = collect(&copy, &to)?;
    let what = modules.join(" ");
    eprintln!(
        "kmod: {} in {} ({})",
        what,
        to.display(),
        seconds(begin.elapsed())
    );
    Ok(())
}

/// Builds what nodes of this kind load: the module and the one that measures lock managers. Under
/// lockdep, a third with planted faults proves that the kernel would find such faults in ours.
pub(crate) fn build_for_nodes(layout: &Layout, prepared: &Prepared, kind: Kind) -> Result<()> {
    let mut sources = vec!["kmod", BENCH];
    sources.extend((kind == Kind::Uml(Flavour::Smp)).then_some("qemu-test/planted"));
    build_all(layout, prepared, kind, &sources)
}

/// Builds the modules of these directories of the workspace.
pub(crate) fn build_all(
    layout: &Layout,
    prepared: &Prepared,
    kind: Kind,
    sources: &[&str],
) -> Result<()> {
    for source in sources {
        let source = layout.workspace().join(source);
        build(
            layout,
            prepared,
            &Request {
                kind,
                source,
                clippy: false,
            },
        )?;
    }
    Ok(())
}

/// Prints the compiler's words, which are longer than the tail of a log that errors show.
fn print_words(lines: &[String]) {
    lines
        .iter()
        .filter(|line| !is_chatter(line))
        .for_each(|line| eprintln!("{line}"));
}

/// Whether a line is a message of make about itself.
fn is_chatter(line: &str) -> bool {
    ["make", "# ", "Skipping BTF"]
        .iter()
        .any(|begin| line.starts_with(begin))
        || line.starts_with("  ") && line[2..].starts_with(char::is_uppercase)
}

/// The directory of this checkout in the root, which other checkouts share. Removes the directories
/// of checkouts that no longer exist.
fn own_place(kernels: &Kernels<'_>) -> Result<String> {
    let own = format!("{}/{}", inside::BUILD, kernels.layout.tag());
    claim(&kernels.in_root(&own), kernels.layout.workspace())?;
    for dir in abandoned(&kernels.in_root(inside::BUILD))? {
        kernels.rights.remove_tree(&dir)?;
    }
    Ok(own)
}

/// Marks a build directory as that of a checkout. The mark is a symbolic link, which is created
/// atomically: a concurrent build never reads half of it.
fn claim(dir: &Path, checkout: &Path) -> Result<()> {
    fs::create_dir_all(dir).with_context(|| format!("creating {}", dir.display()))?;
    match std::os::unix::fs::symlink(checkout, dir.join(OWNER)) {
        Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => {
            Err(error).with_context(|| format!("writing into {}", dir.display()))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// The build directories in `all` whose checkout no longer exists.
fn abandoned(all: &Path) -> Result<Vec<PathBuf>> {
    let mut dirs = Vec::new();
    for entry in fs::read_dir(all).with_context(|| format!("reading {}", all.display()))? {
        let dir = entry?.path();
        if fs::read_link(dir.join(OWNER)).is_ok_and(|checkout| !checkout.exists()) {
            dirs.push(dir);
        }
    }
    Ok(dirs)
}

/// Name of the copy in the root and of the log. Clippy has a copy of its own, as its objects must
/// not be taken for compiled ones.
fn build_name(request: &Request) -> Result<String> {
    let source = request
        .source
        .file_name()
        .context("the sources need a directory name")?;
    let clippy = if request.clippy { "-clippy" } else { "" };
    Ok(format!(
        "{}-{}{clippy}",
        source.to_string_lossy(),
        request.kind.name()
    ))
}

/// Makes `copy` hold the sources, leaving files alone that are as they should be.
pub(crate) fn sync(source: &Path, copy: &Path) -> Result<()> {
    let mut files = BTreeSet::new();
    list(source, Path::new(""), &mut files)?;
    fs::create_dir_all(copy).with_context(|| format!("creating {}", copy.display()))?;
    let manifest = copy.join(MANIFEST);
    for gone in fs::read_to_string(&manifest).unwrap_or_default().lines() {
        let file = copy.join(gone);
        if !files.contains(Path::new(gone)) && file.exists() {
            fs::remove_file(&file).with_context(|| format!("removing {}", file.display()))?;
        }
    }
    for file in &files {
        update(&source.join(file), &copy.join(file))?;
    }
    let text: String = files
        .iter()
        .map(|file| format!("{}\n", file.display()))
        .collect();
    fs::write(&manifest, text).with_context(|| format!("writing {}", manifest.display()))
}

fn list(source: &Path, below: &Path, files: &mut BTreeSet<PathBuf>) -> Result<()> {
    let dir = source.join(below);
    for entry in fs::read_dir(&dir).with_context(|| format!("reading {}", dir.display()))? {
        let entry = entry?;
        let path = below.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            if !NOT_KERNEL.iter().any(|name| entry.file_name() == *name) {
                list(source, &path, files)?;
            }
        } else {
            files.insert(path);
        }
    }
    Ok(())
}

/// Makes `to` hold the modules that make listed, and no others; their names.
fn collect(copy: &Path, to: &Path) -> Result<Vec<String>> {
    let order = copy.join("modules.order");
    let order =
        fs::read_to_string(&order).with_context(|| format!("reading {}", order.display()))?;
    let mut names = Vec::new();
    for object in order.lines().map(Path::new) {
        let module = object.with_extension("ko");
        let name = module.file_name().context("a module without a name")?;
        update(&copy.join(name), &to.join(name))?;
        names.push(name.to_string_lossy().into_owned());
    }
    if names.is_empty() {
        bail!("make ended well but made no module; does the Kbuild have an obj-m line?");
    }
    for entry in fs::read_dir(to).with_context(|| format!("reading {}", to.display()))? {
        let entry = entry?;
        if !names.iter().any(|name| entry.file_name() == name.as_str()) {
            fs::remove_file(entry.path())
                .with_context(|| format!("removing {}", entry.path().display()))?;
        }
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn temp(name: &str) -> PathBuf {
        let dir = std::env::temp_dir().join(format!("xtask-{name}-{}", std::process::id()));
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&dir).unwrap();
        dir
    }

    #[test]
    fn copy_follows_the_sources_and_keeps_what_make_made() {
        let dir = temp("sync");
        let (source, copy) = (dir.join("kmod"), dir.join("copy"));
        fs::create_dir_all(source.join("ffi")).unwrap();
        fs::create_dir_all(source.join("host")).unwrap();
        for file in ["Kbuild", "ffi/a.rs", "ffi/b.rs", "host/lib.rs"] {
            fs::write(source.join(file), file).unwrap();
        }
        sync(&source, &copy).unwrap();
        assert_eq!(
            fs::read_to_string(copy.join("ffi/a.rs")).unwrap(),
            "ffi/a.rs"
        );
        assert!(!copy.join("host").exists());

        fs::write(copy.join("ffi/a.o"), "object").unwrap();
        let before = fs::metadata(copy.join("ffi/a.rs"))
            .unwrap()
            .modified()
            .unwrap();
        fs::remove_file(source.join("ffi/b.rs")).unwrap();
        fs::write(source.join("Kbuild"), "changed").unwrap();
        sync(&source, &copy).unwrap();
        assert_eq!(fs::read_to_string(copy.join("Kbuild")).unwrap(), "changed");
        assert!(!copy.join("ffi/b.rs").exists());
        assert!(copy.join("ffi/a.o").exists());
        assert_eq!(
            fs::metadata(copy.join("ffi/a.rs"))
                .unwrap()
                .modified()
                .unwrap(),
            before
        );
        fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn only_directories_of_removed_checkouts_are_abandoned_while_builds_start() {
        let all = temp("claim");
        claim(&all.join("old"), &all.join("removed")).unwrap();
        std::thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| {
                    for _ in 0..2000 {
                        claim(&all.join("own"), &all).unwrap();
                        assert_eq!(abandoned(&all).unwrap(), [all.join("old")]);
                    }
                });
            }
        });
        fs::remove_dir_all(all).unwrap();
    }

    #[test]
    fn words_of_the_compiler_are_no_chatter() {
        for line in [
            "make[1]: Entering",
            "  RUSTC [M] dlm_main.o",
            "  CC [M]  a.o",
        ] {
            assert!(is_chatter(line), "{line}");
        }
        for line in ["error[E0425]: x", "  --> dlm_main.rs:1:1", "   |", "", " é"] {
            assert!(!is_chatter(line), "{line}");
        }
    }

    #[test]
    fn build_without_a_module_is_an_error() {
        let dir = temp("collect");
        let (copy, out) = (dir.join("copy"), dir.join("out"));
        fs::create_dir_all(&copy).unwrap();
        fs::create_dir_all(&out).unwrap();
        fs::write(out.join("old.ko"), "module of a removed source").unwrap();
        fs::write(copy.join("modules.order"), "").unwrap();
        assert!(
            collect(&copy, &out)
                .unwrap_err()
                .to_string()
                .contains("obj-m")
        );
        fs::write(copy.join("modules.order"), "a.o\n").unwrap();
        assert!(collect(&copy, &out).is_err(), "listed but not made");
        fs::write(copy.join("a.ko"), "module").unwrap();
        assert_eq!(collect(&copy, &out).unwrap(), ["a.ko"]);
        assert!(out.join("a.ko").exists() && !out.join("old.ko").exists());
        fs::remove_dir_all(dir).unwrap();
    }
}

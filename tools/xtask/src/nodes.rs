// SPDX-License-Identifier: GPL-2.0-only
//! The commands that boot nodes: `vm`, `demo`, `bench` and `oracle`.
//!
//! Each builds what its nodes need and then hands over to the runner, the crate `qemu-test`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;
use anyhow::ensure;

use crate::arm64::Cross;
use crate::build;
use crate::build::Profile;
use crate::consumers;
use crate::deb;
use crate::kmod;
use crate::kmod::Kind;
use crate::paths::Layout;
use crate::payload;
use crate::released::RELEASES;
use crate::run;
use crate::setup;
use crate::setup::Prepared;
use crate::stable;

/// The package and the program of the runner.
const RUNNER: &str = "qemu-test";

/// The scenarios that install the Debian packages, or boot Debian 13's kernel whichever is chosen.
const WITH_PACKAGES: [&str; 5] = [
    "guide",
    "linux-6.1",
    "linux-6.12",
    "migration",
    "ocfs2-6.12",
];

/// The built runner.
#[derive(Debug)]
pub(crate) struct Runner {
    program: PathBuf,
}

impl Runner {
    /// The runner that the last build in the dev profile made.
    pub(crate) fn of_workspace(layout: &Layout) -> Runner {
        Runner {
            program: Profile::Dev.dir(layout).join(RUNNER),
        }
    }

    fn build(layout: &Layout) -> Result<Runner> {
        build::programs(layout, Profile::Dev, &[RUNNER])?;
        Ok(Runner::of_workspace(layout))
    }

    /// One of the runner's commands.
    pub(crate) fn command(&self, name: &str) -> Command {
        let mut command = Command::new(&self.program);
        command.arg(name);
        command
    }

    /// The names of the scenarios that these arguments of `vm list` select.
    pub(crate) fn scenarios(&self, selection: &[&str]) -> Result<Vec<String>> {
        Ok(first_words(&self.list(selection)?))
    }

    /// These scenarios as cases on QEMU. Those that cannot run there are reported and left out.
    pub(crate) fn on_qemu(&self, names: &[String]) -> Result<Vec<String>> {
        let mut cases = Vec::new();
        for mut words in self.list(&[])?.lines().map(str::split_whitespace) {
            let name = words
                .next()
                .filter(|name| names.iter().any(|it| it == name));
            match name.zip(words.next()) {
                Some((name, kinds)) if kinds.contains("qemu") => cases.push(format!("{name}@qemu")),
                Some((name, _)) => eprintln!("not run: {name} needs User Mode Linux"),
                None => {}
            }
        }
        Ok(cases)
    }

    /// The names of all benches.
    pub(crate) fn benches(&self) -> Result<Vec<String>> {
        let list = run::output("listing the benches", self.command("bench").arg("--list"))?;
        Ok(first_words(&list))
    }

    fn list(&self, selection: &[&str]) -> Result<String> {
        let mut command = self.command("vm");
        run::output("listing the scenarios", command.arg("list").args(selection))
    }
}

fn first_words(list: &str) -> Vec<String> {
    let names = list.lines().filter_map(|line| line.split(' ').next());
    names.map(str::to_owned).collect()
}

/// What nodes need beside Debian's kernel, the node image and the payload.
#[derive(Debug, Default)]
pub(crate) struct Needs {
    /// User Mode Linux with lockdep.
    pub(crate) uml: bool,
    /// User Mode Linux with KASAN.
    pub(crate) kasan: bool,
    /// User Mode Linux without debugging, for benches.
    pub(crate) fast: bool,
    /// No QEMU node loads a module of ours.
    pub(crate) is_uml_only: bool,
    /// Debian's etcd, for the bench `programs`.
    pub(crate) etcd: bool,
    /// The programs of the default tier's build instead of release programs.
    pub(crate) is_tolerant: bool,
    /// The scenarios that will run; a few need programs of their own.
    pub(crate) scenarios: Vec<String>,
}

impl Needs {
    /// Runs the setup, and then builds.
    fn prepare(&self, layout: &Layout) -> Result<()> {
        self.build(layout, &self.set_up(layout)?)
    }

    fn set_up(&self, layout: &Layout) -> Result<Prepared> {
        let options = setup::Options {
            image: true,
            uml: self.uml,
            kasan: self.kasan,
            fast: self.fast,
            refresh: false,
        };
        setup::run(layout, options)
    }

    /// Builds the modules and the payload.
    pub(crate) fn build(&self, layout: &Layout, prepared: &Prepared) -> Result<()> {
        let runs = |name: &str| self.scenarios.iter().any(|scenario| scenario == name);
        ensure!(
            prepared.kernel.has_source || !(self.uml || self.kasan || self.fast),
            "kernel {} has no User Mode Linux; use NAME@qemu for a scenario, the bench \
             `instructions`, or --kind qemu for the oracle",
            prepared.kernel.series
        );
        if self.uml {
            let sources: &[&str] = if self.is_uml_only { &[] } else { &["kmod"] };
            // Each build is one rustc, which uses one processor.
            std::thread::scope(|scope| {
                let stock = scope.spawn(|| kmod::build_all(layout, prepared, Kind::X86, sources));
                kmod::build_for_uml(layout, prepared)?;
                stock.join().expect("a build does not panic")
            })?;
        }
        if self.kasan {
            kmod::build_for_kasan(layout, prepared)?;
        }
        if self.fast {
            kmod::build_for_figures(layout, prepared)?;
        }
        if self.etcd {
            payload::add_etcd(layout, prepared)?;
        }
        if runs("bpf") || runs("next-protocol") {
            payload::add_featured(layout)?;
        }
        if runs("consumers") {
            payload::add_consumers(layout, &consumers::build(layout)?)?;
        }
        for release in RELEASES.iter().filter(|release| runs(release.scenario)) {
            payload::add_release(layout, prepared, release)?;
        }
        if runs("linux-6.1") {
            setup::add_stable(layout, prepared, stable::BOOKWORM)?;
        }
        if WITH_PACKAGES.into_iter().any(runs) {
            let stock = layout.for_stock();
            deb::build(&stock, &Needs::default().set_up(&stock)?)?;
        }
        if runs("arm64") {
            let stock = layout.for_stock();
            Cross::prepare(&stock, &Needs::default().set_up(&stock)?)?.build_node()?;
        }
        setup::select(layout, prepared)?;
        let profile = if self.is_tolerant {
            Profile::Dev
        } else {
            Profile::Release
        };
        payload::build(layout, prepared, profile, !self.is_uml_only)
    }
}

/// `cargo xtask vm`.
pub(crate) fn vm(layout: &Layout, args: &[OsString]) -> Result<()> {
    let args: Vec<&str> = args.iter().filter_map(|arg| arg.to_str()).collect();
    let verb = args.first().copied().unwrap_or_default();
    let boots =
        matches!(verb, "run" | "up") && !args.iter().any(|arg| matches!(*arg, "--help" | "-h"));
    let runner = Runner::build(layout)?;
    if boots {
        let list = runner.list(&[])?;
        let mut scenarios = runner.scenarios(&[])?;
        if !args.contains(&"--long") {
            scenarios.retain(|name| args.iter().any(|arg| arg.split('@').next() == Some(name)));
        }
        if verb == "run" && scenarios.is_empty() {
            scenarios = runner.scenarios(&["--tier", "full"])?;
        }
        let uml = needs_uml(&list, &args);
        // The modules of earlier releases are built for User Mode Linux.
        scenarios.retain(|name| uml || RELEASES.iter().all(|release| release.scenario != name));
        let needs = Needs {
            uml,
            kasan: needs_kasan(&args),
            fast: false,
            is_uml_only: false,
            etcd: false,
            is_tolerant: args.contains(&"--tolerant"),
            scenarios,
        };
        needs.prepare(layout)?;
    }
    run::become_command("vm", runner.command("vm").args(args))
}

/// `cargo xtask demo`: builds only what the main job uses, in one unoptimized build.
pub(crate) fn demo(layout: &Layout, shell: bool) -> Result<()> {
    let options = setup::Options {
        image: true,
        ..setup::Options::default()
    };
    let prepared = setup::run(layout, options)?;
    let names = [crate::programs::PRODUCT, &[RUNNER]].concat();
    let programs = build::programs(layout, Profile::Dev, &names)?;
    kmod::build_all(layout, &prepared, Kind::X86, &["kmod"])?;
    payload::pack_for_demo(layout, &prepared, &programs)?;
    let mut command = Runner::of_workspace(layout).command("demo");
    run::become_command("demo", command.args(shell.then_some("--shell")))
}

/// `cargo xtask bench`. Quick benches run on the kernel of the scenarios.
pub(crate) fn bench(layout: &Layout, args: &[OsString]) -> Result<()> {
    let has = |words: &[&str]| args.iter().any(|arg| words.iter().any(|word| arg == word));
    if !has(&["--help", "-h", "--list"]) {
        let boots = !needs_no_uml(args);
        let needs = Needs {
            uml: boots && has(&["--quick"]),
            fast: boots && !has(&["--quick", "--profile"]),
            etcd: !has(&["--profile"]) && (has(&["programs"]) || bench_names(args).count() == 0),
            ..Needs::default()
        };
        needs.prepare(layout)?;
    }
    run::become_command("bench", Runner::build(layout)?.command("bench").args(args))
}

/// `cargo xtask oracle`.
pub(crate) fn oracle(layout: &Layout, args: &[OsString]) -> Result<()> {
    if !args.iter().any(|arg| arg == "--help" || arg == "-h") {
        let needs = Needs {
            uml: !args.iter().any(|arg| arg == "qemu" || arg == "--kind=qemu"),
            ..Needs::default()
        };
        needs.prepare(layout)?;
    }
    run::become_command(
        "oracle",
        Runner::build(layout)?.command("oracle").args(args),
    )
}

fn bench_names(args: &[OsString]) -> impl Iterator<Item = &str> {
    let is_name = |arg: &&str| arg.starts_with(|first: char| first.is_ascii_alphabetic());
    args.iter().filter_map(|arg| arg.to_str()).filter(is_name)
}

/// Whether only benches are named that need no User Mode Linux.
fn needs_no_uml(args: &[OsString]) -> bool {
    let mut names = bench_names(args);
    let is_without = |name| matches!(name, "cluster" | "cpg" | "instructions" | "witness");
    names.next().is_some_and(is_without) && names.all(is_without)
}

/// Whether a command of the runner boots User Mode Linux. `list` is what its `vm list` prints: a
/// scenario a line, its name, then the kinds of node it can run on, the default first.
fn needs_uml(list: &str, args: &[&str]) -> bool {
    let default_is_uml = |name: &str| {
        list.lines()
            .map(str::split_whitespace)
            .find_map(|mut words| (words.next() == Some(name)).then(|| words.next())?)
            .is_some_and(|kinds| kinds.starts_with("uml"))
    };
    let is_name = |arg: &str| {
        arg.contains('@')
            || list
                .lines()
                .any(|line| line.split_whitespace().next() == Some(arg))
    };
    let mut names = args.iter().filter(|arg| is_name(arg)).peekable();
    if args.first() == Some(&"up") || args.contains(&"--kind") || args.contains(&"--kind=qemu") {
        return args.iter().any(|arg| *arg == "uml" || *arg == "--kind=uml");
    }
    // Without names, all scenarios run on all kinds.
    names.peek().is_none()
        || args.contains(&"--long")
        || names.any(|name| name.ends_with("@uml") || default_is_uml(name))
}

/// Whether a command of the runner boots User Mode Linux with KASAN.
fn needs_kasan(args: &[&str]) -> bool {
    let is_asked = |arg: &&str| matches!(*arg, "kasan" | "--kind=kasan" | "--long");
    args.iter()
        .any(|arg| is_asked(arg) || arg.ends_with("@kasan"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bench_on_this_host_needs_no_machines() {
        let needs_none = |args: &[&str]| {
            let args: Vec<OsString> = args.iter().map(OsString::from).collect();
            needs_no_uml(&args)
        };
        assert!(needs_none(&["cluster"]) && needs_none(&["--samples", "1", "cluster"]));
        assert!(!needs_none(&[]) && !needs_none(&["cluster", "local"]));
        assert!(!needs_none(&["--quick"]));
    }

    #[test]
    fn uml_is_prepared_only_for_those_who_boot_it() {
        let list = "boot   uml,qemu  three nodes boot\nmain-job qemu  the story\n";
        for args in [
            &["run"][..],
            &["run", "boot"],
            &["run", "--repeat", "2"],
            &["run", "main-job", "boot@uml"],
        ] {
            assert!(needs_uml(list, args), "{args:?}");
        }
        assert!(needs_uml(list, &["up", "--kind", "uml"]));
        for args in [
            &["run", "main-job"][..],
            &["run", "boot@qemu"],
            &["up", "--nodes", "3"],
        ] {
            assert!(!needs_uml(list, args), "{args:?}");
        }
        assert!(!needs_uml(list, &["run", "--kind", "qemu"]));
        assert!(needs_kasan(&["run", "load@kasan"]) && needs_kasan(&["run", "--long"]));
        assert!(!needs_kasan(&["run", "load"]) && !needs_uml(list, &["run", "boot@kasan"]));
    }
}

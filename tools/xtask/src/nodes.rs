// SPDX-License-Identifier: GPL-2.0-only
//! The commands that boot nodes: `vm`, `demo`, `bench` and `oracle`.
//!
//! Each builds what its nodes need and then hands over to the runner, the crate `qemu-test`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;
use anyhow::ensure;

use crate::build;
use crate::build::Profile;
use crate::extras;
use crate::kmod;
use crate::kmod::Kind;
use crate::paths::Layout;
use crate::payload;
use crate::released;
use crate::run;
use crate::setup;
use crate::uml::Flavour;

/// The package and the program of the runner.
const RUNNER: &str = "qemu-test";

/// The built runner.
#[derive(Debug)]
pub(crate) struct Runner {
    program: PathBuf,
    variant: PathBuf,
}

impl Runner {
    /// The runner that the last build in the dev profile made.
    pub(crate) fn of_workspace(layout: &Layout) -> Runner {
        Runner {
            program: Profile::Dev.dir(layout).join(RUNNER),
            variant: layout.variant(),
        }
    }

    fn build(layout: &Layout) -> Result<Runner> {
        build::programs(layout, Profile::Dev, &[RUNNER])?;
        Ok(Runner::of_workspace(layout))
    }

    /// One of the runner's commands.
    pub(crate) fn command(&self, name: &str) -> Command {
        let mut command = Command::new(&self.program);
        command.arg(name).env("CONCLAVE_VARIANT", &self.variant);
        command
    }

    /// The names of the scenarios that these arguments of `vm list` select.
    fn scenarios(&self, selection: &[&str]) -> Result<Vec<String>> {
        Ok(first_words(&self.list(selection)?))
    }

    /// The names of all benches.
    pub(crate) fn benches(&self) -> Result<Vec<String>> {
        let list = run::output("listing the benches", self.command("bench").arg("--list"))?;
        Ok(first_words(&list))
    }

    /// The output of `vm list` with these arguments.
    pub(crate) fn list(&self, selection: &[&str]) -> Result<String> {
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
struct Needs {
    /// User Mode Linux with lockdep.
    uml: bool,
    /// User Mode Linux with KASAN.
    kasan: bool,
    /// User Mode Linux without debugging, for benches.
    fast: bool,
    /// The programs of the default tier's build instead of release programs.
    is_tolerant: bool,
    /// Each after those that it needs.
    extras: Vec<String>,
}

impl Needs {
    /// Runs the setup, and builds the modules and the payload.
    fn prepare(&self, layout: &Layout) -> Result<()> {
        let options = setup::Options {
            image: true,
            uml: self.uml,
            kasan: self.kasan,
            fast: self.fast,
            refresh: false,
        };
        let prepared = &setup::run(layout, options)?;
        ensure!(
            prepared.kernel.has_source || !(self.uml || self.kasan || self.fast),
            "kernel {} has no User Mode Linux; use NAME@qemu for a scenario, the bench \
             `instructions`, or --kind qemu for the oracle",
            prepared.kernel.series
        );
        let kinds = [
            Some(Kind::X86),
            self.uml.then_some(Kind::Uml(Flavour::Smp)),
            self.kasan.then_some(Kind::Uml(Flavour::Kasan)),
            self.fast.then_some(Kind::Uml(Flavour::Fast)),
        ];
        // Each build is one rustc, which uses one processor.
        std::thread::scope(|scope| {
            let start = |kind| scope.spawn(move || kmod::build_for_nodes(layout, prepared, kind));
            let mut builds = kinds.map(|kind| kind.map(start)).into_iter().flatten();
            builds.try_for_each(|build| build.join().expect("a build does not panic"))
        })?;
        let programs = match self.is_tolerant {
            true => build::workspace(layout)?,
            false => payload::compile(layout)?,
        };
        payload::build(layout, prepared, &programs)?;
        self.extras
            .iter()
            .try_for_each(|name| extras::build(layout, name))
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
        // The module of the last release is built for User Mode Linux.
        scenarios.retain(|name| uml || !released::SCENARIOS.contains(&name.as_str()));
        let needs = Needs {
            uml,
            kasan: needs_kasan(&args),
            fast: args.contains(&"fast") || args.contains(&"--kind=fast"),
            // Only the programs of the packages have BPF.
            is_tolerant: args.contains(&"--tolerant") && !scenarios.iter().any(|it| it == "bpf"),
            extras: extras::of_all(&scenarios),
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

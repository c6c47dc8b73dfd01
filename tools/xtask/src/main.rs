// SPDX-License-Identifier: GPL-2.0-only
//! `cargo xtask`: the developer's commands.
//!
//! Each command is implemented in the module of its name; this file only reads the command line and
//! prints the error. Nothing depends on this crate, and it links nothing of ours: it must build
//! while everything else does not.
#![expect(
    clippy::print_stdout,
    reason = "a command line tool answers on standard output"
)]

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Parser;
use clap::Subcommand;

use crate::paths::Layout;

mod agents;
mod apt;
mod deb;
mod fuzz;
mod hazards;
mod host;
mod image;
mod install;
mod kernel;
mod kmod;
mod manpages;
mod paths;
mod payload;
mod root;
mod rules;
mod run;
mod schemas;
mod setup;
mod sizes;
mod source;
mod step;
mod storeys;
mod uml;
mod verify;

/// Prepare, build, test and show Conclave.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Prepare this machine: packages, toolchain root, kernel tree, node image.
    Setup {
        /// Ask the archive again for the newest kernel.
        #[arg(long)]
        refresh: bool,
        /// Build the User Mode Linux kernel too; other commands do when they first need it.
        #[arg(long)]
        uml: bool,
        /// Build the User Mode Linux kernel with KASAN too.
        #[arg(long)]
        kasan: bool,
        /// Build the User Mode Linux kernel for figures too.
        #[arg(long)]
        fast: bool,
    },
    /// Build dlm.ko for Debian's kernel, or for User Mode Linux.
    Kmod {
        /// For User Mode Linux.
        #[arg(long)]
        uml: bool,
        /// For User Mode Linux with KASAN.
        #[arg(long, conflicts_with = "uml")]
        kasan: bool,
        /// For the User Mode Linux that figures are taken on.
        #[arg(long, conflicts_with_all = ["uml", "kasan"])]
        fast: bool,
        /// Run clippy in place of the compiler.
        #[arg(long)]
        clippy: bool,
        /// Another directory with a Kbuild, in place of kmod/.
        #[arg(long, value_name = "DIR")]
        source: Option<PathBuf>,
    },
    /// Build programs, module and test clients into the image nodes mount at /opt/conclave.
    Payload {
        /// Do not build the module; nodes get what the last build made, or none.
        #[arg(long)]
        without_module: bool,
    },
    /// Install what a node has of us below a directory, at the places of a Debian system.
    Install {
        /// The directory that stands for the root of the system
        #[arg(long, value_name = "DIR")]
        destdir: PathBuf,
    },
    /// Make Debian packages, in target/deb/out.
    Deb {
        /// Install, try and purge them in a root of their own, and follow docs/guide.md with them.
        #[arg(long)]
        test: bool,
        /// Have DKMS build the module from its package too; loads 400 MB, takes minutes.
        #[arg(long)]
        dkms: bool,
    },
    /// Check formatting, lints and the rules of the house; changes no file.
    Check {
        /// Only formatting and the rules, which takes seconds.
        #[arg(long)]
        quick: bool,
    },
    /// Run all checks and tests; the last line is "N passed, N failed".
    Test {
        /// Leave out what boots machines.
        #[arg(long)]
        quick: bool,
        /// Hours: more seeds and inputs, mistakes planted for the fuzzers, all scenarios on every
        /// kind of node.
        #[arg(long, conflicts_with = "quick")]
        long: bool,
    },
    /// Run the simulator: --seeds N, --seed S.
    #[command(disable_help_flag = true)]
    Sim {
        /// Arguments of the simulator.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<OsString>,
    },
    /// Throw inputs at everything that reads what others say: all targets, or those named.
    Fuzz {
        /// Targets (files of tests/fuzz/targets).
        names: Vec<String>,
        /// A million inputs each instead of fifty thousand.
        #[arg(long)]
        long: bool,
        /// Plant a mistake in each target, which must be found.
        #[arg(long)]
        planted: bool,
    },
    /// Show a cluster of three machines going through a node failure, from nothing.
    Demo {
        /// Leave the cluster up afterwards.
        #[arg(long)]
        shell: bool,
    },
    /// Measure our lock manager beside the distribution's: NAME..., --quick, --profile, --list.
    #[command(disable_help_flag = true)]
    Bench {
        /// Arguments of the runner.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<OsString>,
    },
    /// Compare our lock manager's answers with the distribution's: --seeds N, --seed S.
    #[command(disable_help_flag = true)]
    Oracle {
        /// Arguments of the runner.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<OsString>,
    },
    /// Ask every fence agent of Debian what it knows, and check what we read in that.
    Agents,
    /// Virtual machines: list, run NAME..., up --nodes N.
    #[command(disable_help_flag = true)]
    Vm {
        /// Arguments of the runner.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<OsString>,
    },
}

fn main() -> std::process::ExitCode {
    let cli = Cli::parse();
    match dispatch(cli.command) {
        Ok(()) => std::process::ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("cargo xtask: {error:#}");
            std::process::ExitCode::FAILURE
        }
    }
}

fn dispatch(command: Command) -> anyhow::Result<()> {
    let layout = Layout::find();
    match command {
        Command::Setup {
            refresh,
            uml,
            kasan,
            fast,
        } => {
            let options = setup::Options {
                refresh,
                image: true,
                uml,
                kasan,
                fast,
            };
            let ready = setup::run(&layout, options)?;
            eprintln!("setup: ready; kernel {}", ready.kernel.release);
            Ok(())
        }
        Command::Kmod {
            uml,
            kasan,
            fast,
            clippy,
            source,
        } => {
            let options = setup::Options {
                uml,
                kasan,
                fast,
                ..Default::default()
            };
            let prepared = setup::run(&layout, options)?;
            let kind = match (uml, kasan, fast) {
                (true, ..) => kmod::Kind::Uml(uml::Flavour::Smp),
                (_, true, _) => kmod::Kind::Uml(uml::Flavour::Kasan),
                (.., true) => kmod::Kind::Uml(uml::Flavour::Fast),
                (false, false, false) => kmod::Kind::X86,
            };
            let source = source.unwrap_or_else(|| layout.workspace().join("kmod"));
            kmod::build(
                &layout,
                &prepared,
                &kmod::Request {
                    kind,
                    source,
                    clippy,
                },
            )
        }
        Command::Payload { without_module } => {
            let prepared = setup::run(&layout, setup::Options::default())?;
            payload::build(&layout, &prepared, !without_module)
        }
        Command::Agents => {
            let prepared = setup::run(&layout, setup::Options::default())?;
            let mut command = agents::command(&layout, &prepared)?;
            run::visible("agents", &mut command)
        }
        Command::Install { destdir } => {
            install::install(&layout, &destdir, env!("CARGO_PKG_VERSION"))
        }
        Command::Deb { test, dkms } => {
            let prepared = setup::run(&layout, setup::Options::default())?;
            deb::build(&layout, &prepared)?;
            if test {
                deb::try_packages(&layout, &prepared)?;
                deb::follow_guide(&layout, &prepared)?;
            }
            if dkms {
                deb::try_dkms(&layout, &prepared)?;
            }
            Ok(())
        }
        Command::Check { quick } => verify::check(&layout, quick),
        Command::Test { quick, long } => {
            let extent = match (quick, long) {
                (true, _) => verify::Extent::Quick,
                (false, true) => verify::Extent::Long,
                (false, false) => verify::Extent::Whole,
            };
            verify::test(&layout, extent)
        }
        Command::Sim { args } => run::become_command("sim", &mut verify::sim(&layout, &args)),
        Command::Fuzz {
            names,
            long,
            planted,
        } => verify::fuzz(&layout, &names, long, planted),
        Command::Vm { args } => vm(&layout, &args),
        Command::Bench { args } => bench(&layout, &args),
        Command::Oracle { args } => oracle(&layout, &args),
        Command::Demo { shell } => demo(&layout, shell),
    }
}

/// Prepares what the machines are made of, if the verb starts any, and hands over to the runner.
fn vm(layout: &Layout, args: &[OsString]) -> anyhow::Result<()> {
    let args: Vec<&str> = args.iter().filter_map(|arg| arg.to_str()).collect();
    let verb = args.first().copied().unwrap_or_default();
    if matches!(verb, "run" | "up") && !args.iter().any(|arg| matches!(*arg, "--help" | "-h")) {
        let list = run::output(
            "listing the scenarios",
            verify::vm(layout).args(["vm", "list"]),
        )?;
        let runs = |name| {
            args.iter()
                .any(|arg| *arg == "--long" || arg.split('@').next() == Some(name))
        };
        if runs("bpf") || runs("upgrade") {
            payload::add_featured(layout)?;
        }
        if runs("guide") {
            deb::build(layout, &setup::run(layout, setup::Options::default())?)?;
        }
        prepare_nodes(layout, needs_uml(&list, &args), needs_kasan(&args))?;
    }
    run::become_command("vm", verify::vm(layout).arg("vm").args(args))
}

/// The main job as a story, from nothing.
fn demo(layout: &Layout, shell: bool) -> anyhow::Result<()> {
    prepare_nodes(layout, false, false)?;
    let mut command = verify::vm(layout);
    command.arg("demo").args(shell.then_some("--shell"));
    run::become_command("demo", &mut command)
}

/// Prepares what benches boot, unless nothing will be, and hands over to the runner. The quick ones
/// run on the kernel of the scenarios.
fn bench(layout: &Layout, args: &[OsString]) -> anyhow::Result<()> {
    let has = |words: &[&str]| args.iter().any(|arg| words.iter().any(|word| arg == word));
    if !has(&["--help", "-h", "--list"]) {
        if needs_no_machines(args) {
            prepare_nodes(layout, false, false)?;
        } else if has(&["--quick"]) {
            prepare_nodes(layout, true, false)?;
        } else {
            prepare_for_figures(layout, !has(&["--profile"]))?;
        }
    }
    run::become_command("bench", verify::vm(layout).arg("bench").args(args))
}

/// Whether only benches are named that run on this host itself.
fn needs_no_machines(args: &[OsString]) -> bool {
    let is_name = |arg: &&str| arg.starts_with(|first: char| first.is_ascii_alphabetic());
    let mut names = args.iter().filter_map(|arg| arg.to_str()).filter(is_name);
    names.next() == Some("cluster") && names.all(|name| name == "cluster")
}

/// Prepares the node that the distribution's lock manager runs on, and hands over to the runner.
fn oracle(layout: &Layout, args: &[OsString]) -> anyhow::Result<()> {
    if !args.iter().any(|arg| arg == "--help" || arg == "-h") {
        prepare_nodes(layout, true, false)?;
    }
    run::become_command("oracle", verify::vm(layout).arg("oracle").args(args))
}

fn prepare_for_figures(layout: &Layout, fast: bool) -> anyhow::Result<()> {
    let options = setup::Options {
        image: true,
        fast,
        ..Default::default()
    };
    let prepared = setup::run(layout, options)?;
    if fast {
        kmod::build_for_figures(layout, &prepared)?;
    }
    payload::build(layout, &prepared, true)
}

fn prepare_nodes(layout: &Layout, uml: bool, kasan: bool) -> anyhow::Result<()> {
    let options = setup::Options {
        image: true,
        uml,
        kasan,
        ..Default::default()
    };
    let prepared = setup::run(layout, options)?;
    if uml {
        kmod::build_for_uml(layout, &prepared)?;
    }
    if kasan {
        kmod::build_for_kasan(layout, &prepared)?;
    }
    payload::build(layout, &prepared, true)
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
    names.peek().is_none() || names.any(|name| name.ends_with("@uml") || default_is_uml(name))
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
    fn command_line_is_consistent() {
        use clap::CommandFactory;
        Cli::command().debug_assert();
    }

    #[test]
    fn a_bench_on_this_host_needs_no_machines() {
        let needs_none = |args: &[&str]| {
            let args: Vec<OsString> = args.iter().map(OsString::from).collect();
            needs_no_machines(&args)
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

// SPDX-License-Identifier: GPL-2.0-only
//! Builds the library as its users do: as a Python wheel, and for a crate that names a git URL.

mod released;

use std::fs;
use std::path::Path;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Context;
use anyhow::Result;

use crate::build;
use crate::host;
use crate::paths::Layout;
use crate::run;
use crate::run::Log;
use crate::step::Turn;

const BINDING: &str = "tools/conclave/python";
const PYTHON_TESTS: &str = "tools/conclave/python/tests/test_node.py";
const PYTHON_PAGE: &str = "docs/python.md";
const RUST_PAGE: &str = "docs/programming.md";

/// A virtual environment with the linter and the type checker.
struct Python<'a> {
    layout: &'a Layout,
    dir: PathBuf,
}

impl<'a> Python<'a> {
    fn prepare(layout: &'a Layout, log: &Log) -> Result<Self> {
        let dir = layout.target().join("python");
        let _turn = Turn::take_in(&layout.target(), "python")?;
        let python = Self { layout, dir };
        if !python.dir.join("bin/mypy").exists() {
            let mut venv = Command::new("python3");
            venv.args(["-m", "venv"]).arg(&python.dir);
            if log.run("venv", &mut venv).is_err() {
                host::install(&["python3-venv"], log)?;
                log.run("venv", &mut venv)?;
            }
            let install = "pip install --no-compile ruff==0.17.8 mypy==2.5.0";
            log.run("pip", &mut python.module(install))?;
        }
        Ok(python)
    }

    /// Runs a module with its arguments in the binding's directory.
    fn module(&self, words: &str) -> Command {
        let mut command = Command::new(self.dir.join("bin/python"));
        command.arg("-m").args(words.split(' '));
        command.current_dir(self.layout.workspace().join(BINDING));
        command.env("CARGO_TARGET_DIR", self.dir.join("target"));
        command.env("MYPY_CACHE_DIR", self.dir.join("mypy"));
        command
    }
}

/// Runs each program on a `conclave-local` of its own.
struct StandIn<'a> {
    python: &'a Python<'a>,
    /// The directory of `conclave-local` and its daemons.
    programs: &'a Path,
}

impl StandIn<'_> {
    /// The caller adds the program and its arguments.
    fn command(&self) -> Result<Command> {
        let inherited = std::env::var_os("PATH").unwrap_or_default();
        let mut path = vec![self.programs.to_owned()];
        path.extend(std::env::split_paths(&inherited));
        let mut command = Command::new(self.programs.join("conclave-local"));
        command.args(["run", "--deadlock-wait-ms", "500"]);
        command.env("PATH", std::env::join_paths(path)?);
        command.current_dir(&self.python.dir);
        Ok(command)
    }

    /// Runs the tests of a Python file.
    fn run_tests(&self, file: &Path) -> Result<()> {
        let mut command = self.command()?;
        command.arg(self.python.dir.join("bin/python"));
        run::visible("the Python tests", command.arg(file))
    }

    /// Runs the examples of a version of the manual's page on Python.
    fn run_examples(&self, page: &Path) -> Result<()> {
        let binding = self.python.layout.workspace().join(BINDING);
        let mut command = self.command()?;
        command.arg(self.python.dir.join("bin/python"));
        command.arg(binding.join("tests/run_examples.py"));
        run::visible("the Python examples", command.arg(page))
    }
}

/// Checks the Python and the Rust code of the binding, which is not a member of the workspace.
pub(crate) fn lint(layout: &Layout) -> Result<()> {
    let python = Python::prepare(layout, &Log::create(&layout.own_logs(), "python")?)?;
    for words in ["ruff check --no-cache", "mypy --strict conclave"] {
        run::visible(words, &mut python.module(words))?;
    }
    for words in ["fmt --check", "clippy --quiet --locked -- -D warnings"] {
        let mut cargo = build::cargo(&layout.workspace().join(BINDING));
        cargo.env("CARGO_TARGET_DIR", python.dir.join("target"));
        run::visible(words, cargo.args(words.split(' ')))?;
    }
    Ok(())
}

/// Returns a directory with the wheel, a wheel of pip, and the program `first-lock`.
pub(crate) fn build(layout: &Layout) -> Result<PathBuf> {
    eprintln!("build: the Python wheel, and a crate outside the checkout");
    let log = Log::create(&layout.own_logs(), "consumers")?;
    let python = Python::prepare(layout, &log)?;
    let out = python.dir.join("out");
    let _ = fs::remove_dir_all(&out);
    log.run("pip", python.module("pip wheel . pip -w").arg(&out))?;
    let install = "pip install --force-reinstall --no-index conclave-cluster --find-links";
    log.run("pip", python.module(install).arg(&out))?;
    let mut stubtest = python.module("mypy.stubtest conclave");
    run::visible("stubtest", stubtest.current_dir(&python.dir))?;
    build_rust_examples(layout, &log)?;
    fs::copy(
        rust_programs(layout).join("first-lock"),
        out.join("first-lock"),
    )?;
    Ok(out)
}

/// Builds the wheel into `out`, for every system whose C library is at least as new as RHEL 9's.
pub(crate) fn build_release_wheel(layout: &Layout, out: &Path) -> Result<()> {
    let log = Log::create(&layout.own_logs(), "wheel")?;
    let mut pip = Python::prepare(layout, &log)?.module("pip wheel . -w");
    pip.env("MATURIN_PEP517_ARGS", "--compatibility manylinux_2_34");
    log.run("building the wheel", pip.arg(out))
}

/// Runs today's tests and examples, and the last release's examples, on the stand-in. It needs
/// [`build`].
pub(crate) fn test(layout: &Layout, programs: &Path) -> Result<()> {
    let log = Log::create(&layout.own_logs(), "python")?;
    let python = Python::prepare(layout, &log)?;
    log.run("pip", &mut python.module("pip install gevent==26.9.0"))?;
    let stand_in = StandIn {
        python: &python,
        programs,
    };
    stand_in.run_tests(&layout.workspace().join(PYTHON_TESTS))?;
    stand_in.run_examples(&layout.workspace().join(PYTHON_PAGE))?;
    released::test(layout, &stand_in, &rust_programs(layout))
}

fn first_rust_example(page: &str) -> Result<String> {
    let block = page.split("```").find(|block| block.starts_with("rust"));
    let (_, source) = block
        .and_then(|block| block.split_once('\n'))
        .context("no Rust example")?;
    Ok(source.to_owned())
}

/// The directory into which [`build_rust_examples`] builds.
fn rust_programs(layout: &Layout) -> PathBuf {
    layout.target().join("first-lock/debug")
}

/// Builds the first program of today's manual, and of the last release's, against the last commit.
fn build_rust_examples(layout: &Layout, log: &Log) -> Result<()> {
    let page = fs::read_to_string(layout.workspace().join(RUST_PAGE))?;
    let released_example = released::rust_example(layout)?;
    let dir = std::env::temp_dir().join(format!("first-lock-{}", std::process::id()));
    fs::create_dir_all(dir.join("src/bin"))?;
    fs::write(dir.join("src/main.rs"), first_rust_example(&page)?)?;
    let program = format!("src/bin/{}.rs", released::RUST_PROGRAM);
    fs::write(dir.join(program), released_example)?;
    let url = format!("file://{}", layout.workspace().display());
    let target = layout.target().join("first-lock");
    let steps: [&[&str]; 3] = [
        &["init", "--vcs=none", "--name=first-lock"],
        &["add", "conclave", "--git", &url],
        &["build"],
    ];
    let built = steps.into_iter().try_for_each(|args| {
        log.run(
            "cargo",
            build::cargo(&dir)
                .env("CARGO_TARGET_DIR", &target)
                .args(args),
        )
    });
    fs::remove_dir_all(&dir)?;
    built
}

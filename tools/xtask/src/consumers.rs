// SPDX-License-Identifier: GPL-2.0-only
//! Builds the library as its users do: as a Python wheel, and for a crate that names a git URL.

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
    // 0.2.0's wheel had this name, and the same files.
    log.run("pip", &mut python.module("pip uninstall --yes conclave"))?;
    let install = "pip install --force-reinstall --no-index conclave-cluster --find-links";
    log.run("pip", python.module(install).arg(&out))?;
    let mut stubtest = python.module("mypy.stubtest conclave");
    run::visible("stubtest", stubtest.current_dir(&python.dir))?;
    fs::copy(first_lock(layout, &log)?, out.join("first-lock"))?;
    Ok(out)
}

/// Runs the tests of the wheel that [`build`] has installed, on the stand-in and with gevent.
pub(crate) fn test(layout: &Layout, programs: &Path) -> Result<()> {
    let log = Log::create(&layout.own_logs(), "python")?;
    let python = Python::prepare(layout, &log)?;
    log.run("pip", &mut python.module("pip install gevent==26.9.0"))?;
    let mut tests = Command::new(programs.join("conclave-local"));
    tests.args(["run", "--deadlock-wait-ms", "500"]);
    tests.arg(python.dir.join("bin/python"));
    tests.arg(layout.workspace().join(BINDING).join("tests/test_node.py"));
    let path = std::env::var_os("PATH").unwrap_or_default();
    let path = [programs.into()]
        .into_iter()
        .chain(std::env::split_paths(&path));
    tests.env("PATH", std::env::join_paths(path)?);
    run::visible("the Python tests", tests.current_dir(&python.dir))
}

/// Builds the first program of the manual against the last commit.
fn first_lock(layout: &Layout, log: &Log) -> Result<PathBuf> {
    let page = fs::read_to_string(layout.workspace().join("docs/programming.md"))?;
    let block = page.split("```").find(|it| it.starts_with("rust"));
    let (_, source) = block
        .and_then(|it| it.split_once('\n'))
        .context("no Rust example")?;
    let dir = std::env::temp_dir().join(format!("first-lock-{}", std::process::id()));
    fs::create_dir_all(dir.join("src"))?;
    fs::write(dir.join("src/main.rs"), source)?;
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
    built.map(|()| target.join("debug/first-lock"))
}

// SPDX-License-Identifier: GPL-2.0-only
//! Lints shell with shellcheck, Python with pyflakes, and JavaScript with ESLint and TypeScript.

use std::fs;
use std::process::Command;

use anyhow::Result;

use crate::host;
use crate::paths::Layout;
use crate::rules;
use crate::run;

/// Scripts that are older than this check. Add no more.
const EXEMPT: [&str; 13] = [
    "qemu-test/src/bench/namespaces.sh",
    "qemu-test/src/evidence/processes.sh",
    "qemu-test/src/scenarios/agents/odd.sh",
    "qemu-test/src/scenarios/agents/off.sh",
    "qemu-test/src/scenarios/agents/start.sh",
    "tools/packaging/debian/conclave-dlm-module.postinst",
    "tools/packaging/debian/conclave-dlm-module.postrm",
    "tools/xtask/kernel/tree.sh",
    "tools/xtask/packages/agents.py",
    "tools/xtask/packages/build.sh",
    "tools/xtask/packages/guide.sh",
    "tools/xtask/packages/try.sh",
    "tools/xtask/src/clients.sh",
];

/// Runs the linters, and installs them first if they are missing.
pub(crate) fn lint(layout: &Layout) -> Result<()> {
    if !run::has_program("shellcheck") || !run::has_program("pyflakes3") {
        let log = run::Log::create(&layout.own_logs(), "linters")?;
        host::install(&["shellcheck", "pyflakes3"], &log)?;
    }
    let (mut shell, mut python) = (Command::new("shellcheck"), Command::new("pyflakes3"));
    shell.args(["--shell=sh", "--severity=warning"]);
    for path in rules::files(layout)? {
        let text = fs::read(layout.workspace().join(&path)).unwrap_or_default();
        if EXEMPT.contains(&path.as_str()) || text.is_empty() {
            continue;
        }
        if path.ends_with(".py") {
            python.arg(path);
        } else if path.ends_with(".sh") || text.starts_with(b"#!/bin/sh") {
            shell.arg(path);
        }
    }
    run::visible("shellcheck", shell.current_dir(layout.workspace()))?;
    run::visible("pyflakes", python.current_dir(layout.workspace()))?;
    javascript(layout)
}

/// Checks the script of the status page.
fn javascript(layout: &Layout) -> Result<()> {
    let dir = layout.target().join("linters");
    let config = dir.join("eslint.config.cjs");
    if !config.exists() {
        let log = run::Log::create(&layout.own_logs(), "npm")?;
        if !run::has_program("npm") {
            host::install(&["npm"], &log)?;
        }
        let mut npm = Command::new("npm");
        npm.args(["install", "--ignore-scripts", "--no-audit", "--prefix"]);
        log.run(
            "npm",
            npm.arg(&dir).args(["eslint@9.39.5", "typescript@5.9.3"]),
        )?;
        fs::write(
            &config,
            "module.exports = [require('@eslint/js').configs.recommended];",
        )?;
    }
    let [mut eslint, mut tsc] = ["eslint", "tsc"].map(|name| {
        let mut command = Command::new(dir.join("node_modules/.bin").join(name));
        command
            .current_dir(layout.workspace())
            .arg("tools/exporter/src/page/page.js");
        command
    });
    // tsc knows the browser's globals, and reports undefined names.
    run::visible(
        "eslint",
        eslint.args(["--rule=no-undef:off", "-c"]).arg(config),
    )?;
    let options = "--allowJs --checkJs --noEmit --strict --skipLibCheck --target es2022";
    run::visible("tsc", tsc.args(options.split(' ')))
}

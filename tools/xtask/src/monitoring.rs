// SPDX-License-Identifier: GPL-2.0-only
//! `cargo xtask monitoring`: the tests that need Chromium, Prometheus or tmux.

use std::fs;
use std::process::Command;

use anyhow::Result;

use crate::build;
use crate::build::Profile;
use crate::host;
use crate::paths::Layout;
use crate::run;

/// Installing the package would start a server on the host. Since Debian 13, promtool is separate.
const UNPACK: &str = "for name in prometheus promtool; do
    [ -x usr/bin/$name ] || { apt-get download $name && dpkg-deb -x ${name}_*.deb . && rm *.deb; }
done";

/// Installs what is missing, and runs the tests on a built workspace.
pub(crate) fn run(layout: &Layout) -> Result<()> {
    let log = run::Log::create(&layout.own_logs(), "monitoring")?;
    if !["chromedriver", "tmux"].into_iter().all(run::has_program) {
        host::install(&["chromium", "chromium-driver", "tmux"], &log)?;
    }
    let dir = layout.target().join("prometheus");
    if !["prometheus", "promtool"].into_iter().all(run::has_program) {
        fs::create_dir_all(&dir)?;
        let mut unpack = Command::new("sh");
        log.run(
            "unpacking Prometheus",
            unpack.current_dir(&dir).args(["-ec", UNPACK]),
        )?;
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let path = std::env::split_paths(&path).chain([dir.join("usr/bin")]);
    let tests = build::tests(layout, Profile::Dev, "tools/exporter")?;
    let path = std::env::join_paths(path)?;
    tests.into_iter().try_for_each(|mut test| {
        test.env("PATH", &path)
            .args(["--ignored", "--test-threads=1"]);
        run::visible("monitoring", &mut test)
    })
}

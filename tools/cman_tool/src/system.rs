// SPDX-License-Identifier: GPL-2.0-only
//! The calls of systemctl and of this node's other programs.

use std::process::Command;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;

/// The standard output of a program. An error quotes its standard error.
pub(crate) fn output(program: &str, arguments: &[&str]) -> Result<String> {
    let line = format!("{program} {}", arguments.join(" "));
    let output = Command::new(program).args(arguments).output();
    let output = output.with_context(|| format!("running `{line}`"))?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        bail!("`{line}` failed: {}", errors.trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

pub(crate) fn systemctl(arguments: &[&str]) -> Result<String> {
    output("systemctl", arguments)
}

/// Whether a unit has finished its start, and still runs.
pub(crate) fn is_active(unit: &str) -> bool {
    systemctl(&["--quiet", "is-active", unit]).is_ok()
}

pub(crate) fn is_enabled(unit: &str) -> bool {
    systemctl(&["--quiet", "is-enabled", unit]).is_ok()
}

// SPDX-License-Identifier: GPL-2.0-only
//! Checks that the distribution's dlm_controld can fence through Pacemaker.
//!
//! Its agent `dlm_stonith` loads Pacemaker's library at run time, by a name with a version. In
//! Debian 13 that is the version of Pacemaker 2, so every fencing request fails.

use std::fmt;
use std::path::Path;
use std::path::PathBuf;

use cmand_config::corosync::DLM_STONITH;
use cmand_config::corosync::LIBRARY_DIRECTORIES;

const LIBRARY: &str = "libstonithd.so.";

/// The name that the agent loads, and the installed library beside it. Its text has the cure.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    wanted: PathBuf,
    installed: String,
}

impl Fault {
    /// Links the one to the other.
    pub(crate) fn repair(&self) -> std::io::Result<()> {
        std::os::unix::fs::symlink(&self.installed, &self.wanted)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "dlm_stonith cannot load Pacemaker's library, so GFS2 would stay blocked after a node \
             fails; run `ln -sf {} {}`",
            self.installed,
            self.wanted.display()
        )
    }
}

/// The fault, if this node has it.
pub(crate) fn fault() -> Option<Fault> {
    let program = std::fs::read(DLM_STONITH).ok()?;
    fault_of(&program, &LIBRARY_DIRECTORIES.map(Path::new))
}

fn fault_of(program: &[u8], directories: &[&Path]) -> Option<Fault> {
    let mut strings = program.split(|byte| *byte == 0);
    let wanted = strings.find_map(|bytes| str::from_utf8(bytes).ok().filter(|s| is_library(s)))?;
    if directories.iter().any(|path| path.join(wanted).exists()) {
        return None;
    }
    directories.iter().find_map(|directory| {
        Some(Fault {
            wanted: directory.join(wanted),
            installed: installed_library(directory)?,
        })
    })
}

/// Whether this is the library's name with only a major version.
fn is_library(name: &str) -> bool {
    let version = name.strip_prefix(LIBRARY);
    version.is_some_and(|version| version.parse::<u32>().is_ok())
}

fn installed_library(directory: &Path) -> Option<String> {
    let entries = std::fs::read_dir(directory).ok()?.flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names
        .filter(|name| is_library(name) && directory.join(name).exists())
        .max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_version_is_reported_until_the_link_exists() {
        let directory = tempfile::tempdir().unwrap();
        let fault = || fault_of(b"\x7fELF\0libstonithd.so.26\0", &[directory.path()]);
        assert_eq!(fault(), None, "Pacemaker is not installed");

        for name in ["libstonithd.so.56", "libstonithd.so.56.0.0"] {
            std::fs::write(directory.path().join(name), "").unwrap();
        }
        let link = directory.path().join("libstonithd.so.26");
        let cure = format!("`ln -sf libstonithd.so.56 {}`", link.display());
        assert!(fault().unwrap().to_string().ends_with(&cure));

        fault().unwrap().repair().unwrap();
        assert_eq!(fault(), None);
    }
}

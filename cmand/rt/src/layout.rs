// SPDX-License-Identifier: GPL-2.0-only
//! Finds the other files of this installation.
//!
//! Programs are in one directory, `PREFIX/sbin` by default. The RPM moves some daemons to
//! `PREFIX/libexec/conclave`. Units are below `PREFIX/lib`, or else where systemd looks for them.

use std::path::Path;
use std::path::PathBuf;

/// The path of one of Conclave's programs. If it is not found, the bare name, for `PATH`.
#[must_use]
pub fn program(name: &str) -> PathBuf {
    program_of(&own(), name)
}

/// The file of one of Conclave's systemd units, if it is installed.
#[must_use]
pub fn unit(name: &str) -> Option<PathBuf> {
    unit_of(&own(), Path::new("/"), name)
}

/// After an upgrade, the kernel adds to this program's name, but not to its directory.
fn own() -> PathBuf {
    std::env::current_exe()
        .unwrap_or_default()
        .with_file_name("")
}

fn prefix(own: &Path) -> &Path {
    let depth = if own.ends_with("libexec/conclave") {
        2
    } else {
        1
    };
    own.ancestors().nth(depth).unwrap_or(own)
}

fn program_of(own: &Path, name: &str) -> PathBuf {
    let directories = [
        own.to_owned(),
        prefix(own).join("sbin"),
        prefix(own).join("bin"),
    ];
    let mut paths = directories.into_iter().map(|it| it.join(name));
    paths
        .find(|it| it.is_absolute() && it.is_file())
        .unwrap_or_else(|| name.into())
}

fn unit_of(own: &Path, root: &Path, name: &str) -> Option<PathBuf> {
    let prefixes = [
        prefix(own).to_owned(),
        root.join("usr/local"),
        root.join("usr"),
    ];
    prefixes
        .into_iter()
        .map(|it| it.join("lib/systemd/system").join(name))
        .find(|it| it.is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_installation_method_finds_its_tool_and_units() {
        let root = std::env::temp_dir().join(format!("layout-{}", std::process::id()));
        for (daemons, tools, units) in [
            ("usr/sbin", "usr/sbin", "usr"),
            ("usr/libexec/conclave", "usr/sbin", "usr"),
            ("usr/libexec/conclave", "usr/bin", "usr"),
            ("opt/x/sbin", "opt/x/sbin", "usr/local"),
        ] {
            let own = root.join(daemons);
            assert_eq!(unit_of(&own, &root, "a.service"), None);
            let tool = root.join(tools).join("cman_tool");
            let unit = root.join(units).join("lib/systemd/system/a.service");
            for file in [&tool, &unit] {
                std::fs::create_dir_all(file.parent().unwrap()).unwrap();
                std::fs::write(file, "").unwrap();
            }
            assert_eq!(program_of(&own, "cman_tool"), tool);
            assert_eq!(unit_of(&own, &root, "a.service"), Some(unit));
            std::fs::remove_dir_all(&root).unwrap();
        }
    }
}

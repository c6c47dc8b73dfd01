// SPDX-License-Identifier: GPL-2.0-only
//! The files of the checkout, and which of them a program or a scenario is made of.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::path::PathBuf;
use std::time::SystemTime;

use anyhow::Context;
use anyhow::Result;
use anyhow::ensure;

use super::job::hash;
use crate::build::Profile;
use crate::paths::Layout;
use crate::rules;

const SCENARIOS: &str = "qemu-test/src/scenarios/";

/// Paths relative to the checkout, each with the hash of its file.
pub(super) type Files = BTreeMap<String, u64>;

/// The files that git does not ignore.
#[derive(Debug)]
pub(super) struct Sources {
    top: PathBuf,
    programs: PathBuf,
    files: Files,
}

impl Sources {
    pub(super) fn read(layout: &Layout) -> Result<Sources> {
        let top = layout.workspace().canonicalize()?;
        // git also lists files that were deleted since the last commit.
        let read = |path: String| {
            let file = top.join(&path);
            let is_executable = fs::metadata(&file).ok()?.mode() & 0o100 != 0;
            Some((path, hash((fs::read(&file).ok()?, is_executable))))
        };
        Ok(Sources {
            files: rules::files(layout)?.into_iter().filter_map(read).collect(),
            programs: Profile::Dev.dir(layout),
            top,
        })
    }

    pub(super) fn select(&self, is_chosen: impl Fn(&str) -> bool) -> Files {
        let chosen = self.files.iter().filter(|(path, _)| is_chosen(path));
        chosen.map(|(path, hash)| (path.clone(), *hash)).collect()
    }

    /// The files whose paths start with one of these space-separated prefixes. Panics if a prefix
    /// matches nothing, because a moved file would otherwise stop being an input.
    pub(super) fn below(&self, prefixes: &str) -> Files {
        let of = |prefix| {
            let files = self.select(|path| path.starts_with(prefix));
            assert!(!files.is_empty(), "the input {prefix} exists");
            files
        };
        prefixes.split_whitespace().flat_map(of).collect()
    }

    /// Every file that the compiler read for these programs of the workspace's build.
    pub(super) fn of_programs(&self, names: &[&str]) -> Result<Files> {
        let mut paths = BTreeSet::new();
        for name in names {
            let list = self.programs.join(format!("{name}.d"));
            let rule =
                fs::read_to_string(&list).with_context(|| format!("reading {}", list.display()))?;
            for word in rule.replace("\\ ", "\0").split_whitespace().skip(1) {
                paths.insert(self.top.join(word.replace('\0', " ")).canonicalize()?);
            }
        }
        let files = self.select(|path| paths.contains(&self.top.join(path)));
        ensure!(
            !files.is_empty(),
            "{names:?} were built from another checkout"
        );
        Ok(files)
    }

    /// Adds the files whose paths are string literals in the Rust code, such as included pages.
    pub(super) fn with_named(&self, mut files: Files) -> Files {
        let code = self.code(&files);
        let named = BTreeSet::from_iter(code.split('"').map(|it| it.trim_start_matches("../")));
        files.extend(self.select(|path| named.contains(path)));
        files
    }

    /// The runner without its scenarios, and without the files that only they include.
    pub(super) fn of_rig(&self) -> Result<Files> {
        let mut files = self.of_programs(&["qemu-test"])?;
        let scenarios = SCENARIOS.trim_end_matches('/');
        files.retain(|path, _| {
            !path.starts_with(scenarios)
                && (path.starts_with("qemu-test/") || path.ends_with(".rs"))
        });
        Ok(self.with_named(files))
    }

    /// A scenario's module, the modules of other scenarios that it uses, and what they include.
    pub(super) fn of_scenario(&self, module: &str) -> Files {
        let mut names = BTreeSet::from_iter(module_of(module).map(str::to_owned));
        loop {
            let files = self.select(|path| module_of(path).is_some_and(|it| names.contains(it)));
            let (code, known) = (self.code(&files), names.len());
            for start in ["super::", "scenarios::", "_str!(\"", "_bytes!(\""] {
                names.extend(
                    code.split(start)
                        .skip(1)
                        .map(|rest| identifier(rest).to_owned()),
                );
            }
            if names.len() == known {
                return self.with_named(files);
            }
        }
    }

    fn code(&self, files: &Files) -> String {
        let paths = files.keys().filter(|path| path.ends_with(".rs"));
        paths
            .filter_map(|path| fs::read_to_string(self.top.join(path)).ok())
            .collect()
    }
}

fn module_of(path: &str) -> Option<&str> {
    path.strip_prefix(SCENARIOS).map(identifier)
}

fn identifier(text: &str) -> &str {
    let mut words = text.split(|c: char| !c.is_alphanumeric() && c != '_');
    words.next().unwrap_or_default()
}

/// Detects an edit during a run, after which keys no longer describe what is tested.
#[derive(Debug)]
pub(super) struct Watch(Vec<(Option<SystemTime>, PathBuf)>);

impl Watch {
    pub(super) fn new(layout: &Layout) -> Result<Watch> {
        let paths = rules::files(layout)?
            .into_iter()
            .map(|it| layout.workspace().join(it));
        Ok(Watch(paths.map(|path| (modified(&path), path)).collect()))
    }

    pub(super) fn add(&mut self, path: PathBuf) {
        self.0.push((modified(&path), path));
    }

    pub(super) fn has_changed(&self) -> bool {
        self.0.iter().any(|(time, path)| modified(path) != *time)
    }
}

fn modified(path: &Path) -> Option<SystemTime> {
    fs::metadata(path).ok()?.modified().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inputs_follow_imports_included_pages_and_the_compiler() {
        let dir = std::env::temp_dir().join(format!("xtask sources {}", std::process::id()));
        fs::create_dir_all(dir.join(SCENARIOS)).unwrap();
        let script = r#"git init -q; mkdir -p docs target/debug; touch docs/a.md docs/b.md 'a b.rs'
            echo 'cmand: docs/../a\ b.rs' >target/debug/cmand.d; cd qemu-test/src/scenarios
            echo 'use super::lab::X;' >guide.rs; echo 'super::units::x()' >lab.rs; mkdir units
            echo 'include_str!("../../../../docs/a.md")' >units/x.rs; touch lab_2.rs"#;
        let mut shell = std::process::Command::new("sh");
        crate::run::output("sh", shell.current_dir(&dir).args(["-ec", script])).unwrap();
        let layout = Layout::below(&dir);
        let guide = || {
            Sources::read(&layout)
                .unwrap()
                .of_scenario(&format!("{SCENARIOS}guide"))
        };
        let (before, watch) = (guide(), Watch::new(&layout).unwrap());
        let paths = Vec::from_iter(before.keys().map(|it| it.trim_start_matches(SCENARIOS)));
        assert_eq!(paths, ["docs/a.md", "guide.rs", "lab.rs", "units/x.rs"]);
        let program = Sources::read(&layout)
            .unwrap()
            .of_programs(&["cmand"])
            .unwrap();
        assert_eq!(Vec::from_iter(program.keys()), ["a b.rs"]);

        assert!(!watch.has_changed());
        fs::remove_file(dir.join("docs/b.md")).unwrap();
        assert!(watch.has_changed() && guide() == before);
        fs::write(dir.join("docs/a.md"), "edited").unwrap();
        let edited = guide();
        assert_ne!(edited, before);
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        fs::set_permissions(dir.join("docs/a.md"), mode).unwrap();
        assert_ne!(guide(), edited);
        fs::remove_dir_all(&dir).unwrap();
    }
}

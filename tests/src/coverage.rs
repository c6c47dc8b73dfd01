// SPDX-License-Identifier: GPL-2.0-only
//! Which inputs and effects of the cores have occurred.

use std::any::type_name;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::BuildHasher;
use std::hash::BuildHasherDefault;
use std::hash::DefaultHasher;

macro_rules! source {
    ($path:literal) => {
        include_str!(concat!("../../", $path))
    };
}

/// The modules that define the enums, their source code, and the names of the enums.
const ENUMS: &[(&str, &str, &[&str])] = &[
    (
        "cmand_core::effect",
        source!("cmand/core/src/effect.rs"),
        &["Effect"],
    ),
    (
        "cmand_core::services::changes::action",
        source!("cmand/core/src/services/changes/action.rs"),
        &["Action"],
    ),
    (
        "groupd_core::host",
        source!("cmand/groupd/core/src/host.rs"),
        &["Effect"],
    ),
    (
        "fenced_core::node::io",
        source!("fenced/core/src/node/io.rs"),
        &["Input", "Request", "Output"],
    ),
    (
        "fenced_core::domain::effect",
        source!("fenced/core/src/domain/effect.rs"),
        &["Effect"],
    ),
    (
        "dlm_controld_core::node::io",
        source!("dlm_controld/core/src/node/io.rs"),
        &["Input", "Output"],
    ),
    (
        "dlm_controld_core::effect",
        source!("dlm_controld/core/src/effect.rs"),
        &["Effect"],
    ),
    (
        "dlm_controld_core::plock::desk",
        source!("dlm_controld/core/src/plock/desk.rs"),
        &["Effect"],
    ),
];

const OVERRIDE: &str = "no client overrides quorum or fencing; tests/groupd.rs does";

/// The variants that no seed can reach, and why.
const EXCUSES: &[(&str, &str)] = &[
    (
        "Effect::Reload",
        "there is no corosync.conf; the corosync scenarios reload one",
    ),
    ("Effect::Reread", "as Effect::Reload"),
    ("host::Effect::Expect", OVERRIDE),
    ("host::Effect::Unblock", OVERRIDE),
    ("host::Effect::Confirm", OVERRIDE),
    ("host::Effect::Warn", OVERRIDE),
    (
        "host::Effect::Stop",
        "no client shuts groupd down; tests/groupd.rs does",
    ),
    (
        "Effect::Unsent",
        "a fence domain whose state is too large to send fails the run",
    ),
    (
        "Input::JoinRefused",
        "one lockspace cannot fill the group table; a transcript covers it",
    ),
    (
        "Input::Withdrawn",
        "there is no file system; the scenario gfs2-hangs has one",
    ),
    ("Input::StartFailed", KILLED_MOUNT),
    ("Input::Abandoned", KILLED_MOUNT),
    ("Input::Ran", LVM),
    ("Effect::Run", LVM),
    (
        "Effect::RenewNode",
        "only for the in-tree module, which dlm_controld's simulation models",
    ),
];

const KILLED_MOUNT: &str = "no task is killed in a join or a leave; dlm_controld's simulation does";
const LVM: &str = "there is no lvmlockd; the tests of dlm_controld's commands cover it";

/// The variants that runs have reached.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Coverage(BTreeMap<(u64, &'static str), String>);

fn first_word(text: &str) -> &str {
    text.split(|it: char| !it.is_alphanumeric())
        .next()
        .unwrap_or(text)
}

/// Reads the variants from formatted source code, so that the cores need no list of them.
fn variants<'a>(source: &'a str, name: &str) -> impl Iterator<Item = &'a str> {
    let definition = source
        .split("\npub enum ")
        .find(|it| first_word(it) == name);
    let lines = definition
        .expect("the module defines the enum")
        .lines()
        .take_while(|line| *line != "}");
    lines
        .filter_map(|line| line.strip_prefix("    "))
        .map(first_word)
        .filter(|it| !it.is_empty())
}

impl Coverage {
    pub(crate) fn note<T: Debug>(&mut self, value: &T) {
        let variant =
            BuildHasherDefault::<DefaultHasher>::new().hash_one(std::mem::discriminant(value));
        self.0
            .entry((variant, type_name::<T>()))
            .or_insert_with(|| {
                let path = type_name::<T>().split('<').next().unwrap_or_default();
                format!("{path}::{}", first_word(&format!("{value:?}")))
            });
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.0.extend(other.0.clone());
    }

    /// The paths of the unreached variants, each with the reason if that is expected.
    #[must_use]
    pub fn gaps(&self) -> Vec<(String, Option<&'static str>)> {
        let mut all = Vec::new();
        for (module, source, names) in ENUMS {
            for name in *names {
                all.extend(variants(source, name).map(|it| format!("{module}::{name}::{it}")));
            }
        }
        all.retain(|path| self.0.values().all(|it| it != path));
        let explain = |path: String| {
            let excuse = EXCUSES.iter().find(|(end, _)| path.ends_with(end));
            (path, excuse.map(|(_, why)| *why))
        };
        all.into_iter().map(explain).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variant_is_a_gap_until_it_has_occurred() {
        let mut coverage = Coverage::default();
        let mut gaps = coverage.gaps();
        assert_eq!(
            gaps.iter().filter(|it| it.1.is_some()).count(),
            EXCUSES.len()
        );
        coverage.note(&fenced_core::node::Input::Quorum(true));
        let left = coverage.gaps();
        gaps.retain(|it| !left.contains(it));
        assert_eq!(
            gaps,
            [("fenced_core::node::io::Input::Quorum".into(), None)]
        );
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Finds import cycles in the crates, and upward imports in the kernel module or cmand's core.
//!
//! A pure function of the file contents. An import is any path that starts with `crate::` or
//! `super::`, in a `use` or not. A file may always use the items of its parent modules.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

/// The root of the module, which names everything.
const MAIN: &str = "kmod/dlm_main.rs";

/// A crate whose top-level modules are assigned to layers, or that has only one.
struct Layered<'c> {
    directory: &'c str,
    root: &'c str,
    /// Files whose path contains one of these strings are not checked.
    exempt: &'static [&'static str],
    layers: &'static [(&'static str, &'static [&'static str])],
    /// Whether modules import each other through re-exports of the root and of parent modules.
    has_facades: bool,
}

const KMOD: Layered = Layered {
    directory: "kmod/",
    root: MAIN,
    exempt: &["kmod/host/", "kmod/client/", "kmod/runtime/"],
    layers: &STOREYS,
    has_facades: false,
};

const CMAND: Layered = Layered {
    directory: "cmand/core/src/",
    root: "cmand/core/src/lib.rs",
    exempt: &["/tests.rs", "/tests/", "/fixture.rs"],
    layers: &[
        (
            "wire",
            &[
                "aead",
                "endpoint",
                "file_parts",
                "groups",
                "open_vote",
                "seal",
                "wire",
            ],
        ),
        ("environment", &["config", "effect", "env", "event"]),
        ("transport", &["transport"]),
        ("failure detector", &["detector"]),
        ("membership", &["membership", "order"]),
        (
            "services",
            &[
                "agreement",
                "handover",
                "precedence",
                "rotation",
                "services",
            ],
        ),
        ("node", &["call", "lib", "node"]),
    ],
    has_facades: true,
};

/// A storey and the modules in it, without `kmod/` and `.rs`. From the bottom up.
const STOREYS: [(&str, &[&str]); 5] = [
    (
        "ground",
        &["lockcore", "ffi", "uapi", "platform", "doorbell", "quiet"],
    ),
    ("transport and callback", &["transport", "callback"]),
    ("lockspace", &["lockspace"]),
    (
        "doors",
        &[
            "capi",
            "control",
            "controller",
            "configfs",
            "device",
            "debugfs",
            "plock",
        ],
    ),
    ("module", &["dlm_main"]),
];

/// Path of a module from the root of the crate.
type Module = Vec<String>;

/// A path in a file that leads to another module.
#[derive(Debug, PartialEq, Eq)]
struct Import {
    line: usize,
    /// As it is written, groups resolved.
    path: Vec<String>,
}

/// The violations in the imports of these files, given by path and text.
pub(crate) fn violations(files: &BTreeMap<String, String>) -> Vec<String> {
    let others = files.keys().filter_map(|root| {
        let directory = root
            .strip_suffix("lib.rs")
            .or(root.strip_suffix("main.rs"))?;
        let is_crate = directory.ends_with("/src/") && directory != CMAND.directory;
        is_crate.then_some(Layered {
            directory,
            root,
            layers: &[],
            has_facades: false,
            ..CMAND
        })
    });
    [KMOD, CMAND]
        .into_iter()
        .chain(others)
        .flat_map(|layered| layered.violations(files))
        .collect()
}

impl Layered<'_> {
    fn violations(&self, files: &BTreeMap<String, String>) -> Vec<String> {
        let modules = self.modules(files);
        let exports = exports(files.get(self.root).map_or("", String::as_str));
        let mut found = Vec::new();
        let mut graph: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for (module, path) in &modules {
            let Some(own) = self.storey(path) else {
                found.push(format!("{path}: stands in no storey of {}", file!()));
                continue;
            };
            let mut text = files.get(*path).map_or("", String::as_str);
            if self.exempt.contains(&"/tests.rs") {
                // The same exemption for a test module at the foot of the file.
                text = text.split("\nmod tests {").next().unwrap_or(text);
            }
            // Importing a facade imports its submodules.
            if self.has_facades
                && let Some(parent) = module.split_last().and_then(|(_, it)| modules.get(it))
            {
                graph.entry(parent).or_default().insert(path);
            }
            for import in imports(text) {
                let mut target = resolve(module, &import.path, &modules);
                if self.has_facades && target == Some(self.root) {
                    let source = import.path.get(1).and_then(|name| exports.get(name));
                    target = source.and_then(|source| resolve(module, source, &modules));
                    // Items of other crates, and the root's own, belong to no layer.
                    target.take_if(|file| *file == self.root);
                }
                // Without layers, the root is a parent like any other.
                let Some(target) = target.filter(|it| !self.layers.is_empty() || *it != self.root)
                else {
                    continue;
                };
                if self.storey(target).is_some_and(|other| other > own) {
                    found.push(self.runs_up(path, &import, own, target));
                }
                // A circle over several storeys has a way up.
                if self.storey(target) == Some(own) {
                    graph.entry(path).or_default().insert(target);
                }
            }
        }
        found.extend(circles(&graph));
        found
    }

    fn runs_up(&self, path: &str, import: &Import, own: usize, target: &str) -> String {
        let name = |storey: usize| self.layers.get(storey).map_or("", |(name, _)| name);
        let other = self.storey(target).map_or("", name);
        format!(
            "{path}:{}: {} runs up, from storey \"{}\" to storey \"{other}\"",
            import.line,
            import.path.join("::"),
            name(own),
        )
    }

    /// The files of the crate by their modules.
    fn modules<'a>(&self, files: &'a BTreeMap<String, String>) -> BTreeMap<Module, &'a str> {
        files
            .keys()
            .filter(|path| !self.exempt.iter().any(|part| path.contains(part)))
            .filter_map(|path| {
                let inner = path.strip_prefix(self.directory)?.strip_suffix(".rs")?;
                let inner = inner.strip_suffix("/mod").unwrap_or(inner);
                let module = match path.as_str() {
                    root if root == self.root => Vec::new(),
                    _other => inner.split('/').map(str::to_owned).collect(),
                };
                Some((module, path.as_str()))
            })
            .collect()
    }

    /// The storey that a file stands in, counted from the ground.
    fn storey(&self, path: &str) -> Option<usize> {
        let inner = path.strip_prefix(self.directory)?.strip_suffix(".rs")?;
        if self.layers.is_empty() {
            return Some(0);
        }
        let first = inner.split('/').next()?;
        self.layers
            .iter()
            .position(|(_, modules)| modules.contains(&first))
    }
}

/// The full paths of a crate root's re-exports, by name.
fn exports(root: &str) -> BTreeMap<String, Vec<String>> {
    let exports = imports(&root.replace(" use ", " use crate::")).into_iter();
    exports
        .filter_map(|export| Some((export.path.last()?.clone(), export.path)))
        .collect()
}

/// The file that an import is about; `None` if that is the file itself or its parents.
fn resolve<'a>(
    module: &Module,
    path: &[String],
    modules: &BTreeMap<Module, &'a str>,
) -> Option<&'a str> {
    let ups = path.iter().take_while(|word| *word == "super").count();
    let is_from_root = path.first().is_some_and(|word| word == "crate");
    let (base, rest) = if is_from_root {
        (0, path.get(1..)?)
    } else {
        // More of them than parents: from inside a module within the file.
        (module.len().checked_sub(ups)?, path.get(ups..)?)
    };
    let mut target: Module = module.get(..base)?.to_vec();
    for word in rest {
        target.push(word.clone());
        if !modules.contains_key(&target) {
            target.pop();
            break;
        }
    }
    // An import from the root itself goes upwards, unless it is the glob import of a test.
    let is_parent = module.starts_with(&target);
    let is_root = target.is_empty() && rest.first().is_some_and(|word| word != "*");
    if is_parent && !(is_root && is_from_root) {
        return None;
    }
    modules.get(&target).copied()
}

/// All imports of a file.
fn imports(text: &str) -> Vec<Import> {
    let tokens = tokens(text);
    let mut found = Vec::new();
    let mut at = 0;
    while let Some(token) = tokens.get(at) {
        let word = token.word.as_str();
        let is_path = tokens.get(at + 1).is_some_and(|t| t.word == "::");
        if is_path && (word == "crate" || word == "super") {
            at = tree(&tokens, at, Vec::new(), &mut found);
        } else {
            at += 1;
        }
    }
    found
}

/// Reads one path with its groups from `at` on, and returns where it ends.
fn tree(tokens: &[Token], mut at: usize, mut path: Vec<String>, found: &mut Vec<Import>) -> usize {
    let line = tokens.get(at).map_or(0, |token| token.line);
    while let Some(token) = tokens.get(at) {
        if token.word == "{" {
            at += 1;
            while tokens.get(at).is_some_and(|token| token.word != "}") {
                at = match tokens.get(at).map(|token| token.word.as_str()) {
                    Some(",") => at + 1,
                    _name => tree(tokens, at, path.clone(), found).max(at + 1),
                };
            }
            return at + 1;
        }
        path.push(token.word.clone());
        at += 1;
        if tokens.get(at).is_none_or(|token| token.word != "::") {
            break;
        }
        at += 1;
    }
    found.push(Import { line, path });
    at
}

#[derive(Debug)]
struct Token {
    line: usize,
    word: String,
}

/// Words, `::` and single characters; without comments and strings.
fn tokens(text: &str) -> Vec<Token> {
    let mut found = Vec::new();
    for (at, line) in text.lines().enumerate() {
        let code = crate::source::code(line);
        let mut rest = code.trim_start();
        while let Some(first) = rest.chars().next() {
            let is_word = |c: char| c.is_alphanumeric() || c == '_';
            let len = if is_word(first) {
                rest.find(|c| !is_word(c)).unwrap_or(rest.len())
            } else if rest.starts_with("::") {
                2
            } else {
                first.len_utf8()
            };
            let (word, after) = rest.split_at(len);
            found.push(Token {
                line: at + 1,
                word: word.to_owned(),
            });
            rest = after.trim_start();
        }
    }
    found
}

/// Says of every circle which files are in it. A file that only leads to one is in none.
fn circles(graph: &BTreeMap<&str, BTreeSet<&str>>) -> Vec<String> {
    let reached: BTreeMap<&str, BTreeSet<&str>> = graph
        .keys()
        .map(|file| (*file, reachable(graph, file)))
        .collect();
    let reaches = |from: &str, to: &str| reached.get(from).is_some_and(|set| set.contains(to));
    let mut found = Vec::new();
    let mut seen = BTreeSet::new();
    for file in graph.keys().filter(|file| reaches(file, file)) {
        let circle: Vec<&str> = graph
            .keys()
            .filter(|other| reaches(file, other) && reaches(other, file))
            .copied()
            .collect();
        if circle.iter().all(|file| seen.insert(*file)) {
            found.push(format!(
                "{}: imports run in a circle: {}",
                circle.first().unwrap_or(&""),
                circle.join(", ")
            ));
        }
    }
    found
}

fn reachable<'a>(graph: &BTreeMap<&'a str, BTreeSet<&'a str>>, from: &str) -> BTreeSet<&'a str> {
    let mut found = BTreeSet::new();
    let mut open: Vec<&str> = vec![from];
    while let Some(file) = open.pop() {
        for next in graph.get(file).into_iter().flatten() {
            if found.insert(*next) {
                open.push(next);
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(files: &[(&str, &str)]) -> Vec<String> {
        let files = files
            .iter()
            .map(|(path, text)| ((*path).to_owned(), (*text).to_owned()))
            .collect();
        violations(&files)
    }

    const HOUSE: [(&str, &str); 9] = [
        (MAIN, "mod capi;\nuse crate::lockspace::Hooks;\n"),
        ("kmod/capi.rs", "use crate::lockspace::create;\n"),
        (
            "kmod/lockspace.rs",
            "use crate::callback::Owner;\nmod tests {\n    use super::*;\n}\n",
        ),
        (
            "kmod/lockspace/files.rs",
            "use super::{\n    hooks::Hooks,\n    Lockspace, //\n};\n",
        ),
        ("kmod/lockspace/hooks.rs", "use super::Lockspace;\n"),
        (
            "kmod/callback.rs",
            "use crate::lockcore::mode::Mode; // crate::capi\n",
        ),
        ("kmod/transport.rs", "pub(in crate::transport) fn f() {}\n"),
        (
            "kmod/lockcore/mod.rs",
            "use crate::platform::Result;\nuse super::lockcore::mode;\n",
        ),
        ("kmod/platform.rs", ""),
    ];

    fn with(path: &'static str, text: &'static str) -> Vec<String> {
        let mut files = HOUSE.to_vec();
        files.retain(|(other, _)| *other != path);
        files.push((path, text));
        check(&files)
    }

    #[test]
    fn a_house_in_order_passes() {
        assert_eq!(check(&HOUSE), Vec::<String>::new());
    }

    #[test]
    fn a_cycle_in_the_lock_core_is_found() {
        let name = ("kmod/lockcore/name.rs", "use super::region::Place;\n");
        let region = ("kmod/lockcore/region.rs", "use super::name::Name;\n");
        assert_eq!(check(&[name]), Vec::<String>::new());
        assert_eq!(check(&[name, region]).len(), 1);
    }

    #[test]
    fn an_import_that_runs_up_is_found_with_its_line_and_storeys() {
        assert_eq!(
            with("kmod/callback.rs", "\nuse crate::capi::Caller;\n"),
            ["kmod/callback.rs:2: crate::capi::Caller runs up, \
              from storey \"transport and callback\" to storey \"doors\""]
        );
    }

    #[test]
    fn every_way_to_write_an_import_is_seen() {
        let ways = [
            "use crate::{\n    lockcore::mode::Mode,\n    capi::{\n        Ops, //\n    },\n};\n",
            "use super::capi;\n",
            "fn f() -> crate::capi::Ops {\n    crate::capi::new()\n}\n",
            "use crate::DOORS;\n",
        ];
        for text in ways {
            let found = with("kmod/transport.rs", text);
            assert!(
                found.first().is_some_and(|text| text.contains("runs up")),
                "{text}: {found:?}"
            );
        }
        let nested = with("kmod/lockspace/files.rs", "use super::super::capi::Ops;\n");
        assert_eq!(nested.len(), 1, "{nested:?}");
    }

    #[test]
    fn each_storey_may_look_down_only() {
        let lower = ["kmod/doorbell.rs", "kmod/transport.rs", "kmod/lockspace.rs"];
        for (at, path) in lower.into_iter().enumerate() {
            assert_eq!(
                with(path, "use crate::capi::f;\n")
                    .iter()
                    .filter(|text| text.contains("runs up"))
                    .count(),
                1,
                "{path}"
            );
            let down = with("kmod/capi.rs", "use crate::lockspace::f;\nuse crate::x;\n");
            // The root has no such name of its own to give.
            assert_eq!(down.len(), 1, "{at}: {down:?}");
        }
    }

    #[test]
    fn later_storeys_are_known() {
        let found = with(
            "kmod/lockspace/hooks.rs",
            "use crate::plock::f;\nuse crate::configfs::f;\n",
        );
        // Only what is there is imported, from the root otherwise.
        assert_eq!(found.len(), 2, "{found:?}");
        assert_eq!(
            KMOD.storey("kmod/configfs/tree.rs"),
            KMOD.storey("kmod/plock.rs")
        );
    }

    #[test]
    fn a_file_outside_the_storeys_is_found() {
        assert_eq!(with("kmod/common.rs", "").len(), 1);
        assert!(with("kmod/host/lib.rs", "use crate::capi::f;\n").is_empty());
    }

    #[test]
    fn re_exports_hide_no_upward_import_and_no_cycle_in_cmand() {
        let root = "pub use node::Core;\npub use config::Config;\npub use cmand_view::View;";
        let with = |text| {
            check(&[
                (CMAND.root, root),
                ("cmand/core/src/node.rs", "use crate::Config;"),
                ("cmand/core/src/config.rs", "use crate::event::Named;"),
                ("cmand/core/src/event.rs", "pub use detail::Named;"),
                ("cmand/core/src/event/tests.rs", "use crate::Core;"),
                ("cmand/core/src/event/detail.rs", text),
            ])
            .concat()
        };
        assert_eq!(with("use crate::View;"), "");
        assert_eq!(with("#[cfg(test)]\nmod tests { use crate::Core; }"), "");
        assert!(with("use crate::Core;").contains("crate::Core runs up"));
        assert!(with("use crate::Config;").contains("in a circle"));
    }

    #[test]
    fn a_cycle_is_found_in_any_crate() {
        let with = |text| {
            check(&[
                ("x/src/main.rs", "use crate::a::A;"),
                ("x/src/a.rs", "use crate::b::B;"),
                ("x/src/b.rs", text),
            ])
        };
        assert!(with("use crate::Options;").is_empty());
        assert_eq!(with("use crate::a::A;").len(), 1);
    }

    #[test]
    fn a_circle_is_found_and_names_its_files_only() {
        let mut files = HOUSE.to_vec();
        files.extend([
            ("kmod/device.rs", "use crate::debugfs::f;\n"),
            ("kmod/debugfs.rs", "use crate::plock::f;\n"),
            ("kmod/plock.rs", "use crate::device::f;\n"),
            ("kmod/control.rs", "use crate::device::f;\n"),
        ]);
        assert_eq!(
            check(&files),
            ["kmod/debugfs.rs: imports run in a circle: \
              kmod/debugfs.rs, kmod/device.rs, kmod/plock.rs"]
        );
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Runs a tier in a copy of the checkout, so that work can continue in the original.
//!
//! The copy keeps its builds. Several checkouts can share it through a symbolic link, and each run
//! then compiles only what differs from the last.

use std::fs;
use std::path::Path;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Context;
use anyhow::Result;

use crate::changes::commit_id;
use crate::paths::Layout;
use crate::run;
use crate::step::Turn;

/// Makes `$2` a clone of `$1`, with one more commit for uncommitted and new files, and links the
/// setup `$3`. It also fetches the commit `$4`, if there is one. git rewrites only the files that
/// differ, so builds stay incremental.
const COPY: &str = r#"unset $(git rev-parse --local-env-vars)
    git init -q "$2"; cd "$2"
    git fetch -q --update-shallow "$1" HEAD ${4:-}
    commit=FETCH_HEAD date=$(git log -1 --format=%cI FETCH_HEAD)
    tree=$(export GIT_DIR="$PWD/.git" GIT_INDEX_FILE="$PWD/.git/next" GIT_WORK_TREE="$1"
        cd "$1" && git read-tree $commit && git add --all && git write-tree)
    [ $tree = $(git rev-parse $commit^{tree}) ] ||
        commit=$(GIT_AUTHOR_DATE=$date GIT_COMMITTER_DATE=$date git -c user.name=xtask \
            -c user.email=xtask@conclave.invalid commit-tree -p $commit -m uncommitted $tree)
    git reset -q --hard $commit; git clean -qfd
    mkdir -p target; ln -sfn "$3" target/setup
    echo $tree"#;

/// Updates the copy, and runs this command line there. `base` is the argument of `--changed`.
pub(super) fn run_again(layout: &Layout, base: Option<&str>) -> Result<()> {
    // In the copy, a name such as `main` or `HEAD~2` would mean another commit, or none.
    let base = base.map(|name| commit_id(layout, name)).transpose()?;
    let copy = real_directory(&layout.snapshot())?;
    let _turn = Turn::take_in(&copy.join("target"), "tree")?;
    let tree = update(layout, base.as_deref())?;
    println!("testing tree {} in {}", tree.trim(), copy.display());
    // This program is built from the same sources, and finds its checkout by that variable.
    let mut command = Command::new("/proc/self/exe");
    command.env("CARGO_MANIFEST_DIR", copy.join("tools/xtask"));
    command.current_dir(&copy);
    command.env("CARGO_TARGET_DIR", copy.join("target"));
    // Nobody debugs or edits here, so choose the least total work. A panic still names its line.
    command.envs([
        ("CARGO_INCREMENTAL", "0"),
        ("CARGO_PROFILE_DEV_CODEGEN_UNITS", "1"),
        ("CARGO_PROFILE_DEV_DEBUG", "0"),
    ]);
    command.args(std::env::args_os().skip(1));
    command.args(base.map(|commit| format!("--changed={commit}")));
    run::visible("the tier", command.arg("--in-place"))
}

/// Creates a directory, and resolves the links to it. Build tools would take each spelling of the
/// path for another directory.
fn real_directory(path: &Path) -> Result<PathBuf> {
    fs::create_dir_all(path)
        .and_then(|()| path.canonicalize())
        .with_context(|| format!("creating {}", path.display()))
}

/// Returns git's id of the copied tree.
fn update(layout: &Layout, base: Option<&str>) -> Result<String> {
    let mut command = Command::new("sh");
    command.args(["-euc", COPY, "sh"]).arg(layout.workspace());
    command.arg(layout.snapshot());
    command.arg(real_directory(&layout.setup())?);
    run::output("copying the checkout", command.args(base))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copy_follows_uncommitted_work_and_keeps_unchanged_files() {
        let dir = std::env::temp_dir().join(format!("xtask snapshot {}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let shell = |script: &str| {
            run::output(
                "sh",
                Command::new("sh").current_dir(&dir).args(["-ec", script]),
            )
            .unwrap()
        };
        shell(
            "git init -q; echo /target >.gitignore; echo 1 | tee same edited removed
            git add .; git -c user.name=t -c user.email=t@t.invalid commit -qm t",
        );
        let layout = Layout::below(&dir);
        assert_eq!(
            update(&layout, None).unwrap(),
            shell("git rev-parse HEAD^{tree}")
        );
        shell("echo 2 >edited; echo 3 >new; rm removed");
        let untouched = || shell("git status --short; stat -c %y target/tree/same");
        let before = untouched();
        update(&layout, None).unwrap();
        assert_eq!(untouched(), before);
        assert_eq!(
            shell("cd target/tree; echo * $(cat edited new)"),
            "edited new same target 2 3\n"
        );

        let base =
            shell("git -c user.name=t -c user.email=t@t.invalid commit-tree HEAD^{tree} -m b");
        update(&layout, Some(base.trim())).unwrap();
        let changed = shell(&format!("cd target/tree; git diff --name-only {base}"));
        assert_eq!(changed, "edited\nnew\nremoved\n");
        fs::remove_dir_all(&dir).unwrap();
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Compares the prepared tree with the kernel it claims to be of.
//!
//! Nothing in this kernel detects a module built against a differing tree; it would corrupt memory
//! instead. Rule: the structures a module of ours touches have the sizes that the kernel's own
//! type information (BTF) gives them, or there is no build. How they are compared is in `tree.sh`.

use std::fs;
use std::path::Path;

use anyhow::Context;
use anyhow::Result;

use crate::apt::Kernel;
use crate::kernel::Kernels;
use crate::kernel::TREE;
use crate::paths::inside;
use crate::run::Log;

const KBUILD: &str = include_str!("../kernel/sizes/Kbuild");
const SOURCE: &str = include_str!("../kernel/sizes/sizes.c");

/// Everything the verdict depends on beside the tree.
pub(crate) fn key() -> String {
    format!("{KBUILD}{SOURCE}")
}

/// Writes the sources of the comparison.
fn write(dir: &Path) -> Result<()> {
    fs::create_dir_all(dir).with_context(|| format!("creating {}", dir.display()))?;
    fs::write(dir.join("Kbuild"), KBUILD).context("writing Kbuild")?;
    fs::write(dir.join("sizes.c"), SOURCE).context("writing sizes.c")
}

/// Fails if a structure differs.
pub(crate) fn check(kernels: &Kernels<'_>, kernel: &Kernel, log: &Log) -> Result<()> {
    let place = format!("{}/sizes-{}", inside::BUILD, kernel.series);
    write(&kernels.in_root(&place))?;
    let kdir = inside::kdir(&kernel.release);
    let args = ["sizes", kdir.as_str(), &place, &kernel.release];
    kernels
        .shell("comparing structures", TREE, &args, log)
        .context("remove target/setup/stamps/kernel-* and call setup again")
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::process::Command;

    use super::*;

    const NM: &str = "0000000000000000 0000000000000320 B size_of_sock\n\
        0000000000000320 00000000000000c0 B size_of_file_lock\n0000000000000000 T other\n";

    const PAHOLE: &str = "struct sock {\n\tstruct sock_common __sk_common; /* 0 136 */\n\n\
        \t/* size: 800, cachelines: 13, members: 111 */\n};\nstruct file_lock {\n\
        \tint a;\n\t/* size: 192, cachelines: 3 */\n};\n";

    /// The script's output for two lists; nothing if they agree.
    fn compare(name: &str, ours: &str, theirs: &str) -> Option<String> {
        let dir = std::env::temp_dir().join(format!("xtask-{name}-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let files: [PathBuf; 2] = ["ours", "theirs"].map(|file| dir.join(file));
        fs::write(&files[0], ours).unwrap();
        fs::write(&files[1], theirs).unwrap();
        let mut command = Command::new("sh");
        command.args(["-euc", TREE, "sh", "compare"]).args(&files);
        let output = command.arg("7.2.1").output().unwrap();
        fs::remove_dir_all(&dir).unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.success(), said.is_empty(), "{said}");
        (!output.status.success()).then_some(said)
    }

    #[test]
    fn equal_sizes_pass() {
        assert_eq!(compare("equal", NM, PAHOLE), None);
    }

    #[test]
    fn other_size_or_missing_structure_fails() {
        let grown = PAHOLE.replace("size: 800", "size: 808");
        let error = compare("grown", NM, &grown).unwrap();
        assert!(
            error.contains("struct sock has 800 bytes, really 808"),
            "{error}"
        );
        assert!(!error.contains("file_lock"), "{error}");
        let error = compare("none", NM, "").unwrap();
        assert!(error.contains("struct file_lock is unknown"), "{error}");
    }

    #[test]
    fn object_without_sizes_is_an_error() {
        assert!(compare("empty", "0000 T other\n", PAHOLE).is_some());
    }
}

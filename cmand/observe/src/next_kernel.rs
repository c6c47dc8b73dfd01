// SPDX-License-Identifier: GPL-2.0-only
//! Finds out whether this node would lose Conclave's module at its next boot.

use std::path::Path;

use dlm_users::files::entries;
use dlm_users::files::text;

/// The newest kernel, which a boot loader starts by default, if it lacks Conclave's module although
/// the running one uses that.
pub(crate) fn without_module(root: &Path) -> Option<String> {
    // The in-tree module has no such parameter.
    root.join("sys/module/dlm/parameters/extensions")
        .metadata()
        .ok()?;
    let images = entries(&root.join("boot"));
    let releases = images
        .iter()
        .filter_map(|image| image.file_name()?.to_str()?.strip_prefix("vmlinuz-"));
    let newest = releases.max_by_key(|release| numbers(release))?;
    let modules = text(&root.join(format!("lib/modules/{newest}/modules.dep")));
    let mut files = modules.lines().filter_map(|line| line.split(':').next());
    let has_module = files.any(|file| file.contains("/dlm.ko") && !file.starts_with("kernel/"));
    (!has_module).then(|| newest.to_owned())
}

fn numbers(release: &str) -> Vec<u64> {
    let parts = release.split(|letter: char| !letter.is_ascii_digit());
    parts.filter_map(|part| part.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_kernel_needs_the_module_and_only_if_it_is_in_use() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        for release in ["0-rescue-99", "5.14.0-99.el9", "5.14.0-741.el9"] {
            write(&format!("boot/vmlinuz-{release}"), "");
        }
        let modules = "lib/modules/5.14.0-741.el9/modules.dep";
        write(modules, "kernel/fs/dlm/dlm.ko.xz:\nextra/ocfs2_dlm.ko:");
        assert_eq!(without_module(root.path()), None);
        write("sys/module/dlm/parameters/extensions", "1");
        assert_eq!(without_module(root.path()).unwrap(), "5.14.0-741.el9");
        write(modules, "extra/dlm.ko.xz: kernel/fs/configfs/configfs.ko");
        assert_eq!(without_module(root.path()), None);
    }
}

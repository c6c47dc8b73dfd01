// SPDX-License-Identifier: GPL-2.0-only
//! Whether the kernel sends CANCEL for a POSIX lock request whose task was interrupted or killed.
//!
//! The records cannot tell: kernels with and without CANCEL both call theirs version 1.2.

use dlm_controld_core::Module;

/// The first release of Linux whose in-tree module sends CANCEL.
const FIRST: (u32, u32) = (6, 6);

/// `release` is that of `uname -r`. In doubt the answer is no: a wrong no interrupts a thread that
/// waits while another closes the file, and a wrong yes leaves a lock that nobody releases.
pub(crate) fn is_sent(module: Module, release: &str) -> bool {
    match module {
        Module::Conclave => true,
        Module::InTree { .. } => series(release).is_some_and(|series| series >= FIRST),
    }
}

fn series(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split(|letter: char| !letter.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_release_decides_for_the_in_tree_module_only() {
        let in_tree = Module::InTree {
            release_recover: false,
        };
        for (release, expected) in [
            ("5.10.0-32-amd64", false),
            ("6.1.0-37-amd64", false),
            ("6.5.13", false),
            ("6.6-rc1", true),
            ("6.12.48+deb13-amd64", true),
            ("7.0.1", true),
            ("7", false),
            ("", false),
        ] {
            assert_eq!(is_sent(in_tree, release), expected, "{release}");
            assert!(is_sent(Module::Conclave, release), "{release}");
        }
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! The built files that nodes are made of, and where they are below the target directory.
//!
//! | File | Made by |
//! | --- | --- |
//! | `kernel` | setup: a link to the directory of the chosen kernel series |
//! | `kernel/stock/vmlinuz`, `kernel/initramfs.cpio`, `kernel/root.erofs` | setup |
//! | `setup/image/root` | setup: the files of `root.erofs`, for daemons in namespaces |
//! | `setup/image/init`, `setup/image/busybox` | setup: static programs for initramfs-only nodes |
//! | `kernel/uml/smp/linux` | setup with `--uml`; with `--fast` below `fast` |
//! | `payload/payload.erofs`, and what is in it beside it | payload |
//! | `kmod/uml/dlm.ko` | kmod with `--uml`; with `--fast` below `uml-fast` |
//! | `kmod/planted-uml/planted.ko` | kmod with `--uml --source qemu-test/planted` |
//! | `kmod/bench-uml/dlmbench.ko` | kmod with `--uml --source qemu-test/bench` |

use std::path::Path;
use std::path::PathBuf;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;

use crate::spec::Kind;

/// The files below one target directory.
#[derive(Clone, Debug)]
pub struct Assets {
    target: PathBuf,
    /// The directory of the kernel that QEMU nodes boot, below `target`.
    kernel: String,
}

impl Assets {
    /// `target` is the workspace's target directory.
    pub fn new(target: &Path) -> Self {
        Assets {
            target: target.to_owned(),
            kernel: "kernel".to_owned(),
        }
    }

    /// The same with the kernel of a stable Debian release.
    pub fn of_series(&self, series: &str) -> Self {
        Assets {
            target: self.target.clone(),
            kernel: format!("setup/linux-{series}"),
        }
    }

    /// The files of arm64 nodes, whose root image includes the payload.
    pub fn of_arm64(&self) -> Self {
        Assets {
            target: self.target.join("arm64"),
            kernel: "node".to_owned(),
        }
    }

    /// The target directory.
    pub fn target(&self) -> &Path {
        &self.target
    }

    /// Kernel of QEMU nodes.
    pub fn kernel(&self) -> Result<PathBuf> {
        self.find(&format!("{}/stock/vmlinuz", self.kernel), "setup")
    }

    /// Initramfs of QEMU nodes.
    pub fn initramfs(&self) -> Result<PathBuf> {
        self.find(&format!("{}/initramfs.cpio", self.kernel), "setup")
    }

    /// Root file system of QEMU nodes.
    pub fn root_image(&self) -> Result<PathBuf> {
        self.find(&format!("{}/root.erofs", self.kernel), "setup")
    }

    /// Our own programs and modules for QEMU nodes; nodes boot without it as well.
    pub fn payload(&self) -> Option<PathBuf> {
        self.find("payload/payload.erofs", "payload").ok()
    }

    /// Files of that file system, as a tree.
    pub fn image_tree(&self) -> Result<PathBuf> {
        self.find("setup/image/root/usr/sbin/corosync", "setup")?;
        // The path to mount must not be a symbolic link.
        let tree = self.target.join("setup/image/root");
        tree.canonicalize()
            .with_context(|| tree.display().to_string())
    }

    /// The source tree of the kernel.
    pub fn kernel_source(&self) -> Result<PathBuf> {
        let trees = std::fs::read_dir(self.target.join("setup/root/usr/src/conclave-kernel"))?;
        let trees = trees.flatten().map(|tree| tree.path());
        let source = trees
            .filter(|tree| tree.join("fs/gfs2/glock.c").exists())
            .max();
        source.context("no kernel source; run `cargo xtask setup --uml`")
    }

    /// Files of the payload, as a tree.
    pub fn payload_tree(&self) -> Result<PathBuf> {
        self.find("payload/bin/group-load", "payload")?;
        self.find("payload/clients/cpgload", "payload")?;
        Ok(self.target.join("payload"))
    }

    /// A User Mode Linux kernel.
    pub fn uml(&self, kind: Kind) -> Result<PathBuf> {
        let (dir, option, _) = names(kind)?;
        self.find(
            &format!("kernel/uml/{dir}/linux"),
            &format!("setup {option}"),
        )
    }

    /// The lock manager's module for User Mode Linux.
    pub fn uml_module(&self, kind: Kind) -> Result<PathBuf> {
        let (_, option, build) = names(kind)?;
        self.find(&format!("kmod/{build}/dlm.ko"), &format!("kmod {option}"))
    }

    /// Directory with the modules of a User Mode Linux kernel, the in-tree lock manager among them.
    pub fn uml_modules(&self, kind: Kind) -> Result<PathBuf> {
        let (dir, option, _) = names(kind)?;
        let modules = format!("kernel/uml/{dir}/modules");
        self.find(&format!("{modules}/dlm.ko"), &format!("setup {option}"))?;
        Ok(self.target.join(modules))
    }

    /// The module with planted faults for User Mode Linux.
    pub fn uml_planted_module(&self) -> Result<PathBuf> {
        let command = "kmod --uml --source qemu-test/planted";
        self.find("kmod/planted-uml/planted.ko", command)
    }

    /// The module of an earlier release, for User Mode Linux.
    pub fn uml_released_module(&self, version: &str) -> Result<PathBuf> {
        let path = format!("kmod/release-{version}-uml/dlm.ko");
        self.find(&path, "vm run upgrade upgrade-0.2.0")
    }

    /// The module that measures lock managers, for User Mode Linux.
    pub fn uml_bench_module(&self, kind: Kind) -> Result<PathBuf> {
        let (_, option, build) = names(kind)?;
        let command = format!("kmod {option} --source qemu-test/bench");
        self.find(&format!("kmod/bench-{build}/dlmbench.ko"), &command)
    }

    /// Init as a static program.
    pub fn init(&self) -> Result<PathBuf> {
        self.find("setup/image/init", "setup")
    }

    /// Busybox as a static program.
    pub fn busybox(&self) -> Result<PathBuf> {
        self.find("setup/image/busybox", "setup")
    }

    /// The result file that `cargo xtask bench` writes for a bench.
    pub fn bench_result(&self, name: &str) -> PathBuf {
        self.target.join("bench").join(format!("{name}.json"))
    }

    /// Where `cargo xtask bench --profile` says how often each instruction was executed.
    pub fn bench_addresses(&self, name: &str) -> PathBuf {
        self.target.join("bench").join(format!("{name}.txt"))
    }

    fn find(&self, name: &str, command: &str) -> Result<PathBuf> {
        let path = self.target.join(name);
        if !path.is_file() {
            bail!(
                "{} is missing; `cargo xtask {command}` makes it",
                path.display()
            );
        }
        Ok(path)
    }
}

/// The names for a kind of User Mode Linux: the directory of its kernel, the option of commands
/// that make something for it, and the directory of what is built for it.
fn names(kind: Kind) -> Result<(&'static str, &'static str, &'static str)> {
    match kind {
        Kind::Qemu => bail!("a virtual machine has the distribution's kernel"),
        Kind::Uml => Ok(("smp", "--uml", "uml")),
        Kind::Kasan => Ok(("kasan", "--kasan", "uml-kasan")),
        Kind::Fast => Ok(("fast", "--fast", "uml-fast")),
    }
}

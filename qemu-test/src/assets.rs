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
//!
//! `kernel`, `payload` and `kmod` exist once for each variant: a kernel series with a build of the
//! module. `CONCLAVE_VARIANT` names their directory if it is not the target directory.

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
    variant: PathBuf,
    /// The directory of the kernel that nodes boot.
    kernel: PathBuf,
}

impl Assets {
    /// `target` is the workspace's target directory.
    pub fn new(target: &Path) -> Self {
        let variant = target.join(std::env::var_os("CONCLAVE_VARIANT").unwrap_or_default());
        Assets {
            target: target.to_owned(),
            kernel: variant.join("kernel"),
            variant,
        }
    }

    /// The same with the kernel of a stable Debian release.
    pub fn of_series(&self, series: &str) -> Self {
        Assets {
            kernel: self.target.join(format!("setup/linux-{series}")),
            ..self.clone()
        }
    }

    /// The kernel of another series, with the payload that was built for it.
    pub fn of_variant(&self, series: &str) -> Self {
        Assets {
            variant: self.target.join(format!("linux-{series}")),
            ..self.of_series(series)
        }
    }

    /// The files of arm64 nodes, whose root image includes the payload.
    pub fn of_arm64(&self) -> Self {
        Assets {
            target: self.target.join("arm64"),
            variant: self.target.join("arm64"),
            kernel: self.target.join("arm64/node"),
        }
    }

    /// The target directory.
    pub fn target(&self) -> &Path {
        &self.target
    }

    /// Kernel of QEMU nodes.
    pub fn kernel(&self) -> Result<PathBuf> {
        find(&self.kernel, "stock/vmlinuz", "setup")
    }

    /// Initramfs of QEMU nodes.
    pub fn initramfs(&self) -> Result<PathBuf> {
        find(&self.kernel, "initramfs.cpio", "setup")
    }

    /// Root file system of QEMU nodes.
    pub fn root_image(&self) -> Result<PathBuf> {
        find(&self.kernel, "root.erofs", "setup")
    }

    /// Our own programs and modules for QEMU nodes; nodes boot without it as well.
    pub fn payload(&self) -> Option<PathBuf> {
        find(&self.variant, "payload/payload.erofs", "payload").ok()
    }

    /// Files of that file system, as a tree.
    pub fn image_tree(&self) -> Result<PathBuf> {
        find(&self.target, "setup/image/root/usr/sbin/corosync", "setup")?;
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
        find(&self.variant, "payload/bin/group-load", "payload")?;
        find(&self.variant, "payload/clients/cpgload", "payload")?;
        Ok(self.variant.join("payload"))
    }

    /// A User Mode Linux kernel.
    pub fn uml(&self, kind: Kind) -> Result<PathBuf> {
        let (dir, option, _) = names(kind)?;
        find(
            &self.variant,
            &format!("kernel/uml/{dir}/linux"),
            &format!("setup {option}"),
        )
    }

    /// The lock manager's module for User Mode Linux.
    pub fn uml_module(&self, kind: Kind) -> Result<PathBuf> {
        let (_, option, build) = names(kind)?;
        find(
            &self.variant,
            &format!("kmod/{build}/dlm.ko"),
            &format!("kmod {option}"),
        )
    }

    /// Directory with the modules of a User Mode Linux kernel, the in-tree lock manager among them.
    pub fn uml_modules(&self, kind: Kind) -> Result<PathBuf> {
        let (dir, option, _) = names(kind)?;
        let modules = format!("kernel/uml/{dir}/modules");
        find(
            &self.variant,
            &format!("{modules}/dlm.ko"),
            &format!("setup {option}"),
        )?;
        Ok(self.variant.join(modules))
    }

    /// The module with planted faults for User Mode Linux.
    pub fn uml_planted_module(&self) -> Result<PathBuf> {
        let command = "kmod --uml --source qemu-test/planted";
        find(&self.variant, "kmod/planted-uml/planted.ko", command)
    }

    /// The module of the last release, for User Mode Linux.
    pub fn uml_released_module(&self, version: &str) -> Result<PathBuf> {
        let path = format!("kmod/release-{version}-uml/dlm.ko");
        find(&self.variant, &path, "vm run")
    }

    /// The module that measures lock managers, for User Mode Linux.
    pub fn uml_bench_module(&self, kind: Kind) -> Result<PathBuf> {
        let (_, option, build) = names(kind)?;
        let command = format!("kmod {option} --source qemu-test/bench");
        find(
            &self.variant,
            &format!("kmod/bench-{build}/dlmbench.ko"),
            &command,
        )
    }

    /// Init as a static program.
    pub fn init(&self) -> Result<PathBuf> {
        find(&self.target, "setup/image/init", "setup")
    }

    /// Busybox as a static program.
    pub fn busybox(&self) -> Result<PathBuf> {
        find(&self.target, "setup/image/busybox", "setup")
    }

    /// The result file that `cargo xtask bench` writes for a bench.
    pub fn bench_result(&self, name: &str) -> PathBuf {
        self.target.join("bench").join(format!("{name}.json"))
    }

    /// Where `cargo xtask bench --profile` says how often each instruction was executed.
    pub fn bench_addresses(&self, name: &str) -> PathBuf {
        self.target.join("bench").join(format!("{name}.txt"))
    }
}

fn find(dir: &Path, name: &str, command: &str) -> Result<PathBuf> {
    let path = dir.join(name);
    if !path.is_file() {
        bail!(
            "{} is missing; `cargo xtask {command}` makes it",
            path.display()
        );
    }
    Ok(path)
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

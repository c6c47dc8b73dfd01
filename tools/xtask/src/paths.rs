// SPDX-License-Identifier: GPL-2.0-only
//! Where everything lies: the one place that knows the layout of `target/`.
//!
//! Not here: what is in those places, and who makes it. Rule: nothing is written outside the
//! workspace's `target/` directory.

use std::path::Path;
use std::path::PathBuf;

use crate::series;
use crate::series::Series;

/// Paths of one checkout.
#[derive(Debug, Clone)]
pub(crate) struct Layout {
    workspace: PathBuf,
    target: PathBuf,
    wanted_series: Option<Series>,
    is_rust_for_linux: bool,
}

impl Layout {
    /// The checkout this program was built from (or the one cargo runs it for).
    pub(crate) fn find() -> Layout {
        let manifest = std::env::var_os("CARGO_MANIFEST_DIR")
            .map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from);
        let workspace = manifest
            .ancestors()
            .nth(2)
            .map_or(manifest.clone(), Path::to_path_buf);
        let target = std::env::var_os("CARGO_TARGET_DIR")
            .and_then(|dir| std::path::absolute(dir).ok())
            .unwrap_or_else(|| workspace.join("target"));
        Layout {
            workspace,
            target,
            wanted_series: None,
            is_rust_for_linux: false,
        }
    }

    /// The same checkout, built for the kernel of this series instead of the default one.
    pub(crate) fn for_series(self, wanted_series: Option<Series>) -> Layout {
        Layout {
            wanted_series,
            ..self
        }
    }

    /// The same checkout, built for Debian 13's own kernel.
    pub(crate) fn for_stock(&self) -> Layout {
        self.clone()
            .for_series(Some(series::STOCK))
            .with_rust_for_linux(false)
    }

    /// The same checkout, with the module built as Rust for Linux instead of with its own runtime.
    pub(crate) fn with_rust_for_linux(self, is_rust_for_linux: bool) -> Layout {
        Layout {
            is_rust_for_linux,
            ..self
        }
    }

    /// Whether the module is built as Rust for Linux.
    pub(crate) fn is_rust_for_linux(&self) -> bool {
        self.is_rust_for_linux
    }

    /// The directory of this kernel series and this build of the module. Each variant has its own
    /// modules and payload, so nodes of several can run at once.
    pub(crate) fn variant(&self) -> PathBuf {
        let mut dir = self.target();
        dir.extend(self.wanted_series.map(|series| format!("linux-{series}")));
        dir.extend(self.is_rust_for_linux.then_some("rust-for-linux"));
        dir
    }

    /// A layout below any directory, for tests.
    #[cfg(test)]
    pub(crate) fn below(workspace: &Path) -> Layout {
        Layout {
            workspace: workspace.to_path_buf(),
            target: workspace.join("target"),
            wanted_series: None,
            is_rust_for_linux: false,
        }
    }

    /// The checkout itself.
    pub(crate) fn workspace(&self) -> &Path {
        &self.workspace
    }

    /// Cargo's target directory: `CARGO_TARGET_DIR`, or `target/` in the checkout.
    pub(crate) fn target(&self) -> PathBuf {
        self.target.clone()
    }

    /// Everything `setup` makes.
    pub(crate) fn setup(&self) -> PathBuf {
        self.target().join("setup")
    }

    /// One file per finished step, holding the inputs it was made from.
    pub(crate) fn stamps(&self) -> PathBuf {
        self.setup().join("stamps")
    }

    /// Long outputs of long commands.
    pub(crate) fn logs(&self) -> PathBuf {
        self.setup().join("logs")
    }

    /// Outputs of what is built for this checkout alone.
    pub(crate) fn own_logs(&self) -> PathBuf {
        self.variant().join("logs")
    }

    /// The results of test jobs. Their keys are valid for any checkout.
    pub(crate) fn results(&self) -> PathBuf {
        self.setup().join("results")
    }

    /// The copy of the checkout in which the long tiers run.
    pub(crate) fn snapshot(&self) -> PathBuf {
        self.target().join("tree")
    }

    /// Name of this checkout among those that build in one root.
    pub(crate) fn tag(&self) -> String {
        let path = self.workspace.to_string_lossy();
        path.trim_matches('/').replace('/', "-")
    }

    /// The trixie root with compilers and the kernel tree.
    pub(crate) fn root(&self) -> PathBuf {
        self.setup().join("root")
    }

    /// What nodes boot with the kernel of one series: `stock/` (`vmlinuz`, `config`, `release`,
    /// `modules/`), `root.erofs`, `initramfs.cpio`, and `uml/` with a directory per flavour.
    pub(crate) fn kernel(&self, series: Series) -> PathBuf {
        self.setup().join(format!("linux-{series}"))
    }

    /// A link to the [`Layout::kernel`] of this variant; the runner follows it.
    pub(crate) fn current_kernel(&self) -> PathBuf {
        self.variant().join("kernel")
    }

    /// The parts of the node image that all series share: `root/`, `init` and `busybox`.
    pub(crate) fn image(&self) -> PathBuf {
        self.setup().join("image")
    }

    /// The series that `--kernel` asks for.
    pub(crate) fn wanted_series(&self) -> Option<Series> {
        self.wanted_series
    }

    /// Finished kernel modules of ours.
    pub(crate) fn kmod(&self) -> PathBuf {
        self.variant().join("kmod")
    }

    /// The directory that changes with our code and is mounted at `/opt/conclave` in a node.
    pub(crate) fn payload(&self) -> PathBuf {
        self.variant().join("payload")
    }
}

/// Paths as seen inside the trixie root.
pub(crate) mod inside {
    /// The kernel source as packaged, our User Mode Linux patches applied.
    pub(crate) fn source(release: &str) -> String {
        format!("{}/{release}-source", KERNELS)
    }

    /// The prepared tree modules are built against (`KDIR`).
    pub(crate) fn kdir(release: &str) -> String {
        format!("{KERNELS}/{release}")
    }

    /// The headers as their packages install them.
    pub(crate) fn headers(release: &str) -> String {
        format!("/usr/src/linux-headers-{release}")
    }

    /// The build tree of a User Mode Linux flavour.
    pub(crate) fn uml(release: &str, flavour: &str) -> String {
        format!("{KERNELS}/{release}-uml-{flavour}")
    }

    /// Parent of all kernel trees.
    pub(crate) const KERNELS: &str = "/usr/src/conclave-kernel";

    /// Where sources are copied to be built.
    pub(crate) const BUILD: &str = "/build";
}

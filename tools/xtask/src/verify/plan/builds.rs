// SPDX-License-Identifier: GPL-2.0-only
//! The builds that tests need, with their inputs. Each is planned once, when a test asks for it.

use anyhow::Result;

use crate::kmod::NOT_KERNEL;
use crate::paths::Layout;
use crate::programs::PROGRAMS;
use crate::series;
use crate::series::Series;
use crate::setup;
use crate::verify::job::Job;
use crate::verify::job::hash;
use crate::verify::sources::Files;
use crate::verify::sources::Sources;

/// A kernel series and a build of the module.
#[derive(Debug, Clone, Copy)]
pub(super) struct Variant {
    pub(super) series: Option<Series>,
    pub(super) is_rust_for_linux: bool,
}

impl Variant {
    /// What the users of Debian 13 run.
    pub(super) const STOCK: Variant = Variant {
        series: Some(series::STOCK),
        is_rust_for_linux: false,
    };

    /// The variant of most scenarios.
    pub(super) fn of(layout: &Layout) -> Variant {
        Variant {
            series: layout.wanted_series(),
            is_rust_for_linux: false,
        }
    }

    pub(super) fn command(self, command: &str) -> String {
        let mut words = Vec::from_iter(self.series.map(|it| format!("--kernel={it}")));
        words.extend(
            self.is_rust_for_linux
                .then(|| "--rust-for-linux".to_owned()),
        );
        words.push(command.to_owned());
        words.join(" ")
    }

    /// A job whose name and command have this variant.
    pub(super) fn job(self, name: &str, command: &str) -> Job {
        let mut name = name.to_owned();
        name.extend(self.series.map(|series| format!(":{series}")));
        name.extend(self.is_rust_for_linux.then_some(":rust-for-linux"));
        Job::new(name, self.command(command))
    }
}

/// The builds of a plan, each after those that it needs.
pub(super) struct Builds<'a> {
    layout: &'a Layout,
    sources: &'a Sources,
    programs: Files,
    simulator: Files,
    module: u64,
    jobs: Vec<Job>,
}

impl<'a> Builds<'a> {
    pub(super) fn new(layout: &'a Layout, sources: &'a Sources) -> Result<Self> {
        let mut programs = sources.of_programs(&PROGRAMS)?;
        // The workspace's build has no BPF, and the examples are not among the programs.
        programs.extend(sources.below("cmand/bpf/ tools/conclave/examples/"));
        programs.extend(tools(sources, "install.rs payload programs"));
        let mut module = sources.below("kmod/ qemu-test/bench/ qemu-test/planted/");
        module.retain(|path, _| !path.split('/').any(|dir| NOT_KERNEL.contains(&dir)));
        module.extend(sources.below("tools/xtask/kernel/"));
        module.extend(tools(sources, "kernel kmod root setup sizes uml"));
        let simulator = sources.of_programs(&["sim"])?;
        Ok(Builds {
            layout,
            sources,
            programs,
            simulator,
            module: hash(module),
            jobs: Vec::new(),
        })
    }

    pub(super) fn into_jobs(self) -> Vec<Job> {
        self.jobs
    }

    fn add(&mut self, job: Job) -> Job {
        if self.jobs.iter().all(|it| it.name != job.name) {
            self.jobs.push(job.clone());
        }
        job
    }

    /// The programs as the packages have them.
    pub(super) fn programs(&mut self) -> Job {
        self.add(Job::new("build:programs", "task build release").reading(&self.programs))
    }

    pub(super) fn simulations(&mut self) -> Job {
        self.add(Job::new("build:simulations", "task build checked").reading(&self.simulator))
    }

    pub(super) fn module_inputs(&self, variant: Variant) -> u64 {
        hash((
            self.module,
            setup::versions(&self.layout.clone().for_series(variant.series)),
        ))
    }

    /// The kernel and the modules for this kind of node.
    pub(super) fn modules(&mut self, variant: Variant, kind: &str) -> Job {
        let job = variant.job(
            &format!("build:modules@{kind}"),
            &format!("task modules {kind}"),
        );
        self.add(job.reading(self.module_inputs(variant)))
    }

    /// The payload for this kind of node, with the programs of this profile. The payloads of one
    /// variant are the same image, to which each build adds.
    pub(super) fn nodes(&mut self, variant: Variant, kind: &str, profile: &str) -> Job {
        let job = variant.job(
            &format!("build:nodes@{kind}"),
            &format!("task payload {profile}"),
        );
        let job = match profile {
            "release" => job.after(&self.programs()),
            _ => job.reading(&self.programs),
        };
        let job = job.after(&self.modules(variant, kind));
        let inputs = self.sources.below("tests/clients/ qemu-test/init/");
        self.add(job.reading((inputs, tools(self.sources, "clients image"))))
    }

    /// One of [`crate::extras`].
    pub(super) fn extra(&mut self, name: &str) -> Job {
        let (sources, variant) = (self.sources, Variant::of(self.layout));
        let job = Job::new(
            format!("build:{name}"),
            variant.command(&format!("task extra {name}")),
        );
        let job =
            match name {
                "deb" => self
                    .packaging(job)
                    .after(&self.modules(Variant::STOCK, "qemu")),
                "dist" => job
                    .after(&self.extra("deb"))
                    .reading(sources.below(
                        "tools/conclave/ tools/xtask/packages/dist tools/xtask/packages/rpm",
                    ))
                    .reading(tools(sources, "consumers dist rpm")),
                "debian-12" | "debian-13" => job
                    .after(&self.extra("dist"))
                    .reading(sources.below(
                        "tools/xtask/packages/fresh README.md docs/install.md docs/guide.md",
                    ))
                    .reading(tools(sources, "fresh")),
                "linux-6.1" | "linux-6.12" => job.after(&self.programs()).reading(self.module),
                "arm64" => {
                    let job = self
                        .packaging(job)
                        .reading(self.module_inputs(Variant::STOCK));
                    job.reading(sources.below("tools/xtask/arm64/ tools/xtask/src/arm64"))
                }
                "consumers" => job
                    .reading(sources.below("tools/conclave/ docs/programming.md"))
                    .reading(tools(sources, "consumers released")),
                _ => job.reading(tools(sources, "released")),
            };
        self.add(job.reading(tools(sources, "extras")))
    }

    /// The packages contain the manual, but only the names of its pages can change a result.
    fn packaging(&mut self, job: Job) -> Job {
        let sources = self.sources;
        job.after(&self.programs())
            .reading(sources.below("tools/packaging/ tools/xtask/packages/build"))
            .reading(sources.select(|it| it.contains("/systemd/") || it.contains("/prometheus/")))
            .reading(tools(sources, "bindgen deb install licences manpages"))
            .reading(Vec::from_iter(sources.select(super::is_page).into_keys()))
    }
}

/// These modules of xtask.
pub(super) fn tools(sources: &Sources, names: &str) -> Files {
    let of = |name| sources.below(&format!("tools/xtask/src/{name}"));
    names.split(' ').flat_map(of).collect()
}

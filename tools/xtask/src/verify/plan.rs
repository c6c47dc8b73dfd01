// SPDX-License-Identifier: GPL-2.0-only
//! The jobs of each tier, with their inputs. Those that boot nodes are in [`scenarios`].

mod builds;
mod scenarios;

use std::path::Path;
use std::process::Command;

use anyhow::Context;
use anyhow::Result;
use serde_json::Value;

use self::builds::Builds;
use self::builds::Variant;
use self::scenarios::Scenarios;
use super::job::Job;
use super::job::hash;
use super::sources::Files;
use super::sources::Sources;
use crate::build;
use crate::changes::Changes;
use crate::paths::Layout;
use crate::released;
use crate::run;
use crate::setup;

/// The simulator's features that few of the mixed seeds draw.
const RARE_FEATURES: &str = "single-fault lost-state,tokens shutdowns witness,commands maintenance \
    watchdog pill-copies deadlocks services drills,tokens,groupd reservations claims";

/// A group of jobs. `Long` covers all others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tier {
    Quick,
    Default,
    Full,
    Platforms,
    Long,
}

/// What must exist before a tier can be planned.
pub(super) fn preparation(tier: Tier) -> Vec<Job> {
    let setup = Job::new("build:setup", Variant::STOCK.command("setup")).with_load(1);
    let mut jobs = vec![Job::new("build:workspace", "task build dev").with_load(1)];
    jobs.extend((tier > Tier::Quick).then_some(setup));
    jobs
}

/// Collects the tests of a tier.
pub(super) struct Plan<'a> {
    layout: &'a Layout,
    sources: &'a Sources,
    builds: Builds<'a>,
    tier: Tier,
    tests: Vec<Job>,
}

impl Plan<'_> {
    /// The tests of a tier, after the builds that they need.
    pub(super) fn jobs(layout: &Layout, tier: Tier, changes: Option<&Changes>) -> Result<Vec<Job>> {
        let sources = &Sources::read(layout)?;
        let builds = Builds::new(layout, sources)?;
        let mut plan = Plan {
            layout,
            sources,
            builds,
            tier,
            tests: Vec::new(),
        };
        let is_full = matches!(tier, Tier::Full | Tier::Long);
        if tier != Tier::Platforms {
            plan.checks();
            plan.workspace()?;
            plan.simulations()?;
        }
        if is_full || changes.is_some_and(Changes::touch_modules) {
            plan.rust_for_linux();
        }
        if is_full || changes.is_some_and(Changes::touch_monitoring) {
            plan.monitoring();
        }
        if is_full || changes.is_some_and(Changes::touch_packages) {
            plan.deb();
        }
        if tier >= Tier::Platforms {
            plan.headers()?;
        }
        let scenarios = Scenarios::jobs(layout, sources, &mut plan.builds, tier, changes)?;
        plan.tests.extend(scenarios);
        if is_full {
            plan.faults()?;
            plan.differential()?;
        }
        if is_full || changes.is_some_and(Changes::touch_library) {
            plan.python();
        }
        let compiler = run::output("rustc", Command::new("rustc").arg("--version"))?;
        let manifests =
            sources.select(|path| path.contains("Cargo.") || path.starts_with(".cargo"));
        let tasks = builds::tools(sources, "verify/task build.rs nodes paths run.rs");
        let jobs = plan.builds.into_jobs().into_iter().chain(plan.tests);
        Ok(jobs
            .map(|job| job.reading((&compiler, &manifests, &tasks)))
            .collect())
    }

    fn checks(&mut self) {
        let sources = self.sources;
        let (code, all) = (
            sources.select(|path| !is_page(path)),
            sources.select(|_| true),
        );
        let bpf = if self.tier >= Tier::Full { "--bpf" } else { "" };
        self.tests.extend([
            Job::new("rules", "check --quick")
                .reading(&all)
                .with_load(100),
            Job::new("manpages", "task manpages")
                .reading(&all)
                .with_load(50),
            Job::new("try", "task try").reading(&code).with_load(50),
        ]);
        if self.tier > Tier::Quick {
            let linters = sources.below("tools/xtask/src/checks tools/xtask/src/consumers");
            let library = sources.below("tools/conclave/ cmand/groupd/services/ clippy rustfmt");
            self.tests.extend([
                Job::new("lint:scripts", "task lint-scripts").reading(&code),
                Job::new("lint:python", "task lint-python").reading((library, &linters)),
            ]);
        }
        let examples = sources.with_named(sources.below("tools/conclave/"));
        self.tests.extend([
            Job::new("doctests", "task doctests").reading((&code, examples)),
            Job::new("lint:clippy", format!("task clippy {bpf}")).reading(&code),
        ]);
    }

    /// Builds and lints the modules as Rust for Linux. The other build lints itself.
    fn rust_for_linux(&mut self) {
        let variant = Variant::of(self.layout);
        let linter = self.sources.below("tools/xtask/src/checks");
        let job = Job::new("lint:modules", variant.command("task lint-modules"));
        self.tests
            .push(job.reading((self.builds.module_inputs(variant), linter)));
    }

    fn python(&mut self) {
        let job = Job::new("test:python", "task test-python").with_load(50);
        let job = job.after(&self.builds.extra("consumers"));
        let job = job.reading(self.sources.below("docs/python.md"));
        self.tests
            .push(job.reading(self.test_inputs("tools/conclave")));
    }

    /// One job for the tests of each package.
    fn workspace(&mut self) -> Result<()> {
        let mut cargo = build::cargo(self.layout.workspace());
        cargo.args(["metadata", "--no-deps", "--format-version=1"]);
        let metadata: Value = serde_json::from_str(&run::output("cargo metadata", &mut cargo)?)?;
        for package in metadata["packages"].as_array().context("no packages")? {
            let text = |field: &str| {
                package[field]
                    .as_str()
                    .context("a package without its path")
            };
            let manifest =
                Path::new(text("manifest_path")?).strip_prefix(self.layout.workspace())?;
            let dir = manifest
                .parent()
                .and_then(Path::to_str)
                .context("no directory")?;
            let mut targets = package["targets"].as_array().into_iter().flatten();
            if targets.any(|target| target["test"] == true) {
                let job = self.package(text("name")?, dir);
                self.tests.push(job);
            }
        }
        Ok(())
    }

    fn package(&mut self, name: &str, dir: &str) -> Job {
        let (seeds, slow) = match self.tier {
            // The job `monitoring` runs its ignored tests.
            _ if name == "conclave-exporter" => (0, ""),
            Tier::Quick | Tier::Default | Tier::Platforms => (0, ""),
            Tier::Full => (200, "--include-ignored --skip=very_slow"),
            Tier::Long => (20_000, "--include-ignored"),
        };
        let job = |args: String| Job::new(format!("test:{name}"), format!("task tests {args}"));
        let is_simulation = build::SIMULATIONS.contains(&name);
        if is_simulation && seeds > 0 {
            let own = match name {
                "sim" => "tests/tests/",
                // The simulator does not read the unit tests among the module's sources.
                "dlm-core" => "kmod/",
                _ => dir,
            };
            let job = job(format!("checked {dir} --seeds={seeds} -- {slow}"));
            return job
                .after(&self.builds.simulations())
                .reading(self.sources.below(own));
        }
        let job = match is_simulation || name.ends_with("-core") {
            true => job(format!("dev {dir} -- {slow}")),
            // The tests of daemons mostly wait.
            false => job(format!("dev {dir} -- {slow} --test-threads=8")).with_load(65),
        };
        job.reading(self.test_inputs(dir))
    }

    /// A test can run any program of the product, and read any fixture.
    fn test_inputs(&self, dir: &str) -> Files {
        let is_tool = |path: &str| path.starts_with("qemu-test") || path.starts_with("tools/xtask");
        if is_tool(dir) || dir == "tests/docs" {
            return self.sources.select(|_| true);
        }
        let mut files = self
            .sources
            .with_named(self.sources.below(&format!("{dir}/")));
        files.extend(self.sources.select(|path| !is_page(path) && !is_tool(path)));
        files
    }

    fn simulations(&mut self) -> Result<()> {
        let sources = self.sources.of_programs(&["sim"])?;
        if self.tier < Tier::Full {
            let job = Job::new("sim", "task program dev sim -- --seeds=60");
            self.tests.push(job.reading(sources));
            return Ok(());
        }
        // With the commit's id instead, any unrelated edit would make a failing seed vanish.
        let first = hash(sources) >> 32;
        let build = self.builds.simulations();
        let mut add = |name: &str, seeds: u32, option: &str| {
            let seeds = if self.tier == Tier::Long {
                20_000
            } else {
                seeds
            };
            let command = format!("task program checked sim -- --seeds={seeds} {option}");
            self.tests
                .push(Job::new(format!("sim:{name}"), command).after(&build));
        };
        add("mixed", 1000, "--coverage");
        add("commit", 500, &format!("--first={first}"));
        for (index, features) in RARE_FEATURES.split(' ').enumerate() {
            add(
                features,
                100,
                &format!("--with={features} --first={}", 1001 + 200 * index),
            );
        }
        Ok(())
    }

    fn faults(&mut self) -> Result<()> {
        let (programs, nemesis) = (
            self.builds.programs(),
            self.sources.of_programs(&["nemesis"])?,
        );
        for seed in [3, 4, 9, 14, 16, 25] {
            let command = format!("task program release nemesis -- --seed={seed}");
            let job = Job::new(format!("nemesis:{seed}"), command).with_load(25);
            self.tests.push(job.after(&programs).reading(&nemesis));
        }
        let parsers = self.sources.of_programs(&["fuzz-seeds"])?;
        let inputs = (
            parsers,
            self.sources.below("tests/fuzz/ tools/xtask/src/fuzz"),
        );
        if self.tier == Tier::Full {
            self.tests.push(Job::new("fuzz", "fuzz").reading(inputs));
            return Ok(());
        }
        let agents = self
            .sources
            .below("tools/xtask/src/agents tools/xtask/packages/agents");
        self.tests.extend([
            Job::new("fuzz", "fuzz --long").reading(&inputs),
            Job::new("fuzz:planted", "fuzz --planted").reading(&inputs),
            Job::new("agents", "agents")
                .after(&programs)
                .reading(agents)
                .with_load(100),
        ]);
        Ok(())
    }

    /// Every fourth seed starts with an upgrade from the last release.
    fn differential(&mut self) -> Result<()> {
        let sources = self.sources.of_programs(&["differential"])?;
        let (programs, release) = (self.builds.programs(), self.builds.extra(released::NAME));
        for seed in 1..=if self.tier == Tier::Full { 4 } else { 100 } {
            let name = format!("differential:{seed}");
            let command = format!("task program release differential -- --seed={seed}");
            let job = match seed % 4 {
                0 => {
                    let option = format!("--upgrade-from=target/setup/{}/bin", released::NAME);
                    Job::new(name, format!("{command} {option}")).after(&release)
                }
                _ => Job::new(name, command),
            };
            self.tests
                .push(job.with_load(25).after(&programs).reading(&sources));
        }
        let outages = if self.tier == Tier::Full {
            "all-paused,switch-reboot,sbd-membership-crash --shape=witness,three"
        } else {
            "all"
        };
        let command = format!("task program release differential -- --outage={outages}");
        let job = Job::new("differential:outages", command);
        self.tests
            .push(job.with_load(50).after(&programs).reading(&sources));
        Ok(())
    }

    fn monitoring(&mut self) {
        let tools = self
            .sources
            .below("tools/xtask/src/monitoring tools/xtask/src/trial");
        let job = Job::new("monitoring", "task monitoring").with_load(100);
        self.tests
            .push(job.reading((tools, self.test_inputs("tools/exporter"))));
    }

    fn deb(&mut self) {
        let inputs = self.sources.below("docs/guide.md tools/xtask/packages/");
        let manpages = self.sources.select(|path| path.contains("/man/"));
        let job = Job::new("deb", Variant::STOCK.command("task deb")).with_load(100);
        self.tests.push(
            job.after(&self.builds.extra("deb"))
                .reading((inputs, manpages)),
        );
    }

    fn headers(&mut self) -> Result<()> {
        let offers = std::fs::read(setup::offers_file(self.layout))?;
        let job = Job::new("headers", Variant::STOCK.command("headers")).reading(offers);
        let test = self
            .sources
            .below("tools/xtask/src/headers tools/xtask/packages/headers");
        self.tests
            .push(job.reading((self.builds.module_inputs(Variant::STOCK), test)));
        Ok(())
    }
}

fn is_page(path: &str) -> bool {
    path.ends_with(".md") || path.starts_with("docs/") || path.contains("/man/")
}

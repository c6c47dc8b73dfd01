// SPDX-License-Identifier: GPL-2.0-only
//! `cargo xtask test`: which steps each test tier runs.
//!
//! Steps are reported one after the other, and a failed step does not stop the run. A step that
//! could not run has failed. The default tier builds the workspace once, in the dev profile, and
//! runs the simulator, the runner and the daemons of that build by path. The full tier groups its
//! steps into [`parts`] that can run on their own.

mod full;
mod parts;
mod record;

use std::process::Command;
use std::thread::Scope;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;

use self::parts::PARTS;
use self::parts::SeedClass;
use self::parts::Work;
use crate::agents;
use crate::build;
use crate::build::Profile;
use crate::build::cargo;
use crate::changes::Changes;
use crate::checks;
use crate::consumers;
use crate::deb;
use crate::fuzz;
use crate::kmod;
use crate::kmod::Kind;
use crate::manpages;
use crate::monitoring;
use crate::nodes::Needs;
use crate::nodes::Runner;
use crate::paths::Layout;
use crate::report::Report;
use crate::report::Tally;
use crate::report::counted;
use crate::rpm;
use crate::run;
use crate::scripts;
use crate::setup;
use crate::setup::Prepared;
use crate::trial;

/// Workspace tests that are slow, and run only with `--full` and `--long`.
const SLOW_TESTS: [&str; 19] = [
    "a_pause_while_a_node_joins_is_no_failure",
    "whatever_happens_to_links_costs_no_view_while_one_passes_in_each_direction",
    "a_change_of_any_votes_at_once_is_found",
    "a_stream_of_messages_has_no_longer_gap_when_a_link_fails",
    "members_change_the_key_under_load_and_lose_no_view_and_no_message",
    "a_node_that_goes_over_before_all_have_agreed_is_found",
    "stateless_nodes_keep_every_rule_and_are_never_expelled",
    "who_is_killed_at_any_step_comes_back_with_what_is_on_its_disk",
    "the_largest_cluster_orders",
    "runs_are_worth_their_time",
    "a_surviving_half_resumes_and_removes_nodes",
    "metadata_that_timed_out_is_fetched_again",
    "three_and_four_nodes_agree",
    "a_lost_state_file_revives_no_view_and_repeats_no_number",
    "two_parts_never_act_whoever_is_away",
    "keys_change_whatever_fails_and_never_back",
    "every_planted_mistake_is_found",
    "a_cluster_that_begins_without_all_is_found",
    "half_an_hour_of_loss_and_pauses_costs_no_view",
];

/// Arguments of `cargo xtask test`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("tier"))]
pub(crate) struct Args {
    /// Only user space; needs no root, no Debian and no kernel tree.
    #[arg(long, group = "tier")]
    quick: bool,
    /// Also the scenarios, package checks and benches that guard what changed since commit BASE.
    #[arg(long, group = "tier", value_name = "BASE")]
    changed: Option<String>,
    /// Release programs, most scenarios, fuzzing, packages, benches: runs the parts that have not
    /// passed on this source tree.
    #[arg(long, group = "tier")]
    full: bool,
    /// With --full: run this part, even if it has passed; may be repeated.
    #[arg(long, value_name = "NAME", requires = "full", conflicts_with_all = OTHER_TIERS)]
    part: Vec<String>,
    /// With --full: run nothing, and list the parts with their results on this source tree.
    #[arg(long, requires = "full", conflicts_with = "part", conflicts_with_all = OTHER_TIERS)]
    list: bool,
    /// Hours: more seeds and inputs, faults planted for the fuzzers, all scenarios on every kind
    /// of node.
    #[arg(long, group = "tier")]
    long: bool,
}

/// clap does not require an option that conflicts with a given one.
const OTHER_TIERS: [&str; 3] = ["quick", "changed", "long"];

/// How much is tested; each tier covers the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Tier {
    Quick,
    Default,
    Full,
    Long,
}

impl Tier {
    /// Seeds of each simulation.
    fn seeds(self) -> &'static str {
        match self {
            Tier::Quick | Tier::Default => "60",
            Tier::Full => "1000",
            Tier::Long => "20000",
        }
    }

    /// Seeds of the comparison with the in-tree module.
    fn oracle_seeds(self) -> &'static str {
        match self {
            Tier::Quick | Tier::Default => "300",
            Tier::Full => "3000",
            Tier::Long => "100000",
        }
    }
}

/// Cores with a simulation among their tests: the package, the cargo arguments that select the
/// simulation, and the variable that sets its number of seeds.
const CORES: [(&str, &[&str], &str); 4] = [
    ("cmand-core", &["--lib", "seeds"], "CORE_TEST_SEEDS"),
    ("dlm_controld-core", &["--test", "sim"], "SEEDS"),
    ("dlm_controld-core", &["--lib", "plock::node"], "SEEDS"),
    ("sim", &["--test", "groupd", "seeds"], "SEEDS"),
];

/// The default tier's only QEMU scenario. It tests the own runtime, and the others Rust for Linux.
const ON_STOCK_KERNEL: &str = "main-job";

/// Threads per test program. The daemons' tests mostly wait, so this may exceed the processors.
const TEST_THREADS: usize = 8;

/// Runs a tier and prints its report.
pub(crate) fn run(layout: &Layout, args: &Args) -> Result<()> {
    let tier = match (args.quick, args.full, args.long) {
        (true, ..) => Tier::Quick,
        (_, true, _) => Tier::Full,
        (.., true) => Tier::Long,
        (false, false, false) => Tier::Default,
    };
    if args.list {
        return full::list(layout);
    }
    if tier == Tier::Full {
        return full::run(layout, &args.part, |part| {
            let mut test = Test::new(layout, tier);
            test.work(part.work);
            test.report
        });
    }
    let base = args.changed.as_deref();
    let changes = base.map(|base| Changes::since(layout, base)).transpose()?;
    let mut test = Test::new(layout, tier);
    if tier == Tier::Long {
        test.long();
    } else {
        test.everyday(changes.as_ref());
    }
    test.report.close()
}

/// One run of a tier, or of a part of the full tier.
#[derive(Debug)]
struct Test<'a> {
    layout: &'a Layout,
    tier: Tier,
    report: Report,
    /// The result of the setup, if it has succeeded.
    prepared: Option<Prepared>,
    /// Whether the workspace was built, once that has been tried.
    is_built: Option<bool>,
    runner: Runner,
}

impl<'a> Test<'a> {
    fn new(layout: &'a Layout, tier: Tier) -> Self {
        Self {
            layout,
            tier,
            report: Report::default(),
            prepared: None,
            is_built: None,
            runner: Runner::of_workspace(layout),
        }
    }

    /// The quick and the default tier.
    fn everyday(&mut self, changes: Option<&Changes>) {
        let (layout, tier) = (self.layout, self.tier);
        checks::form(layout, &mut self.report);
        if tier == Tier::Quick {
            self.step("clippy", |_| checks::clippy(layout, false));
        } else {
            self.setup();
        }
        if !self.build() {
            return;
        }
        let prepared = self.prepared.take();
        std::thread::scope(|scope| {
            if let Some(prepared) = prepared.as_ref().filter(|it| it.kernel.has_source) {
                build_modules_ahead(scope, layout, prepared);
            }
            self.workspace();
            self.step("simulation", |_| {
                let mut command = Command::new(Profile::Dev.dir(layout).join("sim"));
                run::visible("sim", command.args(["--seeds", tier.seeds()]))
            });
        });
        self.prepared = prepared;
        if tier == Tier::Quick {
            return;
        }
        let names = self.select(&["--tier", "default"], &["*"]);
        let (stock, others) = names.into_iter().partition(|name| name == ON_STOCK_KERNEL);
        // Clippy holds cargo's lock, so the nodes are built first. They then mostly wait, which
        // leaves processor time for the linters.
        let needs = self.prepare_scenarios("scenarios", others);
        self.lints_beside(|test| {
            test.run_prepared("scenarios", needs);
            test.oracle();
        });
        self.variant(&layout.for_stock(), |test| {
            test.run_scenarios("scenarios on the stock kernel", stock);
        });
        if let Some(changes) = changes {
            self.guards_of(changes);
        }
    }

    /// The work of a part of the full tier, with the setup and the build that it needs.
    fn work(&mut self, work: Work) {
        match work {
            Work::Checks => {
                self.setup();
                checks::form(self.layout, &mut self.report);
                self.lints_beside(|_| {});
            }
            Work::Simulation(classes) => self.simulation(classes),
            Work::Nemesis(seeds) => self.nemesis(seeds),
            Work::CoreSeeds => self.core_seeds(),
            Work::Fuzzing => self.fuzzing(),
            Work::Workspace if self.build() => self.workspace(),
            Work::SlowTests if self.build() => self.cargo_test("slow tests", SLOW_TESTS),
            Work::Monitoring if self.build() => self.monitoring(),
            Work::Deb => self.deb(),
            Work::Dkms => self.dkms(),
            Work::Rpm => self.rpm(),
            Work::StockKernel(patterns) if self.build() => {
                self.variant(&self.layout.for_stock(), |test| {
                    test.scenarios("scenarios on the stock kernel", &[], patterns);
                });
            }
            Work::OwnRuntime(patterns) if self.build() => {
                self.variant(&self.layout.clone().with_own_runtime(true), |test| {
                    test.scenarios("scenarios with the own runtime", &[], patterns);
                    test.oracle();
                });
            }
            Work::Oracle if self.setup() && self.build() => self.oracle(),
            Work::Scenarios(patterns) if self.setup() && self.build() => {
                self.scenarios("scenarios", &["--tier", "full"], patterns);
            }
            Work::Benches(patterns) if self.setup() && self.build() => self.benches(patterns),
            // The report has the failure of the setup or the build.
            Work::Workspace
            | Work::SlowTests
            | Work::Monitoring
            | Work::StockKernel(_)
            | Work::OwnRuntime(_)
            | Work::Oracle
            | Work::Scenarios(_)
            | Work::Benches(_) => {}
        }
    }

    /// The long tier: the parts of the full one with more inputs, all scenarios, and more.
    fn long(&mut self) {
        let layout = self.layout;
        for part in PARTS {
            if !matches!(part.work, Work::Scenarios(_)) {
                self.work(part.work);
            }
        }
        if !self.build() {
            return;
        }
        self.scenarios("scenarios", &[], &["*"]);
        self.step("simulation of 64 nodes", |tally| {
            let mut command = cargo(layout.workspace());
            command.args(["test", "--release", "--package", "sim", "--", "--ignored"]);
            counted(&mut command, tally)
        });
        self.with_setup("agents", |prepared, tally| {
            counted(&mut agents::command(layout, prepared)?, tally)
        });
        for (seed, minutes) in [("2", "15"), ("3", "120")] {
            let mut command = self.runner.command("vm");
            command.args(["run", "storm", "--seed", seed, "--minutes", minutes]);
            self.step(&format!("storm of {minutes} minutes"), |tally| {
                counted(&mut command, tally)
            });
        }
    }

    /// What `--changed` adds to the default tier, run as the full tier runs it.
    fn guards_of(&mut self, changes: &Changes) {
        if changes.touch_monitoring() {
            self.monitoring();
        }
        self.tier = Tier::Full;
        if changes.touch_packages() {
            self.deb();
            self.rpm();
        }
        let mut selection = vec!["--guarding"];
        selection.extend(changes.paths());
        if selection.len() > 1 {
            self.scenarios("scenarios that guard the change", &selection, &["*"]);
        }
        if changes.touch_benches() {
            self.benches(&["*"]);
        }
    }

    /// Runs steps for another kernel or another build of the module.
    fn variant(&mut self, layout: &Layout, work: impl FnOnce(&mut Test<'_>)) {
        let mut test = Test::new(layout, self.tier);
        if test.setup() {
            work(&mut test);
        }
        self.report.merge(test.report);
    }

    /// Runs the setup unless it has succeeded; true if it has.
    fn setup(&mut self) -> bool {
        let options = setup::Options {
            image: true,
            uml: true,
            kasan: self.tier == Tier::Long,
            ..setup::Options::default()
        };
        self.prepared.is_some()
            || self.report.step("setup", |_| {
                self.prepared = Some(setup::run(self.layout, options)?);
                Ok(())
            })
    }

    /// Builds the workspace once. Without that, later steps would test an older build.
    fn build(&mut self) -> bool {
        let (layout, report) = (self.layout, &mut self.report);
        let build = || report.step("build", |_| build::workspace(layout).map(drop));
        *self.is_built.get_or_insert_with(build)
    }

    /// Lints the modules, and then the rest while `work` runs.
    fn lints_beside(&mut self, work: impl FnOnce(&mut Self)) {
        let (layout, has_bpf) = (self.layout, self.tier >= Tier::Full);
        self.with_setup("clippy of the modules", |prepared, _| {
            checks::clippy_of_modules(layout, prepared)
        });
        std::thread::scope(|scope| {
            // One thread, because each of them may run apt.
            let lints = scope.spawn(|| {
                let clippy = use_idle_time().and_then(|()| checks::clippy(layout, has_bpf));
                (clippy, scripts::lint(layout).and(consumers::lint(layout)))
            });
            work(self);
            let mut others = Ok(());
            self.step("clippy", |_| {
                let clippy;
                (clippy, others) = lints.join().expect("a lint does not panic");
                clippy
            });
            self.step("lints of the scripts and the Python module", |_| others);
        });
    }

    fn workspace(&mut self) {
        let (layout, runner) = (self.layout, &self.runner);
        self.report.step("parts of the full tier", |_| {
            let scenarios = runner.scenarios(&["--tier", "full"])?;
            checks::none_of(parts::gaps(&scenarios, &runner.benches()?))
        });
        let programs = Profile::Dev.dir(layout);
        let skipped = SLOW_TESTS.iter().flat_map(|name| ["--skip", name]);
        self.cargo_test("cargo test", skipped);
        self.step("manual pages", |_| {
            checks::none_of(manpages::violations(layout, &programs)?)
        });
        self.step("try", |_| trial::run_with(&programs));
    }

    fn cargo_test(&mut self, name: &str, filter: impl IntoIterator<Item = &'static str>) {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let threads = processors.max(TEST_THREADS).to_string();
        let mut command = cargo(self.layout.workspace());
        command.args(["test", "--workspace", "--no-fail-fast", "--"]);
        command.args(filter).env("RUST_TEST_THREADS", threads);
        self.step(name, |tally| counted(&mut command, tally));
    }

    fn nemesis(&mut self, seeds: &[&str]) {
        let layout = self.layout;
        self.step("nemesis", |_| {
            seeds.iter().try_for_each(|seed| {
                run::visible("nemesis", nemesis(layout)?.args(["--seed", seed]))
            })
        });
    }

    fn simulation(&mut self, classes: &[SeedClass]) {
        let (layout, tier) = (self.layout, self.tier);
        for &(name, option) in classes {
            self.step(name, |_| {
                let seeds = [option, "--seeds", tier.seeds()];
                run::visible("sim", sim(layout)?.args(seeds))
            });
        }
    }

    fn core_seeds(&mut self) {
        let (layout, tier) = (self.layout, self.tier);
        for (core, filter, variable) in CORES {
            let name = format!("simulation of {core} {}", filter.join(" "));
            self.step(&name, |tally| {
                let mut command = cargo(layout.workspace());
                command.args(["test", "--quiet", "--release", "--package", core]);
                counted(command.args(filter).env(variable, tier.seeds()), tally)
            });
        }
    }

    fn fuzzing(&mut self) {
        let (layout, tier) = (self.layout, self.tier);
        self.step("fuzzing", |tally| {
            let runs = if tier == Tier::Long {
                fuzz::RUNS_LONG
            } else {
                fuzz::RUNS
            };
            (tally.passed, tally.failed) = fuzz::run(layout, &[], runs)?;
            if tier == Tier::Long {
                let (passed, failed) = fuzz::run_planted(layout, &[])?;
                tally.passed += passed;
                tally.failed += failed;
            }
            if tally.failed > 0 {
                bail!("{} targets", tally.failed);
            }
            Ok(())
        });
    }

    fn monitoring(&mut self) {
        let layout = self.layout;
        self.step("monitoring", |tally| {
            counted(&mut monitoring::command(layout)?, tally)
        });
    }

    /// Runs the scenarios that these arguments of `vm list` select, and that match a pattern.
    fn scenarios(&mut self, name: &str, selection: &[&str], patterns: &[&str]) {
        let names = self.select(selection, patterns);
        self.run_scenarios(name, names);
    }

    fn select(&mut self, selection: &[&str], patterns: &[&str]) -> Vec<String> {
        let names = self.runner.scenarios(selection).unwrap_or_else(|error| {
            self.step("list of scenarios", |_| Err(error));
            Vec::new()
        });
        parts::select(&names, patterns)
    }

    fn run_scenarios(&mut self, name: &str, scenarios: Vec<String>) {
        let needs = self.prepare_scenarios(name, scenarios);
        self.run_prepared(name, needs);
    }

    /// Builds the nodes. Returns `None` if that has failed, or if there are no scenarios.
    fn prepare_scenarios(&mut self, name: &str, scenarios: Vec<String>) -> Option<Needs> {
        let mut needs = self.needs();
        needs.kasan = needs.uml && self.tier == Tier::Long;
        needs.scenarios = scenarios;
        (!needs.scenarios.is_empty() && self.prepare_nodes(name, &needs)).then_some(needs)
    }

    fn run_prepared(&mut self, name: &str, needs: Option<Needs>) {
        let Some(needs) = needs else { return };
        let runner = &self.runner;
        self.report.step(name, |tally| {
            let cases = match needs.uml {
                true => needs.scenarios,
                false => runner.on_qemu(&needs.scenarios)?,
            };
            ensure!(!cases.is_empty(), "none of them can run on this kernel");
            let mut command = runner.command("vm");
            command.arg("run").args(cases);
            // Emulated nodes miss the default timeouts under the load of a scenario made for UML.
            command.args((needs.is_tolerant || !needs.uml).then_some("--tolerant"));
            counted(command.args(needs.kasan.then_some("--long")), tally)
        });
    }

    fn oracle(&mut self) {
        let mut command = self.runner.command("oracle");
        command.args(["--seeds", self.tier.oracle_seeds()]);
        command.args((!self.needs().uml).then_some("--kind=qemu"));
        // In the default tier, the scenarios have prepared the nodes.
        if self.tier == Tier::Default || self.prepare_nodes("the oracle", &self.needs()) {
            self.step("oracle", |_| run::visible("oracle", &mut command));
        }
    }

    /// Checks that every figure of the matching benches can be measured; the values are not judged.
    fn benches(&mut self, patterns: &[&str]) {
        let needs = Needs {
            etcd: true,
            ..self.needs()
        };
        if self.prepare_nodes("benches", &needs) {
            let runner = &self.runner;
            self.report.step("benches", |_| {
                let names = parts::select(&runner.benches()?, patterns);
                run::visible("bench", runner.command("bench").arg("--quick").args(names))
            });
        }
    }

    fn needs(&self) -> Needs {
        let uml = self
            .prepared
            .as_ref()
            .is_some_and(|it| it.kernel.has_source);
        Needs {
            uml,
            is_uml_only: uml && self.tier == Tier::Default,
            is_tolerant: self.tier == Tier::Default,
            ..Needs::default()
        }
    }

    fn prepare_nodes(&mut self, purpose: &str, needs: &Needs) -> bool {
        let layout = self.layout;
        self.with_setup(&format!("nodes for {purpose}"), |prepared, _| {
            needs.build(layout, prepared)
        })
    }

    fn deb(&mut self) {
        self.packages("Debian packages", |layout, prepared| {
            deb::build(layout, prepared)?;
            deb::try_packages(layout, prepared)?;
            deb::follow_guide(layout, prepared)
        });
    }

    fn dkms(&mut self) {
        self.packages("DKMS", |layout, prepared| {
            deb::build(layout, prepared)?;
            deb::try_dkms(layout, prepared)
        });
    }

    fn rpm(&mut self) {
        self.packages("RPM package", rpm::build);
    }

    /// Packages are built for Debian 13's own kernel.
    fn packages(&mut self, name: &str, work: fn(&Layout, &Prepared) -> Result<()>) {
        let stock = self.layout.for_stock();
        self.step(name, |_| {
            work(&stock, &setup::run(&stock, setup::Options::default())?)
        });
    }

    /// Runs a step; true if it passed.
    fn step(&mut self, name: &str, work: impl FnOnce(&mut Tally) -> Result<()>) -> bool {
        self.report.step(name, work)
    }

    /// Runs a step that needs the setup; true if it passed.
    fn with_setup(
        &mut self,
        name: &str,
        work: impl FnOnce(&Prepared, &mut Tally) -> Result<()>,
    ) -> bool {
        let prepared = self.prepared.as_ref().context("the setup failed");
        self.report.step(name, |tally| work(prepared?, tally))
    }
}

/// Builds and lints the modules in the processor time that waiting tests leave unused.
///
/// Results are ignored: later steps repeat these builds, which is quick if they have succeeded.
fn build_modules_ahead<'a>(scope: &'a Scope<'a, '_>, layout: &'a Layout, prepared: &'a Prepared) {
    let steps: [fn(&Layout, &Prepared) -> Result<()>; 3] = [
        checks::clippy_of_modules,
        kmod::build_for_uml,
        |layout, _| {
            let stock = layout.for_stock();
            let prepared = setup::run(&stock, setup::Options::default())?;
            kmod::build_all(&stock, &prepared, Kind::X86, &["kmod", kmod::BENCH])
        },
    ];
    for step in steps {
        scope.spawn(move || use_idle_time().and_then(|()| step(layout, prepared)));
    }
}

/// Gives the lowest priority to this thread and the processes that it starts.
fn use_idle_time() -> Result<()> {
    let thread = nix::unistd::gettid().to_string();
    let mut command = Command::new("chrt");
    run::output("chrt", command.args(["--idle", "--pid", "0", &thread])).map(drop)
}

/// Builds the optimized simulator, and returns the command that runs it.
pub(crate) fn sim(layout: &Layout) -> Result<Command> {
    let programs = build::programs(layout, Profile::Checked, &["sim"])?;
    Ok(Command::new(programs.join("sim")))
}

/// Builds the nemesis and the programs that it runs.
pub(crate) fn nemesis(layout: &Layout) -> Result<Command> {
    let names = [
        "nemesis",
        "cmand",
        "fenced",
        "fenced-watchdog",
        "groupd",
        "witnessd",
        "cman_tool",
    ];
    let programs = build::programs(layout, Profile::Release, &names)?;
    Ok(Command::new(programs.join("nemesis")))
}

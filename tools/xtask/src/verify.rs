// SPDX-License-Identifier: GPL-2.0-only
//! `cargo xtask test`: which parts each test tier runs.
//!
//! Parts run one after the other, and a failed part does not stop the run. A part that could not
//! run has failed. The default tier builds the workspace once, in the dev profile, and runs the
//! simulator, the runner and the daemons of that build by path.

use std::process::Command;
use std::thread::Scope;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;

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
const SLOW_TESTS: [&str; 9] = [
    "runs_are_worth_their_time",
    "nothing_is_found_where_nothing_is_planted",
    "metadata_that_timed_out_is_fetched_again",
    "three_and_four_nodes_agree",
    "two_parts_never_act_whoever_is_away",
    "keys_change_whatever_fails_and_never_back",
    "every_planted_mistake_is_found",
    "a_cluster_that_begins_without_all_is_found",
    "half_an_hour_of_loss_and_pauses_costs_no_view",
];

/// Arguments of `cargo xtask test`.
#[derive(Debug, clap::Args)]
#[group(multiple = false)]
pub(crate) struct Args {
    /// Only user space; needs no root, no Debian and no kernel tree.
    #[arg(long)]
    quick: bool,
    /// Also the scenarios, package checks and benches that guard what changed since commit BASE.
    #[arg(long, value_name = "BASE")]
    changed: Option<String>,
    /// About two hours: release programs, most scenarios, fuzzing, packages, benches.
    #[arg(long)]
    full: bool,
    /// Hours: more seeds and inputs, faults planted for the fuzzers, all scenarios on every kind
    /// of node.
    #[arg(long)]
    long: bool,
}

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
            Tier::Quick | Tier::Default => "100",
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
    let base = args.changed.as_deref();
    let changes = base.map(|base| Changes::since(layout, base)).transpose()?;
    let mut test = Test {
        layout,
        tier,
        report: Report::default(),
        prepared: None,
    };
    test.run(changes.as_ref());
    test.report.close()
}

/// One run of a tier.
#[derive(Debug)]
struct Test<'a> {
    layout: &'a Layout,
    tier: Tier,
    report: Report,
    /// The result of the setup, if it has succeeded.
    prepared: Option<Prepared>,
}

impl Test<'_> {
    fn run(&mut self, changes: Option<&Changes>) {
        let (layout, tier) = (self.layout, self.tier);
        if tier > Tier::Quick {
            self.setup();
        }
        checks::form(layout, &mut self.report);
        self.part("clippy", |_| checks::clippy(layout, tier >= Tier::Full));
        // Without this build, the later parts would test the programs of an older one.
        if !self.part("build", |_| build::workspace(layout).map(drop)) {
            return;
        }
        let prepared = self.prepared.take();
        std::thread::scope(|scope| {
            if let Some(prepared) = &prepared {
                build_modules_ahead(scope, layout, prepared);
            }
            self.user_space();
        });
        self.prepared = prepared;
        if tier >= Tier::Full {
            self.more_seeds_and_inputs();
        }
        if tier == Tier::Quick {
            return;
        }
        self.part("lints of the scripts", |_| scripts::lint(layout));
        self.part("lints of the Python module", |_| consumers::lint(layout));
        if tier >= Tier::Full || changes.is_some_and(Changes::touch_monitoring) {
            self.part("monitoring", |tally| {
                counted(&mut monitoring::command(layout)?, tally)
            });
        }
        self.with_setup("clippy of the modules", |prepared, _| {
            checks::clippy_of_modules(layout, prepared)
        });
        let runner = Runner::of_workspace(layout);
        if tier == Tier::Default {
            self.scenarios(&runner, "scenarios", &["--tier", "default"], true);
        } else {
            self.packages();
            let all: &[&str] = if tier == Tier::Long {
                &[]
            } else {
                &["--tier", "full"]
            };
            self.scenarios(&runner, "scenarios", all, false);
        }
        self.part("oracle", |_| {
            let mut command = runner.command("oracle");
            run::visible("oracle", command.args(["--seeds", tier.oracle_seeds()]))
        });
        if tier >= Tier::Full {
            self.benches(&runner);
        }
        if tier == Tier::Long {
            self.hours(&runner);
        }
        if let Some(changes) = changes {
            self.guards_of(changes, &runner);
        }
    }

    fn setup(&mut self) {
        let options = setup::Options {
            image: true,
            uml: true,
            kasan: self.tier == Tier::Long,
            ..setup::Options::default()
        };
        self.report.part("setup", |_| {
            self.prepared = Some(setup::run(self.layout, options)?);
            Ok(())
        });
    }

    fn user_space(&mut self) {
        let (layout, tier) = (self.layout, self.tier);
        let programs = Profile::Dev.dir(layout);
        self.part("cargo test", |tally| {
            let processors = std::thread::available_parallelism().map_or(1, usize::from);
            let mut command = cargo(layout.workspace());
            command.args(["test", "--workspace", "--no-fail-fast", "--"]);
            if tier < Tier::Full {
                command.args(SLOW_TESTS.iter().flat_map(|name| ["--skip", name]));
            }
            command.env(
                "RUST_TEST_THREADS",
                processors.max(TEST_THREADS).to_string(),
            );
            counted(&mut command, tally)
        });
        self.part("manual pages", |_| {
            checks::none_of(manpages::violations(layout, &programs)?)
        });
        self.part("try", |_| trial::run_with(&programs));
        self.part("simulation", |_| {
            let mut command = match tier {
                Tier::Quick | Tier::Default => Command::new(programs.join("sim")),
                Tier::Full | Tier::Long => sim(layout)?,
            };
            run::visible("sim", command.args(["--seeds", tier.seeds()]))
        });
        if matches!(tier, Tier::Full | Tier::Long) {
            for (name, first) in [
                ("simulation with tokens", "6000000"),
                ("simulation with a witness", "1000000"),
                ("simulation with watchdogs", "2000000"),
                ("simulation with both", "3000000"),
                ("simulation with deadlocks", "4000000"),
                ("simulation of the group services", "5000000"),
            ] {
                self.part(name, |_| {
                    let seeds = ["--first", first, "--seeds", tier.seeds()];
                    run::visible("sim", sim(layout)?.args(seeds))
                });
            }
        }
    }

    fn more_seeds_and_inputs(&mut self) {
        let (layout, tier) = (self.layout, self.tier);
        for (core, filter, variable) in CORES {
            let name = format!("simulation of {core} {}", filter.join(" "));
            self.part(&name, |tally| {
                let mut command = cargo(layout.workspace());
                command.args(["test", "--quiet", "--release", "--package", core]);
                counted(command.args(filter).env(variable, tier.seeds()), tally)
            });
        }
        self.part("fuzzing", |tally| {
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

    /// Prepares and runs the scenarios that these arguments of `vm list` select.
    fn scenarios(&mut self, runner: &Runner, name: &str, selection: &[&str], is_tolerant: bool) {
        let (layout, is_long) = (self.layout, self.tier == Tier::Long);
        let mut names = Vec::new();
        let is_ready = self.with_setup(&format!("nodes for {name}"), |prepared, _| {
            names = runner.scenarios(selection)?;
            if names.is_empty() {
                return Ok(());
            }
            let needs = Needs {
                uml: true,
                kasan: is_long,
                is_tolerant,
                scenarios: names.clone(),
                ..Needs::default()
            };
            needs.build(layout, prepared)
        });
        if !is_ready || names.is_empty() {
            return;
        }
        self.part(name, |tally| {
            let mut command = runner.command("vm");
            command.arg("run").args(is_tolerant.then_some("--tolerant"));
            if is_long {
                command.arg("--long");
            } else {
                command.args(&names);
            }
            counted(&mut command, tally)
        });
    }

    fn packages(&mut self) {
        let layout = self.layout;
        self.with_setup("Debian packages", |prepared, _| {
            deb::build(layout, prepared)?;
            deb::try_packages(layout, prepared)?;
            deb::follow_guide(layout, prepared)
        });
        self.with_setup("RPM package", |prepared, _| rpm::build(layout, prepared));
    }

    /// Checks that every figure can be measured; the values are not judged.
    fn benches(&mut self, runner: &Runner) {
        let layout = self.layout;
        self.with_setup("benches", |prepared, _| {
            let needs = Needs {
                etcd: true,
                uml: true,
                ..Needs::default()
            };
            needs.build(layout, prepared)?;
            run::visible("bench", runner.command("bench").arg("--quick"))
        });
    }

    /// The parts that only the long tier has.
    fn hours(&mut self, runner: &Runner) {
        let layout = self.layout;
        self.part("simulation of 64 nodes", |tally| {
            let mut command = cargo(layout.workspace());
            command.args(["test", "--release", "--package", "sim", "--", "--ignored"]);
            counted(&mut command, tally)
        });
        self.with_setup("agents", |prepared, tally| {
            counted(&mut agents::command(layout, prepared)?, tally)
        });
        for (seed, minutes) in [("2", "15"), ("3", "120")] {
            self.part(&format!("storm of {minutes} minutes"), |tally| {
                let args = ["run", "storm", "--seed", seed, "--minutes", minutes];
                counted(runner.command("vm").args(args), tally)
            });
        }
    }

    /// What `--changed` adds to the default tier, run as the full tier runs it.
    fn guards_of(&mut self, changes: &Changes, runner: &Runner) {
        if changes.touch_packages() {
            self.packages();
        }
        let mut selection = vec!["--guarding"];
        selection.extend(changes.paths());
        if selection.len() > 1 {
            self.scenarios(runner, "scenarios that guard the change", &selection, false);
        }
        if changes.touch_benches() {
            self.benches(runner);
        }
    }

    /// Runs a part; true if it passed.
    fn part(&mut self, name: &str, work: impl FnOnce(&mut Tally) -> Result<()>) -> bool {
        self.report.part(name, work)
    }

    /// Runs a part that needs the setup; true if it passed.
    fn with_setup(
        &mut self,
        name: &str,
        work: impl FnOnce(&Prepared, &mut Tally) -> Result<()>,
    ) -> bool {
        let prepared = self.prepared.as_ref().context("the setup failed");
        self.report.part(name, |tally| work(prepared?, tally))
    }
}

/// Builds and lints the modules in the processor time that waiting tests leave unused.
///
/// Results are ignored: later parts repeat these steps, which is quick if they have succeeded.
fn build_modules_ahead<'a>(scope: &'a Scope<'a, '_>, layout: &'a Layout, prepared: &'a Prepared) {
    let steps: [fn(&Layout, &Prepared) -> Result<()>; 3] = [
        checks::clippy_of_modules,
        kmod::build_for_uml,
        |layout, prepared| kmod::build_all(layout, prepared, Kind::X86, &["kmod", kmod::BENCH]),
    ];
    for step in steps {
        scope.spawn(move || {
            // The policy applies to this thread and the processes that it starts.
            let thread = nix::unistd::gettid().to_string();
            run::output(
                "chrt",
                Command::new("chrt").args(["--idle", "--pid", "0", &thread]),
            )?;
            step(layout, prepared)
        });
    }
}

/// Builds the optimized simulator, and returns the command that runs it.
pub(crate) fn sim(layout: &Layout) -> Result<Command> {
    let programs = build::programs(layout, Profile::Release, &["sim"])?;
    Ok(Command::new(programs.join("sim")))
}

// SPDX-License-Identifier: GPL-2.0-only
//! Validates a configuration file: its syntax, this node's place in it, and its fencing. Starts
//! nothing but `-o metadata` of the agents. `config diff` and `config push` use the same findings.

pub(crate) mod guest;
pub(crate) mod timing;

use std::io::Write;
use std::path::Path;

use cluster_cli::explain;
use cluster_observe::health::Check;
use cluster_observe::health::Finding;
use cmand_config as config;
use cmand_config::Config;
use cmand_config::LoadError;
use fence_agent::Plan;
use fence_agent::Severity;
use schemars::JsonSchema;
use serde::Serialize;
use watchdog_driver::Host;

/// The result of checking a configuration file.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Checked {
    /// Path of the file that was checked.
    file: String,
    #[serde(flatten)]
    findings: Findings,
    /// Number of nodes in the file.
    nodes: usize,
    devices: usize,
    /// Agents whose metadata was read.
    agents: Vec<String>,
}

/// The problems of a file, by line.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub(crate) struct Findings {
    /// The reasons to refuse the file.
    errors: Vec<Mistake>,
    /// Problems that do not keep the file from being used, by line.
    warnings: Vec<Mistake>,
}

/// A problem and its remedy.
#[derive(Debug, Serialize, JsonSchema)]
struct Mistake {
    /// Line number, from 1; 0 if no line applies.
    line: usize,
    #[serde(flatten)]
    finding: Finding,
}

impl Findings {
    /// Validates a configuration and its text. Also returns the agents that answered.
    ///
    /// `is_active` says whether the cluster runs with this configuration. A call that two nodes
    /// share is then only a warning: the agent works, and it may be meant to stop both.
    pub(crate) fn of(
        config: &Config,
        text: &str,
        is_active: impl FnOnce() -> bool,
    ) -> std::io::Result<(Self, Vec<String>)> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let mut plan = Plan::of_checker(config);
        runtime.block_on(plan.ask_agents());
        // An agent that does not end is not waited for.
        runtime.shutdown_background();
        let is_shared = |severity| severity == Severity::SharedCall;
        let may_share = plan.errors().any(|error| is_shared(error.severity)) && is_active();
        let mut findings = Self::default();
        if let Err(error) = config::check_length(text) {
            let mistake = Mistake::of_file(Check::CONFIG_INVALID, error);
            findings.errors.push(mistake);
        }
        for complaint in plan.complaints {
            let is_tolerated = may_share && is_shared(complaint.severity);
            let list = if complaint.refuses() && !is_tolerated {
                &mut findings.errors
            } else {
                &mut findings.warnings
            };
            list.push(Mistake {
                line: complaint.line,
                finding: Check::FENCE_CONFIG
                    .fails(complaint.message)
                    .with_remedy("run `cman_tool config check`, and push a corrected file"),
            });
        }
        Ok((findings, plan.known.into_keys().collect()))
    }

    /// Judges this machine's watchdog driver. A missing one may yet be loaded before cmand starts,
    /// so that is only a warning.
    fn judge_driver(&mut self, watchdog: &config::Watchdog) {
        match Host::local().select(&watchdog.device, watchdog.identity.as_deref()) {
            Ok(found) => {
                if let Some(warning) = found.profile.warning() {
                    self.warnings
                        .push(Mistake::of_file(Check::WATCHDOG_DEGRADED, warning));
                }
            }
            Err(error @ watchdog_driver::Error::NeverResets { .. }) => {
                self.errors
                    .push(Mistake::of_file(Check::WATCHDOG_DEGRADED, error));
            }
            Err(error) => self
                .warnings
                .push(Mistake::of_file(Check::WATCHDOG_DEGRADED, error)),
        }
    }

    pub(crate) fn is_good(&self) -> bool {
        self.errors.is_empty()
    }

    /// Each finding with its line in the message, and whether it is an error.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (bool, Finding)> {
        let errors = self.errors.iter().map(|error| (true, error));
        let all = errors.chain(self.warnings.iter().map(|warning| (false, warning)));
        all.map(|(is_error, Mistake { line, finding })| match line {
            0 => (is_error, finding.clone()),
            line => (
                is_error,
                finding
                    .check
                    .fails(format!("cluster.toml:{line}: {finding}")),
            ),
        })
    }

    /// Turns the errors into warnings.
    pub(crate) fn tolerate(&mut self) {
        self.warnings.append(&mut self.errors);
        self.warnings.sort_by_key(|warning| warning.line);
    }

    /// Writes a line for each finding.
    pub(crate) fn render(&self, out: &mut impl Write, file: &str) -> std::io::Result<()> {
        for (label, list) in [("", &self.errors), ("warning: ", &self.warnings)] {
            for Mistake { line, finding } in list {
                match line {
                    0 => writeln!(out, "{file}: {label}{finding}")?,
                    line => writeln!(out, "{file}:{line}: {label}{finding}")?,
                }
            }
        }
        Ok(())
    }
}

impl Mistake {
    fn of_file(check: Check, message: impl ToString) -> Self {
        Self {
            line: 0,
            finding: check.fails(message),
        }
    }
}

impl Checked {
    pub(crate) fn is_good(&self) -> bool {
        self.findings.is_good()
    }

    fn failed(file: &Path, errors: Vec<Mistake>) -> Self {
        let warnings = Vec::new();
        Self {
            file: file.display().to_string(),
            findings: Findings { errors, warnings },
            nodes: 0,
            devices: 0,
            agents: Vec::new(),
        }
    }
}

/// Checks a file. `name`: of this node, instead of the host's. `active` fetches the text of the
/// active configuration, and is called only if the result depends on it.
pub(crate) fn check(
    file: &Path,
    name: Option<&str>,
    active: impl FnOnce() -> Option<String>,
) -> std::io::Result<Checked> {
    let (config, text) = match config::load_text(file) {
        Ok(loaded) => loaded,
        Err(error) => return Ok(Checked::failed(file, mistakes(error))),
    };
    let is_active = || active().is_some_and(|active| active == text);
    let (mut findings, agents) = Findings::of(&config, &text, is_active)?;
    if let Err(error) = config.local_node(name) {
        findings
            .errors
            .insert(0, Mistake::of_file(Check::NODE_SETUP, error));
    }
    if let Some(warning) = guest::warning(&config) {
        let mistake = Mistake::of_file(Check::HEARTBEAT_MARGIN, warning);
        findings.warnings.push(mistake);
    }
    if let Some(finding) = timing::warning(&config) {
        findings.warnings.push(Mistake { line: 0, finding });
    }
    if let Some(watchdog) = &config.watchdog {
        findings.judge_driver(watchdog);
    }
    Ok(Checked {
        file: file.display().to_string(),
        findings,
        nodes: config.nodes.len(),
        devices: config.fence_devices.len(),
        agents,
    })
}

fn mistakes(error: LoadError) -> Vec<Mistake> {
    match error {
        LoadError::Mistakes { mistakes, .. } => {
            let mistakes = mistakes.into_iter();
            let mistakes = mistakes.map(|mistake| Mistake {
                line: mistake.line,
                finding: Check::CONFIG_INVALID.fails(mistake.message),
            });
            mistakes.collect()
        }
        error @ (LoadError::Read { .. } | LoadError::Open { .. }) => vec![Mistake {
            line: 0,
            finding: Check::CONFIG_INVALID.fails(explain(&error)),
        }],
    }
}

/// For people: a line for each finding, and a summary if none is an error.
pub(crate) fn render(out: &mut impl Write, checked: &Checked) -> std::io::Result<()> {
    let Checked {
        file,
        findings,
        nodes,
        devices,
        agents,
    } = checked;
    findings.render(out, file)?;
    if !findings.is_good() {
        return Ok(());
    }
    let agents = match agents.len() {
        0 => "no agents".to_owned(),
        _ => format!("agents {}", agents.join(", ")),
    };
    writeln!(
        out,
        "{file}: good; nodes: {nodes}, fence devices: {devices}, {agents}"
    )
}

// SPDX-License-Identifier: GPL-2.0-only
//! The steps of a command: announced as they begin, skipped in a dry run, and listed in its result.

use std::io::Write;

use anyhow::Context;
use anyhow::Result;
use clap::Args;
use cluster_cli::one_line;
use cluster_cli::tell;
use cluster_rt::exit;
use schemars::JsonSchema;
use serde::Serialize;

use super::host::Ssh;
use crate::Options;
use crate::commands::show;
use crate::verify::Verification;

#[derive(Debug, Args)]
pub(crate) struct Common {
    /// Show the steps, and change nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    #[command(flatten)]
    pub(super) ssh: Ssh,
}

/// What a command did on the nodes.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Progress {
    /// Whether the steps were only shown.
    dry_run: bool,
    /// The steps that changed something, in order. There are none if nothing was left to do.
    steps: Vec<String>,
    /// The configuration that a dry run of `init` would write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) configuration: Option<String>,
    /// The result of `verify` after the last step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) verification: Option<Verification>,
}

impl Progress {
    pub(super) fn new(common: &Common) -> Self {
        Self {
            dry_run: common.dry_run,
            steps: Vec::new(),
            configuration: None,
            verification: None,
        }
    }

    pub(super) fn is_dry(&self) -> bool {
        self.dry_run
    }

    /// Takes a step. `what` is in the imperative: "start cmand on n1".
    pub(super) fn step(&mut self, what: String, action: impl FnOnce() -> Result<()>) -> Result<()> {
        if !self.dry_run {
            tell(&format!("{}\n", one_line(&what)));
            action().with_context(|| format!("cannot {what}"))?;
        }
        self.steps.push(what);
        Ok(())
    }

    /// Prints the result, and returns the exit status.
    pub(super) fn finish(self, options: &Options) -> Result<u8> {
        show(options, &self, |out, _| self.render(out))?;
        let is_good = self.verification.as_ref().is_none_or(Verification::is_good);
        Ok(if is_good { exit::OK } else { exit::NO })
    }

    fn render(&self, out: &mut impl Write) -> std::io::Result<()> {
        if let Some(text) = &self.configuration {
            writeln!(out, "{text}")?;
        }
        for step in self.steps.iter().filter(|_| self.dry_run) {
            writeln!(out, "would {}", one_line(step))?;
        }
        if self.steps.is_empty() {
            writeln!(out, "nothing to change")?;
        }
        self.verification.iter().try_for_each(|it| it.render(out))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dry_run_lists_its_steps_and_takes_none() {
        let mut progress = Progress {
            dry_run: true,
            steps: Vec::new(),
            configuration: None,
            verification: None,
        };
        progress
            .step("start cmand on n1".to_owned(), || panic!("it ran"))
            .unwrap();
        let json = serde_json::to_string_pretty(&progress).unwrap();
        assert_eq!(json, include_str!("../../fixtures/init.json").trim_end());
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! `cargo xtask test --full`: runs the parts that have not passed on this source tree, or the named
//! ones, and records each result as soon as it is known.

use std::time::Instant;

use anyhow::Result;
use anyhow::bail;

use super::parts;
use super::parts::PARTS;
use super::parts::Part;
use super::record::Record;
use super::record::Run;
use crate::paths::Layout;
use crate::report::Report;

/// Runs parts with `work`, and prints the state of all parts. Without names, the last line counts
/// the tests of all parts, including those that passed in an earlier run.
pub(super) fn run(
    layout: &Layout,
    names: &[String],
    mut work: impl FnMut(&Part) -> Report,
) -> Result<()> {
    let chosen: Vec<&Part> = match names {
        [] => PARTS.iter().collect(),
        names => Result::from_iter(names.iter().map(|name| parts::find(name)))?,
    };
    let record = Record::of_checkout(layout)?;
    let mut total = Report::default();
    for part in chosen {
        let last = record.runs(part.name)?.pop();
        if let Some(run) = last.filter(|run| run.is_passed && names.is_empty()) {
            total.add_earlier(run.passed);
            continue;
        }
        eprintln!("==== part {}", part.name);
        let begin = Instant::now();
        let report = work(part);
        if Record::of_checkout(layout)? != record {
            total.merge(report);
            // The sum is printed all the same; this error is the more important one.
            let _ = total.close();
            let name = part.name;
            bail!("the source changed during part {name}, so its result is not recorded");
        }
        let (passed, failed) = report.counts();
        let run = Run {
            is_passed: report.is_passed(),
            passed,
            failed,
            time: begin.elapsed(),
        };
        record.add(part.name, run)?;
        total.merge(report);
    }
    print!("{}", table(&record)?);
    total.close()
}

/// Prints the state of all parts.
pub(super) fn list(layout: &Layout) -> Result<()> {
    print!("{}", table(&Record::of_checkout(layout)?)?);
    Ok(())
}

fn table(record: &Record) -> Result<String> {
    let mut text = format!("parts of the full tier on tree {}:\n", record.name());
    let mut missing = Vec::new();
    for part in PARTS {
        let runs = record.runs(part.name)?;
        text += &format!("  {:<16} {}\n", part.name, describe(&runs));
        if !runs.last().is_some_and(|run| run.is_passed) {
            missing.push(part.name);
        }
    }
    Ok(match missing[..] {
        [] => text + "all parts have passed on this tree\n",
        _ => text + &format!("not passed on this tree: {}\n", missing.join(", ")),
    })
}

fn describe(runs: &[Run]) -> String {
    let Some((last, earlier)) = runs.split_last() else {
        return "not run".to_owned();
    };
    let verdict = if last.is_passed { "passed" } else { "FAILED" };
    let seconds = last.time.as_secs();
    let mut text = format!("{verdict} {:>3}:{:02}", seconds / 60, seconds % 60);
    if last.time > parts::LIMIT {
        text += &format!(", over the limit of {} min", parts::LIMIT.as_secs() / 60);
    }
    match earlier.iter().filter(|run| !run.is_passed).count() {
        0 => text,
        failures => format!("{text}, earlier failures: {failures}"),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use super::*;

    #[test]
    fn a_run_continues_with_the_parts_that_have_not_passed() {
        let dir = std::env::temp_dir().join(format!("xtask-full-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join(".gitignore"), "/target").unwrap();
        crate::run::output("git", Command::new("git").arg("init").arg(&dir)).unwrap();
        let layout = Layout::below(&dir);
        // Returns whether the run passed, and the parts that it started.
        let test = |names: &[&str], effect: &dyn Fn(&str) -> Result<()>| {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            let mut started = Vec::new();
            let result = run(&layout, &names, |part| {
                started.push(part.name);
                let mut report = Report::default();
                report.step("step", |_| effect(part.name));
                report
            });
            (result.is_ok(), started)
        };
        let state = || table(&Record::of_checkout(&layout).unwrap()).unwrap();
        let pass = |_: &str| Ok(());

        assert_eq!(test(&["deb", "nonsense"], &pass), (false, vec![]));
        assert_eq!(test(&["checks"], &pass), (true, vec!["checks"]));
        let (is_ok, started) = test(&[], &|name| match name {
            "rig" => bail!("no"),
            _ => Ok(()),
        });
        assert!(!is_ok && started.len() == PARTS.len() - 1 && !started.contains(&"checks"));
        assert!(state().ends_with("not passed on this tree: rig\n"));
        assert_eq!(test(&[], &pass), (true, vec!["rig"]));
        assert!(state().contains("earlier failures: 1") && state().contains("all parts have"));
        assert_eq!(test(&["deb"], &pass), (true, vec!["deb"]));

        let edit = |_: &str| Ok(fs::write(dir.join("source"), "new")?);
        assert_eq!(test(&["deb", "rpm"], &edit), (false, vec!["deb"]));
        assert!(!state().contains("passed  "), "{}", state());
        fs::remove_dir_all(&dir).unwrap();
    }
}

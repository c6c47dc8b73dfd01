// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool config secrets`: new passwords of a fence device, on all nodes and without a restart.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use cluster_cli::Failure;
use cmand_config::Config;
use cmand_config::Options;

use crate::Progress;
use crate::Session;
use crate::cluster::Cluster;
use crate::cluster::Reach;
use crate::machine::Machine;
use crate::machine::ids;
use crate::machine::names;
use crate::plan::Plan;
use crate::plan::compare;
use crate::request::File;
use crate::request::Request;
use crate::verify::checker::Checker;

/// Refuses a secrets file that cannot work, and warns of lines that may not mean what they seem to.
/// No message quotes the file.
pub fn check(session: Session<'_>, text: &str) -> Result<()> {
    let options = parse(text.as_bytes())?;
    if let Some(line) = options.bare_password_line() {
        bail!("line {line} looks like a bare password; write password=VALUE");
    }
    for (line, reason) in options.suspicious_lines() {
        session.warn(&format!("line {line} of the secrets file {reason}"));
    }
    if options.names().next().is_none() {
        session.warn("the secrets file has no line such as password=VALUE");
    }
    Ok(())
}

/// Whether two secrets files give an agent the same input, whatever their comments and layout.
pub(super) fn are_equivalent(one: &[u8], other: &[u8]) -> bool {
    match (parse(one), parse(other)) {
        (Ok(one), Ok(other)) => one.lines() == other.lines(),
        _ => one == other,
    }
}

fn parse(file: &[u8]) -> Result<Options> {
    let mut options = Options::default();
    options.add_secret_lines(file)?;
    Ok(options)
}

/// Replaces a device's `options_file`. The device may be omitted if there is only one such file.
pub fn run(session: Session<'_>, device: Option<&str>, text: &str) -> Result<Progress> {
    // A failed command before a pipe must not erase the passwords.
    let has_secrets = parse(text.as_bytes())?.has_secrets();
    ensure!(has_secrets, "there are no secrets to install");
    let (cluster, _locks) = Cluster::lock(session, Reach::All)?;
    cluster.check_latest()?;
    let file = File::private(options_file(&cluster.config, device)?, text);
    let is_away = |machine: &Machine| machine.reported.is_none() || cluster.is_down(machine);
    let machines = cluster.select_unless(&[], is_away)?;
    let mut plan = Plan::new(session);
    for machine in &machines {
        let what = format!("write {} on {}", file.path.display(), machine.name());
        let files = compare(session, machine, vec![file.clone()])?;
        plan.install(what, machine, files);
    }
    test(&cluster, &machines, file)?;
    plan.result = Some(format!("The new secrets are on {}.", names(&machines)));

    let left_out = cluster.those(|machine| machine.facts().is_err());
    if !left_out.is_empty() {
        plan.next = Some(format!(
            "repeat this command when you can reach {}, where the old secrets remain",
            names(&left_out)
        ));
    }
    let mut progress = plan.apply_and_verify(&cluster)?;
    progress.is_partial = !left_out.is_empty();
    Ok(progress)
}

fn options_file<'a>(config: &'a Config, device: Option<&str>) -> Result<&'a Path> {
    let devices = config.fence_devices.iter();
    let meant = devices.filter(|other| device.is_none_or(|name| other.name == name));
    let paths = BTreeSet::from_iter(meant.filter_map(|device| device.options_file.as_deref()));
    match Vec::from_iter(paths)[..] {
        [path] => Ok(path),
        [] => bail!(
            Failure::new("there is no such device with an options_file")
                .next("set one with `cman_tool config edit`")
        ),
        _ => bail!(
            Failure::new("the devices have different options files")
                .next("choose one with --device")
        ),
    }
}

/// Refuses secrets with which the devices do not answer.
fn test(cluster: &Cluster<'_>, machines: &[&Machine], file: File) -> Result<()> {
    // The device of a dead node may be dead too, but a lone survivor has no other to ask.
    let targets = cluster.those(|machine| machine.facts().is_ok() || machines.len() == 1);
    let request = Request::TrySecrets {
        text: cluster.text.clone(),
        file,
        targets: ids(&targets),
    };
    let mut checker = Checker::new(cluster);
    // A node does not ask its own device. More failed logins could lock the account.
    for machine in machines.iter().take(2) {
        checker.ask(machine, &request);
    }
    checker.tell_all();
    if checker.has_errors() {
        let danger = Failure::new("fencing would fail with these secrets");
        let next = "change them on the devices first";
        cluster.session.refuse(danger.next(next))
    } else if !checker.problems.is_empty() {
        let danger = Failure::new("the secrets could not be tested");
        cluster.session.refuse(danger)
    } else {
        Ok(())
    }
}

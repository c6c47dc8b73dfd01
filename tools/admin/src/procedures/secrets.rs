// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool config secrets`: new passwords of a fence device, on all nodes and without a restart.

use std::collections::BTreeSet;

use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use cmand_config::Options;

use crate::Progress;
use crate::Session;
use crate::cluster::Cluster;
use crate::plan::Plan;
use crate::plan::compare;
use crate::request::File;
use crate::request::Request;
use crate::verify::survey::Survey;

/// Refuses a secrets file that cannot work, and warns of lines that may not mean what they seem to.
/// No message quotes the file.
pub fn check(session: Session<'_>, text: &str) -> Result<()> {
    let options = parse(text.as_bytes())?;
    if let Some(line) = options.bare_password_line() {
        bail!("line {line} looks like a bare password; write password=VALUE");
    }
    for (line, reason) in options.doubtful_lines() {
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
    options.add_secret_lines(str::from_utf8(file)?)?;
    Ok(options)
}

/// Replaces a device's `options_file`. The device may be omitted if there is only one such file.
pub fn run(session: Session<'_>, device: Option<&str>, text: &str) -> Result<Progress> {
    // A failed command before a pipe must not erase the passwords.
    let has_secrets = parse(text.as_bytes())?.has_secrets();
    ensure!(has_secrets, "there are no secrets to install");
    let (cluster, _locks) = Cluster::lock(session)?;
    cluster.check_latest()?;
    let devices = cluster
        .config
        .fence_devices
        .iter()
        .filter(|it| device.is_none_or(|name| it.name == name));
    let paths = BTreeSet::from_iter(devices.filter_map(|it| it.options_file.as_ref()));
    let file = match Vec::from_iter(paths)[..] {
        [path] => File::private(path, text),
        [] => bail!(
            "there is no such device with an options_file; set one with `cman_tool config edit`"
        ),
        _ => bail!("the devices have different options files; choose one with --device"),
    };
    let (machines, mut plan) = (
        cluster.select_unless(&[], |it| it.reported.is_none() || cluster.is_down(it))?,
        Plan::new(session),
    );
    for machine in &machines {
        machine.check_version()?;
        let what = format!("write {} on {}", file.path.display(), machine.name());
        plan.install(
            what,
            machine,
            compare(session, machine, vec![file.clone()])?,
        );
    }
    // The device of a dead node may be dead too, but a lone survivor has no other to ask.
    let targets = cluster
        .machines
        .iter()
        .filter(|it| it.doubt.is_none() || machines.len() == 1);
    let request = Request::TrySecrets {
        text: cluster.text.clone(),
        file,
        targets: targets.map(|it| it.id).collect(),
    };
    let mut survey = Survey::new(&cluster);
    // A node does not ask its own device. More failed logins could lock the account.
    machines
        .iter()
        .take(2)
        .for_each(|it| survey.ask(it, &request));
    if survey.tell_errors() {
        session
            .refuse("fencing would fail with these secrets; change them on the devices first")?;
    } else if !survey.problems.is_empty() {
        session.refuse("the secrets could not be tested")?;
    }
    plan.apply_and_verify(&cluster)
}

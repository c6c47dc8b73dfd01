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

/// Refuses a secrets file that an agent might not read as it is meant. No error quotes it.
pub fn check(text: &str) -> Result<()> {
    let mut options = Options::default();
    options.add_secret_lines(text)?;
    if let Some((line, reason)) = options.ambiguity() {
        bail!("line {line} {reason}");
    }
    ensure!(
        options.names().next().is_some(),
        "there is no line such as password=VALUE"
    );
    Ok(())
}

/// Replaces a device's `options_file`. The device may be omitted if there is only one such file.
pub fn run(session: Session<'_>, device: Option<&str>, text: &str) -> Result<Progress> {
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

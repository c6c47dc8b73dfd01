// SPDX-License-Identifier: GPL-2.0-only
//! The checks that each node runs on itself. They include those of `config check` and `health`.

use std::fs::OpenOptions;
use std::path::Path;
use std::process::Command;
use std::process::Stdio;

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use cluster_admin::pushes::Step;
use cluster_admin::report::NodeProblem;
use cluster_admin::report::Problems;
use cluster_admin::report::Report;
use cluster_observe::Snapshot;
use cluster_observe::health;
use cluster_observe::health::Check;
use cluster_observe::health::Subject;
use cluster_rt::key;
use cmand_client::NodeId;
use cmand_config as config;
use cmand_config::Config;
use cmand_config::Node;
use pill_disk::Fault;
use watchdog_driver::Host;
use witness_core::EnrolmentId;
use witness_core::escrow;

use super::facts::works;
use super::fencing::Fencing;
use super::interfaces;
use super::interfaces::has_address;
use super::interfaces::interface;
use crate::check::Findings;
use crate::hooks;
use crate::options::Options;
use crate::system::systemctl;
use crate::witness;

/// Whether this node's daemons could start with a configuration.
pub(super) fn check_start(text: &str) -> Result<Vec<NodeProblem>> {
    let config = Step::new(text.to_owned()).context(config::PATH)?.config;
    let own = config.local_node(None)?;
    let mut problems = Problems::new(&own.name);
    check_files(&config, text, own, &mut problems)?;
    check_watchdog(&config, own, false, &mut problems);
    Ok(problems.into_vec())
}

pub(super) fn check(
    options: &Options,
    text: &str,
    running: &[NodeId],
    tests_hooks: bool,
) -> Result<Report> {
    let config = Step::new(text.to_owned())?.config;
    let own = config.local_node(None)?;
    let mut report = Report::default();
    let mut problems = Problems::new(&own.name);
    let active = crate::expected::present(options).and_then(|text| crate::push::parse(&text));
    let is_new_watchdog = !active
        .as_ref()
        .is_ok_and(|active| active.watchdog.is_some());
    let is_active = active.is_ok_and(|active| config::changes(&active, &config).is_empty());
    check_files(&config, text, own, &mut problems)?;
    if let Some(warning) = crate::check::timing::warning(&config) {
        problems.warning(warning);
    }
    report.watchdog_wait_ms = check_watchdog(&config, own, is_new_watchdog, &mut problems);
    let fencing = Fencing::new(options, &config, is_active)?;
    if let Some(scheme) = fencing.plan.scheme(&config.cluster.name, NodeId(own.id)) {
        report.initiators = storage_io::admin::initiators(&scheme);
    }
    if config.fence.enabled {
        report.methods.insert(NodeId(own.id), fencing.methods(own));
        for target in config.nodes.iter().filter(|node| node.id != own.id) {
            let id = NodeId(target.id);
            let methods = fencing.test(target, running.contains(&id), &mut problems);
            report.methods.insert(id, methods);
            report.turn_ms.insert(id, fencing.turn_ms(own, target));
        }
    }
    if let Some(witness) = &config.quorum.witness {
        match check_witness(&config, witness, options.timeout, &mut problems) {
            Ok(()) => report.reaches_witness = true,
            Err(error) => problems.error(Check::WITNESS_UNAVAILABLE.fails(format!("{error:#}"))),
        }
        report.witness_avoids = links_avoided(own, witness);
    }
    report.coupled_links = check_interfaces(own, &mut problems);
    report.has_hooks = hooks::exist();
    if report.has_hooks
        && tests_hooks
        && let Err(error) = hooks::test_as_service()
    {
        problems.error(Check::NODE_SETUP.fails(format!("{error:#}")));
    }
    if is_active {
        let snapshot = options.snapshot();
        report.broken_links = check_health(&snapshot, &mut problems);
        check_volumes(&snapshot, &mut problems);
    }
    report.problems = problems.into_vec();
    Ok(report)
}

/// The links whose interface the route to the witness does not use.
fn links_avoided(own: &Node, witness: &config::Witness) -> Vec<u8> {
    let socket = cluster_rt::udp::connect(witness.address);
    let Ok(source) = socket.and_then(|socket| socket.local_addr()) else {
        return Vec::new();
    };
    let used = interface(source.ip());
    let others = own.addresses().filter(|(_, ip)| interface(*ip) != used);
    others.map(|(link, _)| link).collect()
}

/// Returns the pairs of links that would fail together.
fn check_interfaces(own: &Node, problems: &mut Problems) -> Vec<[u8; 2]> {
    let mut pairs = Vec::new();
    for coupling in interfaces::couplings(own) {
        let [one, other] = coupling.links;
        let finding = Check::NODE_SETUP.fails(format!(
            "links {one} and {other} both use the interface {}, so they count as one",
            coupling.interface
        ));
        problems.warning(finding.with_remedy("give each link its own interface and switch"));
        pairs.push(coupling.links);
    }
    pairs
}

fn check_files(config: &Config, text: &str, own: &Node, problems: &mut Problems) -> Result<()> {
    let (findings, _) = Findings::of(config, text, || false)?;
    let unreadable = Vec::from_iter(fence_device::unreadable_secrets(config));
    for (is_error, mut finding) in findings.iter() {
        let mut causes = unreadable.iter();
        if causes.any(|cause| finding.message.ends_with(&cause.message)) {
            finding = finding.with_remedy(health::restore_secrets(&own.name));
        }
        problems.add(is_error, finding);
    }
    if let Some(warning) = crate::check::guest::warning(config) {
        problems.warning(Check::HEARTBEAT_MARGIN.fails(warning));
    }
    if let Err(error @ config::LoadError::Open { .. }) = config::load(config::PATH.as_ref()) {
        problems.error(Check::CONFIG_INVALID.fails(error));
    }
    if let Err(error) = key::read(&config.cluster.key_file) {
        problems.error(Check::KEY_MISMATCH.fails(error));
    }
    for (_, address) in own.addresses().filter(|(_, ip)| !has_address(*ip)) {
        let finding = Check::NODE_SETUP.fails(format!("it does not have the address {address}"));
        problems.error(finding.with_remedy(format!(
            "restore the address; or run `cman_tool stop {}`, and enter the new one with \
             `cman_tool config edit`",
            own.name
        )));
    }
    if let Some(error) = super::facts::state_error() {
        problems.error(Check::STATE_FILE.fails(error));
    }
    Ok(())
}

/// Returns the fencing wait, if the watchdog can fence this node. A node that has not used one yet
/// gets a poor driver only by name.
fn check_watchdog(
    config: &Config,
    own: &Node,
    is_new: bool,
    problems: &mut Problems,
) -> Option<u64> {
    let watchdog = config.watchdog.as_ref()?;
    let errors_before = problems.error_count();
    let mut armed = watchdog.terms;
    match Host::local().select(&watchdog.device, watchdog.identity.as_deref()) {
        Ok(found) => {
            armed = armed.with_timeout(found.profile.expiry_ms(armed.timeout_ms));
            if let Some(warning) = found.profile.warning() {
                let finding = Check::WATCHDOG_DEGRADED.fails(warning);
                let is_refused = is_new && watchdog.identity.is_none();
                problems.add(is_refused, finding.about(Subject::WatchdogDriver));
            }
        }
        Err(error) => problems.error(Check::WATCHDOG_DEGRADED.fails(error)),
    }
    if cluster_rt::guest::is_this_machine() && !watchdog.allow_guest {
        problems.error(Check::WATCHDOG_DEGRADED.fails(config::GUEST_REFUSAL));
    }
    for (setting, is_error) in [("RuntimeWatchdog", true), ("RebootWatchdog", false)] {
        let property = format!("--property={setting}USec");
        let value = systemctl(&["show", "--value", &property]).unwrap_or_default();
        if !matches!(value.trim(), "" | "0" | "infinity") {
            let finding = Check::WATCHDOG_DEGRADED
                .fails(format!(
                    "systemd can feed the watchdog, because of {setting}Sec"
                ))
                .with_remedy(format!("set {setting}Sec=off in /etc/systemd/system.conf"));
            problems.add(is_error, finding);
        }
    }
    for disk in &watchdog.disks {
        if let Err(error) = check_disk(&disk.path, &disk.uuid, &own.name, watchdog.terms.wait_ms())
        {
            problems.error(Check::WATCHDOG_DEGRADED.fails(format!("{error:#}")));
        }
    }
    (problems.error_count() == errors_before).then(|| armed.wait_ms())
}

/// A clone has the UUID too. Only the marks of a running cluster show that a disk is shared.
fn check_disk(path: &Path, uuid: &str, name: &str, wait_ms: u64) -> Result<()> {
    let table = pill_disk::read(path)?;
    let shown = path.display();
    ensure!(
        table.header.uuid.to_string() == uuid,
        "{shown} is another disk than the configured one"
    );
    ensure!(
        table.slot(name).is_ok(),
        "{shown} has no slot for {name}; run `fence_tool disk add`"
    );
    let msgwait_s = table.header.msgwait_s;
    if u64::from(msgwait_s) * 1000 < wait_ms {
        bail!("{shown}: {}", Fault::Msgwait { msgwait_s, wait_ms });
    }
    let device = path.canonicalize()?;
    let flag = Path::new("/sys/class/block")
        .join(device.file_name().unwrap_or_default())
        .join("ro");
    let is_read_only = std::fs::read(flag).is_ok_and(|value| value.starts_with(b"1"));
    let opened = OpenOptions::new().write(true).open(path);
    ensure!(!is_read_only && opened.is_ok(), "{shown} is not writable");
    Ok(())
}

fn check_witness(
    config: &Config,
    settings: &config::Witness,
    timeout_s: u64,
    problems: &mut Problems,
) -> Result<()> {
    let id = EnrolmentId(settings.id);
    let address = settings.address;
    if has_address(address.ip()) && !address.ip().is_loopback() {
        bail!("the witness runs on this node, and so fails with it; move it");
    }
    let key = escrow::open(
        &key::read(&config.cluster.key_file)?,
        id,
        &settings.sealed_key,
    );
    let key =
        key.context("the cluster key does not decrypt sealed_key; run `cman_tool witness add`")?;
    witness::ping(address, id, key, timeout_s)?;
    if !settings.heuristics.is_empty() {
        let mut command = Command::new("timeout");
        command
            .arg(timeout_s.to_string())
            .args(&settings.heuristics);
        if !command.stdin(Stdio::null()).output()?.status.success() {
            let delay_ms = config.heuristics_timeout_ms();
            problems.error(Check::WITNESS_UNAVAILABLE.fails(format!(
                "the witness's heuristics fail, which delays a tie by {delay_ms} ms"
            )));
        }
    }
    Ok(())
}

/// Returns the links that do not work to some reachable node.
fn check_health(snapshot: &Snapshot, problems: &mut Problems) -> Vec<u8> {
    // The files have just been checked directly.
    let is_own = |finding: &health::Finding| {
        finding.peer.is_none() && finding.subject != Some(Subject::Files)
    };
    for finding in health::check(snapshot).into_iter().filter(is_own) {
        let is_minor = finding.check.weight == health::Weight::Minor
            || finding.subject == Some(Subject::WatchdogDriver);
        problems.add(!is_minor, finding);
    }
    let nodes = snapshot.cmand.iter().flat_map(|cmand| &cmand.nodes);
    let links = nodes.filter(|node| node.heard).flat_map(|node| &node.links);
    let broken = links.filter(|link| !works(link));
    broken.map(|link| link.link).collect()
}

fn check_volumes(snapshot: &Snapshot, problems: &mut Problems) {
    let Ok(fenced) = &snapshot.fenced else {
        return;
    };
    if !fenced.storage.reservations {
        return;
    }
    let volumes = storage_io::admin::shared_physical_volumes();
    for warning in super::volumes::uncovered(&volumes, &fenced.storage) {
        problems.warning(Check::STORAGE_DEGRADED.fails(warning));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pill_disk_must_allow_the_fencing_wait() {
        let disk = tempfile::NamedTempFile::new().unwrap();
        disk.as_file().set_len(4 << 20).unwrap();
        let header = pill_disk::create(disk.path(), 30, &["n1"]).unwrap().header;
        let check = |wait_ms| check_disk(disk.path(), &header.uuid.to_string(), "n1", wait_ms);
        check(30_000).unwrap();
        assert!(check(30_001).unwrap_err().to_string().contains("msgwait"));
    }
}

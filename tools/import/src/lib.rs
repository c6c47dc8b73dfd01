// SPDX-License-Identifier: GPL-2.0-only
//! `cman_tool import`: a cluster.toml from corosync.conf, Pacemaker's CIB, dlm.conf and sbd's file.
//!
//! The import never changes the meaning silently. Each file is parsed into a tree of
//! items that record whether they were read. The translators fill a draft, and
//! every item that none of them translated or dismissed becomes a TO DO. A fence method is written
//! whole or not at all, so even an incomplete result has no method that does less than the old one.

mod agent;
mod corosync;
mod dlm;
mod document;
mod draft;
mod machine;
mod pacemaker;
mod proposal;
mod remarks;
mod review;
mod sbd;
mod source;
mod toml;

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use anyhow::Context;
use schemars::JsonSchema;
use serde::Serialize;

use self::draft::Draft;
use self::machine::Machine;
use self::machine::ThisMachine;
pub use self::pacemaker::CibFacts;
pub use self::proposal::Proposal;
use self::remarks::Remark;
use self::remarks::Remarks;
use self::source::Malformed;
use self::source::Origin;
use self::source::Place;

/// Where corosync reads its configuration.
pub const COROSYNC: &str = cmand_config::corosync::PATH;

/// Where the stock dlm_controld reads its configuration.
const DLM: &str = "/etc/dlm/dlm.conf";

/// Introduces [`Imported::cib_commands`].
pub const CIB_ADVICE: &str = "If you keep Pacemaker, save its CIB and run this in maintenance \
                              mode (docs/pacemaker-fenced.md):";

/// Such a cluster would run until its first failure, and then wait for an operator.
const NO_FENCING: &str = "no fencing is configured, so a failed node could not rejoin. To import \
    Pacemaker's, add --cib FILE with the output of `cibadmin --query`, or write [[fence_device]] \
    and [[node.fence]]. If other software fences and the nodes use no DLM, set enabled = false \
    in [fence]";

/// The input files: their paths, or their contents.
#[derive(Debug, Clone, Copy)]
pub struct Inputs<T> {
    /// corosync.conf.
    pub corosync: T,
    /// Pacemaker's CIB.
    pub cib: Option<T>,
    /// dlm.conf.
    pub dlm: Option<T>,
    /// sbd's settings.
    pub sbd: Option<T>,
}

/// The result of the import.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Imported {
    /// The configuration, remarks included.
    pub toml: String,
    /// The TO DOs, then the other remarks; each by file and line.
    remarks: Vec<Remark>,
    /// Shell commands that adapt Pacemaker's CIB, to be run in this order.
    pub cib_commands: Vec<String>,
}

impl Imported {
    /// Whether the configuration can be used as it is.
    pub fn is_complete(&self) -> bool {
        !self.remarks.iter().any(|remark| remark.open)
    }
}

/// Reads and converts the files. This machine's dlm.conf goes with this machine's corosync.conf.
pub fn run(mut paths: Inputs<&Path>) -> anyhow::Result<Imported> {
    if paths.corosync == Path::new(COROSYNC) && Path::new(DLM).exists() {
        paths.dlm.get_or_insert(Path::new(DLM));
    }
    let read =
        |path: &Path| std::fs::read(path).with_context(|| format!("reading {}", path.display()));
    let corosync = read(paths.corosync)?;
    let cib = paths.cib.map(read).transpose()?;
    let dlm = paths.dlm.map(read).transpose()?;
    let sbd = paths.sbd.map(read).transpose()?;
    let inputs = Inputs {
        corosync: corosync.as_slice(),
        cib: cib.as_deref(),
        dlm: dlm.as_deref(),
        sbd: sbd.as_deref(),
    };
    convert(inputs, &ThisMachine::default()).map_err(|Malformed { place, message }| {
        let path = match place.origin {
            Some(Origin::Cib) => paths.cib,
            Some(Origin::Dlm) => paths.dlm,
            Some(Origin::Sbd) => paths.sbd,
            Some(Origin::Corosync) | None => None,
        };
        let path = path.unwrap_or(paths.corosync).display();
        anyhow::anyhow!("{path}: line {}: {message}", place.line)
    })
}

fn convert(inputs: Inputs<&[u8]>, machine: &dyn Machine) -> Result<Imported, Malformed> {
    let conf = corosync::parse(inputs.corosync)?;
    let cib = inputs.cib.map(pacemaker::parse).transpose()?;
    let dlm = inputs.dlm.map(dlm::parse).transpose()?;
    let sbd = inputs.sbd.map(sbd::parse).transpose()?;

    let (mut draft, mut remarks) = (Draft::default(), Remarks::default());
    draft.replaces_sbd = sbd.is_some();
    corosync::translate(&conf, machine, &mut draft, &mut remarks);
    match &dlm {
        Some(dlm) => dlm::translate(dlm, cib.is_some(), machine, &mut draft, &mut remarks),
        None => remarks.note(
            Place::NONE,
            "no dlm.conf was read; if the cluster has one, add --dlm FILE",
        ),
    }
    if let Some(cib) = &cib {
        pacemaker::translate(cib, machine, &mut draft, &mut remarks);
    }
    if let Some(sbd) = &sbd {
        sbd::translate(sbd, machine, &mut draft, &mut remarks);
    }
    draft
        .groupd
        .push(("follow_corosync_conf", "true".to_owned()));
    draft.groupd.push(("include_consensus", "true".to_owned()));
    draft.wait_for_late_nodes();
    // The stock dlm_controld never returns EDEADLK, and threaded programs can depend on that.
    draft
        .dlm
        .push(("plock_deadlock_detection", "false".to_owned()));
    review::nodes(&draft, &mut remarks);
    let lacks_fencing = cib.is_none() && sbd.is_none() && draft.devices.is_empty();
    if !lacks_fencing && draft.runs_fenced() {
        review::fencing(&mut draft, &mut remarks);
    }
    for document in [Some(&conf), cib.as_ref(), dlm.as_ref(), sbd.as_ref()]
        .into_iter()
        .flatten()
    {
        remarks.account_for(document);
    }
    let body = toml::body(&draft);
    review::text(&body, machine, &mut remarks);
    if lacks_fencing {
        remarks.todo(Place::NONE, NO_FENCING);
    }
    if let Some(cib) = cib.filter(|_| draft.runs_fenced()) {
        let config = draft.parse(&body);
        let commands = pacemaker::handover::commands(&cib, config.as_ref(), machine, &mut remarks);
        draft.cib_commands.extend(commands);
    }
    let remarks = remarks.into_sorted();
    Ok(Imported {
        toml: toml::with_remarks(&body, &remarks, &draft.cib_commands),
        remarks,
        cib_commands: draft.cib_commands,
    })
}

/// Writes the result into a file that does not exist yet, for root only: it may have passwords.
pub fn save(path: &Path, text: &str) -> anyhow::Result<()> {
    let mut options = OpenOptions::new();
    let file = options.write(true).create_new(true).mode(0o600).open(path);
    let mut file = file.with_context(|| format!("creating {}", path.display()))?;
    let written = file
        .write_all(text.as_bytes())
        .and_then(|()| file.sync_all());
    written.with_context(|| format!("writing {}", path.display()))
}

#[cfg(test)]
mod tests;

// SPDX-License-Identifier: GPL-2.0-only
//! Explains a waiting or refused join in the kernel log, where mount(8) sends its user, if the
//! module does not know the reason.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;

use dlm_controld_core::report::LockspaceReport;
use dlm_controld_core::report::Wait;

use crate::report::describe;

/// The reasons that were logged. The default value writes nothing.
#[derive(Default)]
pub(crate) struct JoinLog {
    /// The kernel limits the rate of each open file.
    kmsg: Option<File>,
    /// Conclave's module logs a wait for quorum itself.
    is_in_tree: bool,
    logged: BTreeMap<String, Wait>,
}

impl JoinLog {
    pub(crate) fn open(is_in_tree: bool) -> Self {
        Self {
            // Without it, the reasons are still in the daemon's log.
            kmsg: File::options().write(true).open("/dev/kmsg").ok(),
            is_in_tree,
            logged: BTreeMap::new(),
        }
    }

    /// Logs each new reason.
    pub(crate) fn update(&mut self, lockspaces: &[LockspaceReport]) {
        let joining = || lockspaces.iter().filter(|it| it.joining);
        self.logged
            .retain(|name, _| joining().any(|it| it.name == *name));
        for LockspaceReport { name, wait, .. } in joining() {
            let is_lasting = matches!(wait, Wait::Fencing(nodes) if !nodes.is_empty())
                || *wait == Wait::Quorum && self.is_in_tree;
            if is_lasting && self.logged.insert(name.clone(), wait.clone()).as_ref() != Some(wait) {
                self.write(name, &format!("the join waits for {}", describe(wait)));
            }
        }
    }

    pub(crate) fn refuse(&mut self, lockspace: &str, reason: &str) {
        self.write(lockspace, &format!("the join is refused: {reason}"));
    }

    fn write(&mut self, lockspace: &str, text: &str) {
        if let Some(kmsg) = &mut self.kmsg {
            // One write is one record.
            let record = format!("<4>dlm: {}: {text}\n", lockspace.escape_debug());
            let _ = kmsg.write_all(record.as_bytes());
        }
    }
}

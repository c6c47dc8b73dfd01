// SPDX-License-Identifier: GPL-2.0-only
//! What the import looks up outside its input: host names, agent metadata and sbd disks.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::net::ToSocketAddrs;

use fence_agent::Metadata;
use pill_disk::format::Table;

/// The machine on which the import runs.
pub(super) trait Machine {
    /// The addresses of a host name at which other nodes could reach it.
    fn addresses(&self, name: &str) -> Vec<IpAddr>;

    /// The metadata of a fence agent, if it is installed and answers.
    fn metadata(&self, agent: &str) -> Option<Metadata>;

    /// The content of an sbd disk.
    fn pill_disk(&self, path: &str) -> Result<Table, pill_disk::Error>;
}

/// The real machine.
#[derive(Debug, Default)]
pub(super) struct ThisMachine {
    asked: RefCell<BTreeMap<String, Option<Metadata>>>,
}

impl Machine for ThisMachine {
    fn addresses(&self, name: &str) -> Vec<IpAddr> {
        let found = (name, 0).to_socket_addrs().into_iter().flatten();
        let found = found.map(|address| address.ip());
        found
            .filter(|address| !address.is_loopback() && !address.is_unspecified())
            .collect()
    }

    fn metadata(&self, agent: &str) -> Option<Metadata> {
        let mut asked = self.asked.borrow_mut();
        let answer = asked.entry(agent.to_owned()).or_insert_with(|| ask(agent));
        answer.clone()
    }

    fn pill_disk(&self, path: &str) -> Result<Table, pill_disk::Error> {
        pill_disk::read(path.as_ref())
    }
}

fn ask(agent: &str) -> Option<Metadata> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build().ok()?;
    let metadata = runtime.block_on(fence_agent::metadata(agent));
    // Do not wait for an agent that hangs.
    runtime.shutdown_background();
    metadata.ok()
}

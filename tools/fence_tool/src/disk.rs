// SPDX-License-Identifier: GPL-2.0-only
//! `fence_tool disk`: formats and lists poison-pill disks, without a daemon.

use std::io;
use std::io::Write;
use std::path::PathBuf;

use clap::Subcommand;
use pill_disk::format::Table;
use schemars::JsonSchema;
use serde::Serialize;
use watchdog_core::protocol::DiskStatus;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Format a blank disk in sbd's format, with a slot for each node
    Create {
        /// Block device of at least 4 MiB
        device: PathBuf,
        /// Names of the nodes
        #[arg(value_name = "NAME", required = true)]
        nodes: Vec<String>,
        /// Longest fencing wait that the disk allows; `sbd message` waits this long
        #[arg(long, value_name = "SECONDS", default_value_t = 30,
              value_parser = clap::value_parser!(u32).range(5..=3600))]
        msgwait: u32,
    },
    /// Add slots for more nodes
    Add {
        /// Block device
        device: PathBuf,
        /// Names of the nodes
        #[arg(value_name = "NAME", required = true)]
        nodes: Vec<String>,
    },
    /// Show the UUID, the slots and their messages
    List {
        /// Block device
        device: PathBuf,
    },
}

impl Command {
    pub(crate) fn run(&self) -> Result<Listing, pill_disk::Error> {
        let table = match self {
            Self::Create {
                device,
                nodes,
                msgwait,
            } => pill_disk::create(device, *msgwait, nodes),
            Self::Add { device, nodes } => pill_disk::add(device, nodes),
            Self::List { device } => pill_disk::read(device),
        };
        table.map(|table| Listing::new(&table))
    }
}

/// The content of a poison-pill disk.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Listing {
    /// The UUID by which the configuration identifies the disk.
    uuid: String,
    /// The longest fencing wait that the disk allows, in seconds.
    msgwait_s: u32,
    /// The slots in use.
    slots: Vec<Slot>,
    /// The fault that this node's fenced-watchdog reports, if it runs and uses the disk.
    fault: Option<String>,
}

/// A node's slot and mailbox.
#[derive(Debug, Serialize, JsonSchema)]
struct Slot {
    /// The position, from 0.
    index: usize,
    /// The node's name.
    node: String,
    /// The message, by sbd's name for it; `clear` if there is none.
    message: String,
    /// The name of the message's sender, or empty.
    sender: String,
    /// Another slot has the same name, so the disk is refused for this node.
    duplicate: bool,
    /// The boot in which the node last used the disk.
    boot_id: Option<String>,
    /// A number that grows while the node writes to this disk; 0 if it has written none.
    mark: u64,
}

impl Listing {
    fn new(table: &Table) -> Self {
        let slots = table.slots.iter().map(|slot| Slot {
            index: slot.index,
            node: slot.node.clone(),
            message: slot.message.command.to_string(),
            sender: slot.message.sender.clone(),
            duplicate: table.slot(&slot.node).is_err(),
            boot_id: slot.boot().map(String::from),
            mark: slot.trace.as_ref().map_or(0, |trace| trace.mark),
        });
        Self {
            uuid: table.header.uuid.to_string(),
            msgwait_s: table.header.msgwait_s,
            slots: slots.collect(),
            fault: None,
        }
    }

    /// Adds what the local holder knows about the disk.
    pub(crate) fn add_fault(&mut self, armed: Vec<DiskStatus>) {
        let own = armed.into_iter().find(|disk| disk.uuid == self.uuid);
        self.fault = own.and_then(|disk| disk.warning());
    }

    pub(crate) fn render(&self, out: &mut impl Write) -> io::Result<()> {
        writeln!(out, "uuid      {}", self.uuid)?;
        writeln!(out, "msgwait   {} s", self.msgwait_s)?;
        for slot in &self.slots {
            write!(out, "slot {:<4} {} {}", slot.index, slot.node, slot.message)?;
            if !slot.sender.is_empty() {
                write!(out, " from {}", slot.sender)?;
            }
            if let Some(boot_id) = &slot.boot_id {
                write!(out, ", boot {boot_id}, mark {}", slot.mark)?;
            }
            if slot.duplicate {
                write!(out, " (unusable: the node has two slots)")?;
            }
            writeln!(out)?;
        }
        self.fault
            .iter()
            .try_for_each(|fault| writeln!(out, "warning   {fault}"))
    }
}

#[cfg(test)]
mod tests {
    use pill_disk::format;
    use watchdog_core::marks::Trace;

    use super::*;

    #[test]
    fn a_listing_shows_pills_and_duplicate_names() {
        let header = format::Header {
            slots: 255,
            sector_size: 512,
            watchdog_s: 5,
            msgwait_s: 10,
            uuid: Default::default(),
        };
        let [n1, n2] = ["n1", "n2"].map(|node| format::Slot::encode(node, None));
        let (clear, mut pill) = ([0; _], n2);
        pill[0] = 2;
        let mut table = Table::decode(header, &[n1, pill, n2, clear, clear, clear, n2, clear]);
        table.slots[0].trace = Some(Trace::after(None, cmand_client::BootId([1; 16]), 7));
        let mut listing = Listing::new(&table);
        listing.add_fault(vec![DiskStatus {
            path: "/dev/sdb".into(),
            uuid: listing.uuid.clone(),
            mark: 7,
            fault: Some("I/O timed out".to_owned()),
        }]);
        let json = serde_json::to_vec_pretty(&listing).unwrap();
        crate::render::tests::is_as_under_review("disk-list.json", &json);
        let mut text = Vec::new();
        listing.render(&mut text).unwrap();
        assert_eq!(
            String::from_utf8(text).unwrap(),
            "uuid      00000000-0000-0000-0000-000000000000\n\
             msgwait   10 s\n\
             slot 0    n1 reset from n2, boot 01010101-0101-0101-0101-010101010101, mark 7\n\
             slot 1    n2 clear (unusable: the node has two slots)\n\
             slot 3    n2 clear (unusable: the node has two slots)\n\
             warning   pill disk /dev/sdb: I/O timed out\n"
        );
    }
}

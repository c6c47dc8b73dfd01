// SPDX-License-Identifier: GPL-2.0-only
//! `/sys/kernel/config/dlm`: what the daemon writes down.
//!
//! ```text
//! dlm/cluster/                            settings
//! dlm/cluster/comms/<node>/               nodeid local addr addr_list mark
//! dlm/cluster/spaces/<lockspace>/nodes/<node>/   nodeid weight release_recover
//! ```
//!
//! Names, modes and formats are those of the in-tree lock manager. The number of a node is the name
//! of its directory; what is written to `nodeid` is not looked at.

use core::fmt::Write;

use kernel::{
    prelude::*,
    str::CString, //
};

use super::{
    erase,
    write,
    STATE, //
};
use crate::controller::{
    self,
    Way, //
};
use crate::ffi::attribute::{
    File,
    Page, //
};
use crate::ffi::configfs::{
    Folder,
    Loose, //
};
use crate::ffi::socket::Address;
use crate::ffi::task;
use crate::lockcore::configuration::{
    Configuration,
    Refused,
    Setting,
    Settings, //
};
use crate::lockcore::members::NodeId;
use crate::lockspace;
use crate::transport;
use crate::uapi::configfs::{
    address,
    number,
    text,
    unsigned, //
};
use crate::uapi::lock::LOCKSPACE_NAME_MAX;

/// A file that root writes and everybody reads.
const fn file(name: &'static CStr) -> File {
    File { name, mode: 0o644 }
}

const fn read_only(name: &'static CStr) -> File {
    File { name, mode: 0o444 }
}

/// A number that is written, or [`EINVAL`].
fn word(written: &[u8]) -> Result<u32> {
    unsigned(written).ok_or(EINVAL)
}

/// The number of a node, which is the name of its directory.
fn node(name: &CStr) -> Result<NodeId> {
    word(name.to_bytes()).map(NodeId)
}

/// Writes one number as a line.
fn line(to: &mut Page<'_>, value: impl core::fmt::Display) -> Result {
    writeln!(to, "{value}").map_err(|_| EIO)
}

/// The top directory.
pub(super) struct Root;

impl Folder for Root {
    const HOLDS_FOLDERS: bool = true;

    fn make(&self, name: &CStr) -> Result<Loose> {
        let new = Loose::new(name, Cluster)?
            .with(c"spaces", Spaces)?
            .with(c"comms", Comms)?;
        if core::mem::replace(&mut STATE.lock().has_cluster, true) {
            pr_warn!(
                "configfs: cannot create a second cluster directory; remove the existing one \
                 first\n"
            );
            return Err(EBUSY);
        }
        Ok(new)
    }
}

struct Cluster;

/// The settings that are numbers, in the order of the files; the name comes behind them.
const SETTINGS: [Setting; 12] = [
    Setting::TcpPort,
    Setting::BufferSize,
    Setting::RsbtblSize,
    Setting::RecoverTimer,
    Setting::TossSecs,
    Setting::ScanSecs,
    Setting::LogDebug,
    Setting::LogInfo,
    Setting::Protocol,
    Setting::Mark,
    Setting::NewRsbCount,
    Setting::RecoverCallbacks,
];

/// The value of a setting under the current controller.
fn setting(setting: Setting) -> u32 {
    match (controller::way(), setting) {
        // Our daemons always want them.
        (Some(Way::Netlink), Setting::RecoverCallbacks) => 1,
        (Some(Way::Netlink), _) => Settings::DEFAULT.get(setting),
        (Some(Way::Configfs) | None, _) => STATE.lock().settings.get(setting),
    }
}

impl Folder for Cluster {
    const FILES: &'static [File] = &[
        file(c"tcp_port"),
        file(c"buffer_size"),
        file(c"rsbtbl_size"),
        file(c"recover_timer"),
        file(c"toss_secs"),
        file(c"scan_secs"),
        file(c"log_debug"),
        file(c"log_info"),
        file(c"protocol"),
        file(c"mark"),
        file(c"new_rsb_count"),
        file(c"recover_callbacks"),
        file(c"cluster_name"),
    ];

    fn show(&self, file: usize, to: &mut Page<'_>) -> Result {
        if let Some(which) = SETTINGS.get(file) {
            return line(to, setting(*which));
        }
        let pushed = match controller::way() {
            Some(Way::Netlink) => {
                let name = controller::local().and_then(|local| local.cluster);
                to.push(name.as_deref().unwrap_or(&[]))
            }
            Some(Way::Configfs) | None => to.push(STATE.lock().settings.cluster_name()),
        };
        pushed.and_then(|()| to.push(b"\n")).map_err(|_| EIO)
    }

    fn store(&self, file: usize, written: &[u8]) -> Result {
        let Some(which) = SETTINGS.get(file) else {
            // Without the line end that who writes by hand leaves: no cluster has one in its name.
            return write(&"cluster_name", |state, _in_use| {
                state.settings.set_cluster_name(text(written));
                Ok(())
            });
        };
        task::check_admin()?;
        let value = word(written)?;
        write(&"cluster setting", |state, in_use| {
            state.settings.set(*which, value, in_use)?;
            // This node may have been named before.
            if *which == Setting::TcpPort {
                transport::set_port(value as u16);
            } else if *which == Setting::Mark {
                transport::set_mark(value);
            }
            Ok(())
        })
    }

    fn removed(&self) {
        STATE.lock().has_cluster = false;
    }
}

/// Notes by `add` what a new directory stands for. If it cannot be made after all, `remove` forgets
/// that again: the daemon may try once more.
fn note(
    what: &dyn kernel::fmt::Display,
    add: impl FnOnce(&mut Configuration<Address>) -> Result<(), Refused>,
    remove: impl FnOnce(&mut Configuration<Address>),
) -> Result {
    let mut is_noted = false;
    let written = write(what, |state, _in_use| {
        add(&mut state.cluster)?;
        is_noted = true;
        Ok(())
    });
    if written.is_err() && is_noted {
        remove(&mut STATE.lock().cluster);
    }
    written
}

struct Comms;

impl Folder for Comms {
    const HOLDS_FOLDERS: bool = true;

    fn make(&self, name: &CStr) -> Result<Loose> {
        let node = node(name)?;
        if controller::way() == Some(Way::Netlink) && controller::has_controller() {
            return Loose::new(name, ListedComm(node));
        }
        let new = Loose::new(name, Comm(node))?;
        note(
            &fmt!("node {}", node.0),
            |cluster| cluster.add_comm(node),
            |cluster| cluster.remove_comm(node),
        )?;
        Ok(new)
    }
}

/// A node that a netlink controller lists for lvmlockd and the resource agents. It is read-only.
struct ListedComm(NodeId);

impl Folder for ListedComm {
    const FILES: &'static [File] = &[
        read_only(c"nodeid"),
        read_only(c"local"),
        read_only(c"addr_list"),
    ];

    fn show(&self, file: usize, to: &mut Page<'_>) -> Result {
        let is_local = || controller::local().is_some_and(|local| local.node == self.0);
        match file {
            Comm::NODEID => line(to, self.0 .0),
            Comm::LOCAL => line(to, u8::from(is_local())),
            _addr_list => show_addresses(transport::address_of(self.0).as_slice(), to),
        }
    }
}

/// The entry of a node.
struct Comm(NodeId);

impl Comm {
    const NODEID: usize = 0;
    const LOCAL: usize = 1;
    const ADDR: usize = 2;
    const ADDR_LIST: usize = 3;
    const MARK: usize = 4;
}

impl Folder for Comm {
    const FILES: &'static [File] = &[
        file(c"nodeid"),
        file(c"local"),
        File {
            name: c"addr",
            mode: 0o200,
        },
        read_only(c"addr_list"),
        file(c"mark"),
    ];

    fn show(&self, file: usize, to: &mut Page<'_>) -> Result {
        match file {
            Self::NODEID => line(to, self.0 .0),
            Self::LOCAL => line(to, u8::from(STATE.lock().cluster.is_local(self.0))),
            Self::ADDR_LIST => show_addresses(STATE.lock().cluster.addresses(self.0), to),
            Self::MARK => line(to, STATE.lock().cluster.mark(self.0)),
            _other => Err(EIO),
        }
    }

    fn store(&self, file: usize, written: &[u8]) -> Result {
        let node = self.0;
        match file {
            Self::NODEID => word(written).map(drop),
            Self::LOCAL => match number(written).ok_or(EINVAL)? {
                0 => Ok(()),
                _yes => write(&fmt!("local node {}", node.0), |state, in_use| {
                    state.cluster.set_local(node, in_use)
                }),
            },
            Self::ADDR => {
                let address = address(written).and_then(Address::from_bytes);
                let address = address.ok_or(EINVAL)?;
                write(&fmt!("node {} at {}", node.0, address), |state, _in_use| {
                    state.cluster.add_address(node, address)
                })
            }
            Self::MARK => {
                let mark = word(written)?;
                write(&fmt!("mark of node {}", node.0), |state, _in_use| {
                    state.cluster.set_mark(node, mark)
                })
            }
            _other => Err(EIO),
        }
    }

    fn removed(&self) {
        erase(|state| state.cluster.remove_comm(self.0));
    }
}

/// One line for each: family, tab, address.
fn show_addresses(addresses: &[Address], to: &mut Page<'_>) -> Result {
    for address in addresses {
        let written = match address {
            Address::V4([a, b, c, d]) => writeln!(to, "AF_INET\t{a}.{b}.{c}.{d}"),
            Address::V6(bytes) => show_v6(bytes, to),
        };
        written.map_err(|_| EIO)?;
    }
    Ok(())
}

/// Writes an IPv6 address with all its digits.
fn show_v6(bytes: &[u8; 16], to: &mut Page<'_>) -> core::fmt::Result {
    to.push(b"AF_INET6\t")?;
    for (at, byte) in bytes.iter().enumerate() {
        let colon = if at % 2 == 0 && at > 0 { ":" } else { "" };
        write!(to, "{colon}{byte:02x}")?;
    }
    to.push(b"\n")
}

struct Spaces;

impl Folder for Spaces {
    const HOLDS_FOLDERS: bool = true;

    fn make(&self, name: &CStr) -> Result<Loose> {
        if name.to_bytes().len() > LOCKSPACE_NAME_MAX {
            return Err(EINVAL);
        }
        let is_listed = controller::way() == Some(Way::Netlink);
        if is_listed && lockspace::find_by_name(name.to_bytes()).is_some() {
            return Loose::new(name, Listed)?.with(c"nodes", ListedNodes);
        }
        let (own, nodes) = (Space(CString::try_from(name)?), CString::try_from(name)?);
        let new = Loose::new(name, own)?.with(c"nodes", Nodes(nodes))?;
        note(
            &"new lockspace",
            |cluster| cluster.add_space(name.to_bytes()),
            |cluster| cluster.remove_space(name.to_bytes()),
        )?;
        Ok(new)
    }
}

/// A lockspace that is steered otherwise: its controller lists its members here for programs that
/// look for them, and nothing follows from that.
struct Listed;

impl Folder for Listed {}

struct ListedNodes;

impl Folder for ListedNodes {
    const HOLDS_FOLDERS: bool = true;

    fn make(&self, name: &CStr) -> Result<Loose> {
        match node(name)? {
            NodeId(0) => Err(EINVAL),
            node => Loose::new(name, ListedMember(node)),
        }
    }
}

struct ListedMember(NodeId);

impl Folder for ListedMember {
    const FILES: &'static [File] = &[read_only(c"nodeid")];

    fn show(&self, _nodeid: usize, to: &mut Page<'_>) -> Result {
        line(to, self.0 .0)
    }
}

/// The entry of a lockspace, by its name.
struct Space(CString);

impl Folder for Space {
    fn removed(&self) {
        erase(|state| state.cluster.remove_space(self.0.to_bytes()));
    }
}

/// Members of a lockspace, by its name.
struct Nodes(CString);

impl Folder for Nodes {
    const HOLDS_FOLDERS: bool = true;

    fn make(&self, name: &CStr) -> Result<Loose> {
        let node = node(name)?;
        let space = CString::try_from(&*self.0)?;
        let new = Loose::new(name, Member { space, node })?;
        note(
            &fmt!("member {}", node.0),
            |cluster| cluster.add_member(self.0.to_bytes(), node),
            |cluster| cluster.remove_member(self.0.to_bytes(), node),
        )?;
        Ok(new)
    }
}

struct Member {
    /// Name of the lockspace.
    space: CString,
    node: NodeId,
}

impl Member {
    const NODEID: usize = 0;
    const WEIGHT: usize = 1;
    const RELEASE_RECOVER: usize = 2;
}

impl Folder for Member {
    const FILES: &'static [File] = &[file(c"nodeid"), file(c"weight"), file(c"release_recover")];

    fn show(&self, file: usize, to: &mut Page<'_>) -> Result {
        let space = self.space.to_bytes();
        let mut state = STATE.lock();
        let value = match file {
            Self::NODEID => Ok(self.node.0),
            Self::WEIGHT => state.cluster.weight(space, self.node),
            Self::RELEASE_RECOVER => {
                let counts_as_failed = state.cluster.release_recover(space, self.node);
                counts_as_failed.map(u32::from)
            }
            _other => return Err(EIO),
        };
        // It was removed under who reads.
        line(
            to,
            value.map_err(|refused| Error::from_errno(refused.errno))?,
        )
    }

    fn store(&self, file: usize, written: &[u8]) -> Result {
        let space = self.space.to_bytes();
        let value = word(written)?;
        write(
            &fmt!("member {}", self.node.0),
            |state, _in_use| match file {
                Self::WEIGHT => state.cluster.set_weight(space, self.node, value),
                Self::RELEASE_RECOVER => {
                    let counts_as_failed = value != 0;
                    let cluster = &mut state.cluster;
                    cluster.set_release_recover(space, self.node, counts_as_failed)
                }
                _nodeid => Ok(()),
            },
        )
    }

    fn removed(&self) {
        erase(|state| {
            state
                .cluster
                .remove_member(self.space.to_bytes(), self.node)
        });
    }
}

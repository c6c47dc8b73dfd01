// SPDX-License-Identifier: GPL-2.0-only
//! The networks of a node, as membership names them: by number, the same on all nodes.

use kernel::prelude::*;

use super::refusal::{
    refuse,
    valid, //
};
use crate::ffi::netlink::{
    Refusal,
    Request, //
};
use crate::ffi::socket::Address;
use crate::lockcore::connection::Addresses;
use crate::transport::Path;
use crate::uapi::netlink::{
    Attr,
    LinkAttr, //
};

/// An address of a node, and its network.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Link {
    number: u32,
    address: Address,
}

/// Addresses of a node in the order in which they were named. There is at least one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Links(Addresses<Link>);

impl Links {
    /// Those that a request names. A node with one network needs none: it has `address` on the
    /// first one.
    pub(super) fn of(request: &Request<'_>, address: Address) -> Result<Self, Refusal> {
        let mut links: Option<Addresses<Link>> = None;
        for found in request.attributes.all(Attr::Link) {
            let inside = |attr| found.nested().find_link(attr);
            let number = inside(LinkAttr::Number).and_then(|number| number.u32());
            let address = inside(LinkAttr::Address);
            let address = address.and_then(|address| Address::from_bytes(address.value));
            let link = Link {
                number: valid(number, Attr::Link)?,
                address: valid(address, Attr::Link)?,
            };
            let is_taken =
                |known: Link| known.number == link.number || known.address == link.address;
            let Some(known) = &mut links else {
                links = Some(Addresses::one(link));
                continue;
            };
            if known.iter().any(is_taken) {
                return refuse(EINVAL, c"duplicate link number or address", Attr::Link);
            }
            if !known.add(link) {
                return refuse(E2BIG, c"a node can have at most 8 links", Attr::Link);
            }
        }
        let first = Link { number: 0, address };
        Ok(Self(links.unwrap_or(Addresses::one(first))))
    }

    /// The addresses alone.
    pub(super) fn addresses(&self) -> Addresses<Address> {
        self.0.map(|link| link.address)
    }

    /// The ways from this node to a peer with these links, in the peer's order. `first` is that
    /// between the addresses that every node has, for those that share no link.
    pub(super) fn paths(&self, peer: &Self, first: Path) -> Addresses<Path> {
        let path = |theirs: Link| {
            let mut own = self.0.iter();
            let own = own.find(|own| own.number == theirs.number)?;
            let is_same_family = own.address.bytes().len() == theirs.address.bytes().len();
            is_same_family.then_some(Path {
                from: own.address,
                to: theirs.address,
                mark: 0,
            })
        };
        let mut shared = peer.0.iter().filter_map(path);
        let mut paths = Addresses::one(shared.next().unwrap_or(first));
        // There are no more than the peer has links, of which the first is one.
        let _all = shared.all(|path| paths.add(path));
        paths
    }
}

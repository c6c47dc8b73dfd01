// SPDX-License-Identifier: GPL-2.0-only
//! When packets of cmand arrived, whether it ran then or not: `programs/arrivals.c`.

use std::time::Duration;

use crate::Error;
use crate::Source;
use crate::field;
use crate::object::Object;

/// The filter and its map.
#[derive(Debug)]
pub struct Arrivals(Object);

impl Arrivals {
    /// Loads the filter. It sees nothing before [`Self::watch`].
    ///
    /// # Errors
    /// The build has no BPF programs, or the kernel refuses.
    pub fn load() -> Result<Self, Error> {
        Object::load(Source::Arrivals).map(Self)
    }

    /// Puts the filter on the interface with this index. It stays there when the process ends. The
    /// call may wait for others who change the network.
    ///
    /// # Errors
    /// The build has no BPF programs, or the kernel refuses.
    pub fn watch(&self, interface: u32) -> Result<(), Error> {
        self.0.filter("cmand_arrival", interface)
    }

    /// When the last packet came that claims to be from one node to another. It may be forged.
    #[must_use]
    pub fn last(&self, from: u32, to: u32) -> Option<Duration> {
        let key = [from, to].map(u32::to_le_bytes);
        let value = self.0.get("arrivals", key.as_flattened())?;
        Some(Duration::from_nanos(u64::from_ne_bytes(field(
            &mut &value[..],
        )?)))
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! Objects that a client refers to by number, such as iterators and trackers.

use std::collections::BTreeMap;

use crate::ipc::Error;
use crate::ipc::Fields;
use crate::ipc::Outcome;

/// Per connection and kind, as in corosync.
const LIMIT: usize = 65_536;

#[derive(Debug)]
pub(crate) struct Handles<T> {
    last: u64,
    /// Each object with its weight.
    open: BTreeMap<u64, (T, usize)>,
    weight: usize,
}

impl<T> Default for Handles<T> {
    fn default() -> Self {
        Self {
            last: 0,
            open: BTreeMap::new(),
            weight: 0,
        }
    }
}

impl<T> Handles<T> {
    /// Stores an object, and returns the response with its handle.
    pub(crate) fn open(&mut self, object: T) -> Outcome {
        self.open_weighing(1, object)
    }

    /// The same for a large object, which counts as `weight` objects against the limit.
    pub(crate) fn open_weighing(&mut self, weight: usize, object: T) -> Outcome {
        if self.weight >= LIMIT {
            return Err(Error::NoResources);
        }
        self.last += 1;
        self.weight += weight.max(1);
        self.open.insert(self.last, (object, weight.max(1)));
        Ok(Fields::new().slot(self.last))
    }

    pub(crate) fn get(&mut self, handle: u64) -> Result<&mut T, Error> {
        Ok(&mut self.open.get_mut(&handle).ok_or(Error::BadHandle)?.0)
    }

    pub(crate) fn close(&mut self, handle: u64) -> Result<T, Error> {
        let (object, weight) = self.open.remove(&handle).ok_or(Error::BadHandle)?;
        self.weight -= weight;
        Ok(object)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.open.values().map(|(object, _)| object)
    }
}

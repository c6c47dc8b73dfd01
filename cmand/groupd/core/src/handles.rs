// SPDX-License-Identifier: GPL-2.0-only
//! Objects that a client refers to by number, such as iterators and trackers.

use std::collections::BTreeMap;

use crate::ipc::Error;
use crate::ipc::Fields;
use crate::ipc::Outcome;

/// Per connection and kind. corosync-notifyd tracks one key for each link of each node.
const LIMIT: usize = 1024;

#[derive(Debug)]
pub(crate) struct Handles<T> {
    last: u64,
    open: BTreeMap<u64, T>,
}

impl<T> Default for Handles<T> {
    fn default() -> Self {
        Self {
            last: 0,
            open: BTreeMap::new(),
        }
    }
}

impl<T> Handles<T> {
    /// Stores an object, and returns the response with its handle.
    pub(crate) fn open(&mut self, object: T) -> Outcome {
        if self.open.len() >= LIMIT {
            return Err(Error::NoResources);
        }
        self.last += 1;
        self.open.insert(self.last, object);
        Ok(Fields::new().slot(self.last))
    }

    pub(crate) fn get(&mut self, handle: u64) -> Result<&mut T, Error> {
        self.open.get_mut(&handle).ok_or(Error::BadHandle)
    }

    pub(crate) fn close(&mut self, handle: u64) -> Result<T, Error> {
        self.open.remove(&handle).ok_or(Error::BadHandle)
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &T> {
        self.open.values()
    }
}

// SPDX-License-Identifier: GPL-2.0-only
//! One sample: a lock manager on nodes that have just booted, and how much is asked of it.

use std::sync::Arc;

use anyhow::Result;

use super::drive::Driver;
use super::figure::Sheet;
use crate::cluster::Cluster;
use crate::spec::Kind;
use crate::stack::Module;

/// How much is done for a figure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Size {
    /// Enough for a figure that says something.
    Full,
    /// Enough to see that the figure is produced.
    Quick,
}

impl Size {
    /// `full` or `quick`, whichever is for this size.
    pub(super) fn pick<T>(self, full: T, quick: T) -> T {
        match self {
            Size::Full => full,
            Size::Quick => quick,
        }
    }

    /// The flavour of User Mode Linux for the nodes. Checks, whose sizes mean nothing, run on the
    /// debug flavour, which the scenarios need anyway.
    pub(super) fn kind(self) -> Kind {
        self.pick(Kind::Fast, Kind::Uml)
    }
}

/// A lock manager on nodes that have just booted, and the sheet its figures go to.
pub(super) struct Sample<'a> {
    /// The lock manager that is measured.
    pub(super) side: Module,
    pub(super) cluster: Arc<Cluster>,
    pub(super) driver: Driver,
    pub(super) size: Size,
    pub(super) sheet: &'a mut Sheet,
}

impl Sample<'_> {
    /// Notes a figure of this sample.
    pub(super) fn add(&mut self, name: &str, value: f64) -> Result<()> {
        self.sheet.add(self.side, name, value)
    }
}
